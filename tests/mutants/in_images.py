"""Mutants of the disk path of real VMs, which overwrite blocks."""

from node.core.disk import channel
from node.core.disk.open_disk import OpenDisk
from san.core.array import Array
from tests.mutants.patching import Mutant, Patch, breaks

_RULE = "a delayed copy of a write cannot execute after the write was acknowledged (decision 0046)"


@breaks(_RULE)
def write_is_repeated_without_reset(patch: Patch) -> None:
    """A real VM repeats an unanswered write on another path right away."""
    patch.set(channel, "needs_reset", lambda command: False)


@breaks(_RULE)
def array_ignores_nexus_reset(patch: Patch) -> None:
    """The array confirms RESET NEXUS but keeps the session."""
    patch.set(Array, "_reset_nexus", lambda self, session, command: ())


@breaks("an acknowledged write survives a power loss of the array")
def image_is_written_without_fua(patch: Patch) -> None:
    """A real VM's writes stay in the array's volatile cache."""
    patch.edit(OpenDisk, "write", "lba, data), written", "lba, data, fua=False), written")


IMAGES: tuple[Mutant, ...] = (write_is_repeated_without_reset, array_ignores_nexus_reset, image_is_written_without_fua)
