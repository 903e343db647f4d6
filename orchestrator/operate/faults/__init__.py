"""Inject faults into a running lab, and repair them."""
