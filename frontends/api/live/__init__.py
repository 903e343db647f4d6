"""The live state of one lab, shared by the HTTP API, the metrics and the console."""
