"""The steps around the operations on groups, and access to the guests of real VMs."""
