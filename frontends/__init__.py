"""How people and programs reach a lab: the command line, the HTTP API and the web console."""
