"""Availability studies and the quorum calculator: how each topology copes with each fault."""
