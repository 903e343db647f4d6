"""Process infrastructure: event loop, signals, logs, files, readiness, and exiting with the parent."""
