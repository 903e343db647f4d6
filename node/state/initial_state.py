"""Which saved state a node starts from: its own, a founded one on a new disk, or an empty one on a wiped disk.

A disk is new only once. A marker that is kept elsewhere, and so outlives the disk, is written durably before the first
state. So a node whose disk was wiped never takes itself for new and votes again with forgotten promises.
"""

from __future__ import annotations

import enum
import secrets
import time
from dataclasses import dataclass
from pathlib import Path

from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import Incarnation, NodeId, StoreId
from node.core.database import bootstrap
from node.core.interface.saved_state import SavedState
from runtime.process import durable_files

from .store import Store, set_aside
from .vm_disk_store import SystemDisk

STORE_BITS = 63
"""Store ids stay below 2^63: SQLite's integers are signed."""


class Origin(enum.Enum):
    """Where the state at hand comes from."""

    KEPT = "the saved state of an earlier run"
    FOUNDED = "the first state of a new cluster"
    WIPED = "an empty state: the disk was wiped"
    PUT_BACK = "an empty state: the VM's disk was put back to an earlier time"
    REJOINED = "an empty state: the old one was set aside as asked"


@dataclass(frozen=True, slots=True)
class Beginning:
    """An open store, what it holds, where that came from, and files that were set aside for it."""

    store: Store | SystemDisk
    state: SavedState
    origin: Origin
    set_aside: tuple[Path, ...] = ()


def begin(
    folder: Path,
    marker: Path,
    definition: ClusterDefinition,
    node: NodeId,
    rejoin_empty: bool = False,
    system_disk: str = "",
    power_loss_safe: bool = True,
) -> Beginning:
    """Find or make the saved state in `folder`, or on the disk of the VM that the node is.

    Raises CorruptState for a state that is there but not whole, CannotSave or OSError when the disk refuses.
    """
    durable_files.make_directory(folder)
    if system_disk:
        durable_files.make_directory(marker.parent)
        seen = marker.with_name(f"{marker.name}.seen")
        return _in_a_vm(SystemDisk(system_disk, seen), marker, definition, node, rejoin_empty)
    aside: list[Path] = []
    if rejoin_empty and Store.exists(folder):
        aside = set_aside(folder, time.strftime("aside-%Y%m%dT%H%M%S", time.gmtime()))
    if Store.exists(folder):
        store = Store.open(folder, power_loss_safe)
        try:
            state = store.load()
            _mark(marker, definition, node)  # restores a lost marker
            return Beginning(store, state, Origin.KEPT)
        except BaseException:
            store.close()
            raise
    state, origin = _first(marker, definition, node, rejoin_empty)
    store = Store.create(folder, state, power_loss_safe)
    return Beginning(store, store.load(), origin, tuple(aside))


def _in_a_vm(
    disk: SystemDisk, marker: Path, definition: ClusterDefinition, node: NodeId, rejoin_empty: bool
) -> Beginning:
    """The same on a VM's disk, where an old state is never removed, only followed by a new one."""
    there, put_back = disk.exists(), disk.put_back()
    if there and not put_back and not rejoin_empty:
        _mark(marker, definition, node)
        return Beginning(disk, disk.load(), Origin.KEPT)
    state, origin = _first(marker, definition, node, rejoin_empty or put_back)
    disk.create(state)
    return Beginning(disk, disk.load(), Origin.PUT_BACK if there and put_back else origin)


def _first(marker: Path, definition: ClusterDefinition, node: NodeId, rejoin_empty: bool) -> tuple[SavedState, Origin]:
    """The first state of a disk that has none; the marker is there before it."""
    if rejoin_empty or marker.exists():
        # Seconds since 1970: above any count of starts that the lost disk can have reached.
        state = bootstrap.wiped(StoreId(secrets.randbits(STORE_BITS)), Incarnation(int(time.time())))
        origin = Origin.REJOINED if rejoin_empty else Origin.WIPED
    else:
        state, origin = bootstrap.founded(definition, node), Origin.FOUNDED
    _mark(marker, definition, node)
    return state, origin


def _mark(marker: Path, definition: ClusterDefinition, node: NodeId) -> None:
    if not marker.exists():
        durable_files.make_directory(marker.parent)
        durable_files.write_text(marker, f"node {node} of cluster {definition.id} was given its first saved state\n")
