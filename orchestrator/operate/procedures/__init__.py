"""Procedures that consist of several operations and faults, such as a rolling update."""
