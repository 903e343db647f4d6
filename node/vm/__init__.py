"""Runs VMs on a host: the timers, sockets and programs around the guest core in `node/core/vm`."""
