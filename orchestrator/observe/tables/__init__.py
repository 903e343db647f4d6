"""The tables of `hvc get`."""
