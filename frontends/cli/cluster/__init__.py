"""Commands that inspect and operate a running cluster."""
