"""Writes the lab file of a cluster that is described in a few words; a file of your own can say much more."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final, Literal

Witness = Literal["disk", "file-share", "cloud"]
Vms = int | Sequence[str]
WITNESS_SIZE: Final = "64 MiB"
VM_SIZE: Final = "16 GiB"
"""Sparse: only written blocks take space. It holds a week of 50 writes per second."""
BOOT_MS: Final = 200
"""Of a VM; a tenth of that, as every time in a lab of this kind."""


def text(
    *,
    nodes: int = 3,
    vms: Vms = 1,
    profile: str = "ws2012r2",
    witness: Witness | None = "disk",
    name: str = "TEST",
) -> str:
    """A lab file: nodes HyperV-1 and on, VMs by their names or D1 and on, each with a LUN of its own.

    From `ws2016` on, a cluster waits for a host that fell silent before it starts its VMs elsewhere: 24 s here.
    """
    return "\n".join(
        _lines(nodes, [f"D{n + 1}" for n in range(vms)] if isinstance(vms, int) else vms, profile, witness, name)
    )


def _lines(nodes: int, vms: Sequence[str], profile: str, witness: Witness | None, name: str) -> Iterator[str]:
    yield from ("[cluster]", f'name = "{name}"', f'profile = "{profile}"', 'timing = "lab"')
    for number in range(1, nodes + 1):
        yield from ("[[node]]", f'name = "HyperV-{number}"')
    if witness == "disk":
        yield from ("[[lun]]", "id = 1", f'size = "{WITNESS_SIZE}"', "[witness]", "lun = 1")
    elif witness is not None:
        yield from ("[witness]", f'kind = "{witness}"')
    for lun, vm in enumerate(vms, 2):
        yield from ("[[lun]]", f"id = {lun}", f'size = "{VM_SIZE}"')
        yield from ("[[vm]]", f'name = "{vm}"', f"lun = {lun}", f"boot_delay_ms = {BOOT_MS}")
    yield ""
