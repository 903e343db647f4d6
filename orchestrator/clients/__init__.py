"""Test clients for VMs and roles. They write data, track acknowledgements, and verify that nothing was lost."""
