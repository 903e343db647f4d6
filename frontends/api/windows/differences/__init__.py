"""Decides when a script meets a known difference. The ids are those of `clients/powershell/differences.toml`."""
