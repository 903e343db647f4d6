"""The leader's planning of membership, votes and groups. `placement` chooses the node for each group."""
