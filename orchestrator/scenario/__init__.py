"""Runs scenario files on real processes and containers. `sim.scenario` runs the same files in virtual time."""
