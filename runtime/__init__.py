"""Infrastructure shared by all processes: signals, ports, logs, gRPC and the embedded broker."""
