"""A cluster node process. The top-level modules connect the subpackages, which never import them."""
