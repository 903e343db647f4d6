"""A chaos run in any world: the choice of attacks, and the rounds in which they are played."""
