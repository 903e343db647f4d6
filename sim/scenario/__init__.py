"""Runs scenario files in virtual time."""
