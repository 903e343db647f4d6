"""The user-facing interfaces to a lab: the command line, the HTTP API and the web console."""
