"""Mutants of the disk path of real VMs, which overwrite blocks."""

from __future__ import annotations

from node.core.guest.disk import Channel
from node.core.guest.image_io import ImageIo
from san.core.array import Array
from tests.mutants.patching import Mutant, Patch, breaks

_RULE = "a delayed copy of a write cannot execute after the write was acknowledged (decision 0046)"


@breaks(_RULE)
def write_is_repeated_without_reset(patch: Patch) -> None:
    """A real VM repeats an unanswered write on another path right away, as the journal does."""
    patch.edit(Channel, "complete", "self._to_reset = self._path", "pass")


@breaks(_RULE)
def array_ignores_nexus_reset(patch: Patch) -> None:
    """The array confirms RESET NEXUS but keeps the session."""
    patch.set(Array, "_reset_nexus", lambda self, session, command: ())


@breaks("an acknowledged write survives a power loss of the array")
def image_is_written_without_fua(patch: Patch) -> None:
    """A real VM's writes stay in the array's volatile cache."""
    patch.edit(ImageIo, "take", "fua=True", "fua=False")


IMAGES: tuple[Mutant, ...] = (write_is_repeated_without_reset, array_ignores_nexus_reset, image_is_written_without_fua)
