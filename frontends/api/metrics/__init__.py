"""Prometheus metrics: the series of windows_exporter and hvcluster's own, built from the monitored state."""
