"""The steps around the operations on a cluster, its nodes and its quorum."""
