"""The history of a run, and the checkers that judge it. Nothing here contacts a lab (decision 0069)."""
