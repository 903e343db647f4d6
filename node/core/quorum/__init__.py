"""Quorum: the leader's lease, the disk and file witnesses, and forced or prevented quorum."""
