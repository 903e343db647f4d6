"""Commands of `hvc` about a running cluster: what is in it, why it is so, and changes to it."""
