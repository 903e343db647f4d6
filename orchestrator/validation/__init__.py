"""Cluster validation for `hvc test cluster`, modelled on Test-Cluster."""
