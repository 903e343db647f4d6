"""Root cause analysis of Windows cluster logs. Works on files only and needs no running lab.

`logs` parses lines into events. `causes` applies rules to a single log, and `correlation` compares the logs of several
nodes. `report` formats the result, and `replay` turns it into a scenario.
"""
