"""The leader's planning of membership, the voter set and groups. `placement` chooses the node for each group."""
