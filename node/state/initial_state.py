"""Chooses the state that a node starts from: its saved state, the state of a new cluster, or an empty state.

A marker file outside the disk is written durably before the first state. A node whose disk was wiped therefore never
mistakes itself for a new node, and never votes again after forgetting its earlier votes.
"""

import enum
import secrets
import time
from dataclasses import dataclass
from pathlib import Path

from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import Incarnation, NodeId, StoreId
from model.formats.canonical_json import Malformed
from model.formats.version import USE_NEWER_VERSION
from model.values import replace
from node.core.database import bootstrap, upgrade
from node.core.interface.saved_state import SavedState
from runtime.process import durable_files

from .store import CorruptState, Store, set_aside
from .vm_disk_store import SystemDisk

STORE_BITS = 63
"""Store ids stay below 2^63 because SQLite's integers are signed."""


class StateOrigin(enum.Enum):
    """The origin of the initial state. The values are log messages."""

    KEPT = "loaded the saved state"
    FOUNDED = "created the initial state of a new cluster"
    WIPED = "starting with an empty state: the disk was wiped"
    ROLLED_BACK = "starting with an empty state: the VM's disk was restored to an earlier point in time"
    REJOINED = "starting with an empty state, as requested by --rejoin-empty"


@dataclass(frozen=True, slots=True)
class InitialState:
    """An open store, its state, the state's origin, and any old files that were set aside."""

    store: Store | SystemDisk
    state: SavedState
    origin: StateOrigin
    set_aside: tuple[Path, ...] = ()


def load_initial_state(
    folder: Path,
    marker: Path,
    definition: ClusterDefinition,
    node: NodeId,
    rejoin_empty: bool = False,
    system_disk: str = "",
    power_loss_safe: bool = True,
    *,
    lab_has_data: bool = False,
) -> InitialState:
    """Open or create the saved state in `folder`, or on the VM's disk for a guest node.

    With `lab_has_data`, a node never starts from the lab file, whose database would contradict the LUNs.
    Raises CorruptState if the existing state is damaged, and CannotSave or OSError if the disk cannot be written.
    """
    durable_files.make_directory(folder)
    if lab_has_data:
        _mark(marker, definition, node)
    if system_disk:
        durable_files.make_directory(marker.parent)
        seen = marker.with_name(f"{marker.name}.seen")
        return _load_from_vm_disk(SystemDisk(system_disk, seen), marker, definition, node, rejoin_empty)
    aside: list[Path] = []
    if rejoin_empty and Store.exists(folder):
        aside = set_aside(folder, time.strftime("aside-%Y%m%dT%H%M%S", time.gmtime()))
    if Store.exists(folder):
        store = Store.open(folder, power_loss_safe)
        try:
            state = _upgraded(store.load(), definition, folder)
            _mark(marker, definition, node)  # restores a lost marker
            return InitialState(store, state, StateOrigin.KEPT)
        except BaseException:
            store.close()
            raise
    state, origin = _first_state(marker, definition, node, rejoin_empty)
    store = Store.create(folder, state, power_loss_safe)
    return InitialState(store, store.load(), origin, tuple(aside))


def _load_from_vm_disk(
    disk: SystemDisk, marker: Path, definition: ClusterDefinition, node: NodeId, rejoin_empty: bool
) -> InitialState:
    """Open or create the state on a VM's disk."""
    exists = disk.exists()
    rolled_back = disk.rolled_back()
    if exists and not rolled_back and not rejoin_empty:
        _mark(marker, definition, node)
        return InitialState(disk, _upgraded(disk.load(), definition, "the VM's disk"), StateOrigin.KEPT)
    state, origin = _first_state(marker, definition, node, rejoin_empty or rolled_back)
    disk.create(state)
    return InitialState(disk, disk.load(), StateOrigin.ROLLED_BACK if exists and rolled_back else origin)


def _upgraded(state: SavedState, definition: ClusterDefinition, place: Path | str) -> SavedState:
    """Return a stored state whose snapshot has the present format. Raises CorruptState."""
    if state.snapshot is None:
        return state
    try:
        return replace(state, snapshot=upgrade.snapshot(state.snapshot, definition))
    except Malformed as error:
        raise CorruptState(place, f"this version cannot read its snapshot ({error})", USE_NEWER_VERSION) from None


def _first_state(
    marker: Path, definition: ClusterDefinition, node: NodeId, rejoin_empty: bool
) -> tuple[SavedState, StateOrigin]:
    """Write the marker and return the first state for a disk that has none."""
    if rejoin_empty or marker.exists():
        # Unix time exceeds any incarnation that the lost disk could have reached.
        state = bootstrap.wiped(StoreId(secrets.randbits(STORE_BITS)), Incarnation(int(time.time())))
        origin = StateOrigin.REJOINED if rejoin_empty else StateOrigin.WIPED
    else:
        state, origin = bootstrap.founded(definition, node), StateOrigin.FOUNDED
    _mark(marker, definition, node)
    return state, origin


def _mark(marker: Path, definition: ClusterDefinition, node: NodeId) -> None:
    if not marker.exists():
        durable_files.make_directory(marker.parent)
        durable_files.write_text(marker, f"node {node} of cluster {definition.id} was given its first saved state\n")
