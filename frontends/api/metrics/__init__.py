"""Prometheus metrics: the windows_exporter series and the hvcluster-specific ones, built from the monitored state."""
