"""Decides whether every VM finds a host in all, some or none of the orders that Windows Server could use.

Theory of operation. Microsoft documents which hosts may take a VM, but neither the order in which VMs of equal priority
are placed nor which of several hosts is chosen. `moves` defines the steps that the documented rules allow. `bound`
proves by arithmetic that no sequence of steps leaves a VM without a host. Where it cannot, `search` tries the sequences
up to a limit. VMs and hosts are distinguished by their properties, and `numbering` breaks ties, so names do not affect
the answer.

Source of the approach: "System Center 2012 - VMM Cluster Reserve Calculations" (Microsoft), which also assumes the
worst order.
"""
