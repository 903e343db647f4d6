"""Parses Windows and hvcluster logs into typed events.

`read_log` splits a file into lines. `patterns`, `signatures` and `own_lines` turn lines into events. `case` holds the
events of one log.
"""
