"""The ports and IP addresses that the switch has chosen. Unlike `added_ports`, this record outlives `hvc down`."""

from pathlib import Path
from typing import Final

import msgspec

from model.formats import upgrades
from model.formats.canonical_json import Malformed
from runtime.process import durable_files

MAX_REMEMBERED: Final = 2048


class Assignments(msgspec.Struct):
    """Ports by their names in `added_ports`, and the addresses of added VMs by VM. Both are oldest first."""

    ports: dict[str, int] = msgspec.field(default_factory=dict)
    addresses: dict[str, str] = msgspec.field(default_factory=dict)

    def remember_port(self, name: str, port: int) -> None:
        self.ports.pop(name, None)
        self.ports[name] = port
        if len(self.ports) > MAX_REMEMBERED:
            del self.ports[next(iter(self.ports))]


def file_of(added_ports: Path) -> Path:
    """Return the record's file, which is next to that of the open ports."""
    return added_ports.with_name("switch-assignments")


def load(added_ports: Path) -> Assignments:
    """Return the record. It holds only preferences, so without a usable file the switch chooses again."""
    try:
        return upgrades.load(Assignments, file_of(added_ports).read_bytes())
    except OSError, Malformed:
        return Assignments()


def save(added_ports: Path, assignments: Assignments) -> None:
    """Replace the file atomically, without a flush, which would stop all guests' traffic. Raises OSError."""
    durable_files.write(file_of(added_ports), msgspec.json.encode(assignments), power_loss_safe=False)
