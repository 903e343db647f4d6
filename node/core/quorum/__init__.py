"""Quorum: the leader's lease, the disk and file witnesses, and starting with -ForceQuorum or -PreventQuorum."""
