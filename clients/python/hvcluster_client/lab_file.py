"""Generates a simple lab file from the options of `Lab.up`."""

from collections.abc import Iterator, Sequence
from typing import Final, Literal

Witness = Literal["disk", "file-share", "cloud"]
Vms = int | Sequence[str]
WITNESS_SIZE: Final = "64 MiB"
VM_SIZE: Final = "16 GiB"
"""The disk is sparse, so only written blocks take up space. It is large enough for a week at 50 writes per second."""
BOOT_DELAY_MS: Final = 200
"""Like all durations, this is divided by ten under `timing = "lab"`."""


def render(
    *,
    nodes: int = 3,
    vms: Vms = 1,
    profile: str = "ws2012r2",
    witness: Witness | None = "disk",
    name: str = "TEST",
) -> str:
    """Return a lab file with nodes HyperV-1, HyperV-2, ... and one LUN per VM.

    `vms` is a list of names, or a number of VMs, which are then named D1, D2 and so on.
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
        yield from ("[[vm]]", f'name = "{vm}"', f"lun = {lun}", f"boot_delay_ms = {BOOT_DELAY_MS}")
    yield ""
