"""Failure detection: heartbeats, routes, and the status of each node."""
