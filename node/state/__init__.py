"""A node's persistent data: the saved state, the fact log, and the choice of an initial state."""
