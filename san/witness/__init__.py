"""Servers for the file share witness and the cloud witness."""
