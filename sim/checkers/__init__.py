"""Invariant checkers. They observe every event of a simulation and never modify it."""
