"""Reach the guest clusters that run in the VMs of a lab."""
