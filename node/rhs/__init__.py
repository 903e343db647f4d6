"""The Resource Hosting Subsystem (RHS, or resource monitor), which runs resources outside the cluster service."""
