"""Reads and writes the catalogs on the LUNs (decision 0070)."""
