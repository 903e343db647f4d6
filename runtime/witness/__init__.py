"""The witness file format and cloud storage accounts, shared by witness servers and nodes."""
