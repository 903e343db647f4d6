"""Role services: database, file server, print spooler, web server and QEMU VM. None is cluster-aware."""
