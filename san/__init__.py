"""The SAN array process. The top-level modules wire the subpackages together; subpackages never import them."""
