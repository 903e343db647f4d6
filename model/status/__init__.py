"""The read model: what a node reports, the cluster that the reports show together, and its health."""
