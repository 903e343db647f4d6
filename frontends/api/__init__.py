"""The HTTP API and the Prometheus metrics of a lab. This package does not depend on NiceGUI."""
