"""Plays a scenario in any world."""
