"""Guest clusters that run in the VMs of a simulated host cluster."""
