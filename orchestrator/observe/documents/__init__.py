"""The JSON documents that describe a lab, and their columns."""
