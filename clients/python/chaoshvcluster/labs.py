"""Selects the lab that an experiment runs against."""

from chaoslib.types import Configuration

from hvcluster_client import Lab
from hvcluster_client.lab import DEFAULT_ADDRESS

KEY = "hvcluster"
"""The configuration key for the address of a lab's console."""
started: list[Lab] = []
"""The lab that `control` started."""
_attached: dict[str, Lab] = {}


def lab(configuration: Configuration) -> Lab:
    """Return the configured lab, falling back to the lab that `control` started and then to the default address."""
    address = (configuration or {}).get(KEY)
    if address is None and started:
        return started[-1]
    address = address or DEFAULT_ADDRESS
    if address not in _attached:
        _attached[address] = Lab.attach(address)
    return _attached[address]
