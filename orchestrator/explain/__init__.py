"""Tells what happened to a Windows cluster from its own logs. It knows no lab, and asks no process.

`logs` makes events of lines. Rules find causes in one log (`causes`), and compare what nodes say of each other
(`together`). `story` writes it down for people, `replay` as a scenario.
"""
