"""Commands that create, start and break labs, and run demos and scenarios."""
