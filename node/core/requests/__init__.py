"""Validate operators' requests and turn them into commands. Each request gets exactly one reply."""
