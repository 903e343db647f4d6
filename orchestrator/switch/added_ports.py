"""The ports that the switch has opened while running: for added VMs, and for the guests of real VMs.

The switch records them in a file. Commands cannot read the files of a container, so a switch in a container also sends
the record to every client of its *directory port*.
"""

import asyncio
import contextlib
from pathlib import Path
from typing import Final

from model.formats import canonical_json, upgrades
from model.values import Value
from model.vms.guest_network import FloatingAddress
from runtime.process import durable_files

QUERY_S: Final = 1.0
MAX_BYTES: Final = 1 << 20
"""The limit on a reply from the directory port. A VM takes less than 100 bytes."""


class AddedPorts(Value):
    """The name, host and port of each address. The name is a VM's, or the result of `guest_port_name`."""

    ports: tuple[tuple[str, str, int], ...] = ()
    floating: tuple[tuple[FloatingAddress, str | None], ...] = ()
    """Each floating address, with the VM whose guest has it now."""
    contested: tuple[tuple[str, tuple[str, ...]], ...] = ()
    """Each floating IP address that several guests keep answering for, with their VMs."""
    unannounced: tuple[str, ...] = ()
    """The floating IP addresses whose holders have taken them over without an announcement."""


def load(file: Path) -> AddedPorts:
    """Return the recorded addresses. Without a usable file there are none, and the switch opens new ports."""
    try:
        return upgrades.load(AddedPorts, file.read_bytes())
    except OSError, canonical_json.Malformed:
        return AddedPorts()


def save(file: Path, ports: AddedPorts) -> None:
    """Replace the file atomically. Raises OSError."""
    durable_files.write(file, canonical_json.dump(ports))


async def serve(file: Path, host: str, port: int) -> asyncio.Server:
    """Open the directory port, which sends the record as one line of JSON and reads nothing. Raises OSError."""

    def reply(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(canonical_json.dump(load(file)) + b"\n")
        writer.close()

    return await asyncio.start_server(reply, host, port)


async def query(host: str, port: int) -> AddedPorts:
    """Return the record from a switch's directory port. It is empty if the switch does not reply in time."""
    try:
        async with asyncio.timeout(QUERY_S):
            reader, writer = await asyncio.open_connection(host, port, limit=MAX_BYTES)
            with contextlib.closing(writer):
                return canonical_json.load(AddedPorts, await reader.readline())
    except OSError, ValueError:  # includes TimeoutError and Malformed
        return AddedPorts()
