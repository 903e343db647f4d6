"""Invariant checkers. They observe every event of a simulation and never change its state."""
