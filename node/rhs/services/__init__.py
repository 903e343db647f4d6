"""Role services: database, file server, print spooler and web server. None is cluster-aware."""
