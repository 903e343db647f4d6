"""Serialisation and validation: canonical JSON and TOML. No module here opens a file."""
