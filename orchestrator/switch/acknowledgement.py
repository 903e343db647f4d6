"""Tells commands which configuration the switch follows. Until it has read a new one, its ports may still change."""

import hashlib
from typing import Final

from runtime.process import durable_files
from runtime.process.config import SwitchConfig, encode

FILE: Final = "switch.acknowledged"


def save(config: SwitchConfig) -> None:
    """Record that the switch has opened the ports of a configuration. Raises OSError."""
    if config.added_ports is not None:
        durable_files.write(config.added_ports.with_name(FILE), _checksum(config), power_loss_safe=False)


def is_saved(config: SwitchConfig) -> bool:
    """Return True if the switch follows this configuration."""
    assert config.added_ports is not None, "the switch has no folder to write to"
    file = config.added_ports.with_name(FILE)
    return file.exists() and file.read_bytes() == _checksum(config)


def _checksum(config: SwitchConfig) -> bytes:
    return hashlib.sha256(encode(config)).hexdigest().encode()
