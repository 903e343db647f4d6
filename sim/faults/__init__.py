"""Generates random labs and fault schedules, injects the faults, and runs individual seeds."""
