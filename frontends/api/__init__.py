"""The HTTP API: what is read, what can be done, and how errors are said. It knows no page."""
