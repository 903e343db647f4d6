"""Which lab an experiment is about."""

from __future__ import annotations

from chaoslib.types import Configuration

from hvcluster_client import Lab
from hvcluster_client.lab import CONSOLE

KEY = "hvcluster"
"""In the configuration of an experiment: the address of a lab's console. Without it, the lab that `control` has started
is meant, else the console at its usual port.
"""
started: list[Lab] = []
"""The lab that `control` has started."""


_attached: dict[str, Lab] = {}


def lab(configuration: Configuration) -> Lab:
    """The lab that is meant. Raises Problem when nobody answers there."""
    address = (configuration or {}).get(KEY)
    if address is None and started:
        return started[-1]
    address = address or CONSOLE
    if address not in _attached:
        _attached[address] = Lab.attach(address)
    return _attached[address]
