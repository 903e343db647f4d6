"""The saved state on a real disk: acknowledged saves survive a kill, and damaged files are rejected."""

import os
import signal
import sqlite3
import subprocess
import sys
import time
from pathlib import Path

import pytest

from model.cluster.definition import ClusterDefinition, NodeDefinition
from model.cluster.vocabulary import NO_NODE, Incarnation, NodeId, StoreId
from model.cluster.votes import Configuration, Voter
from model.formats.version import FORMAT
from node.core.interface.commands import NodeDown, Noop
from node.core.interface.effects import Save
from node.core.interface.messages import Entry
from node.core.interface.saved_state import RaftSnapshot, SavedState
from node.state.initial_state import StateOrigin, load_initial_state
from node.state.store import FILE_NAME, CorruptState, Store

DEADLINE_S = 30.0
DEFINITION = ClusterDefinition("lab", "lab-1", (NodeDefinition(NodeId(1), "HV1"), NodeDefinition(NodeId(2), "HV2")))
CONFIGURATION = Configuration((Voter(NodeId(1), StoreId(11)), Voter(NodeId(2), StoreId(12))), True)
WIPED = SavedState(StoreId(7), Incarnation(0), 0, NO_NODE, None, ())

SAVE_FOREVER = """
import sys
from pathlib import Path
from model.formats.version import FORMAT
from node.core.interface.commands import Noop
from model.formats.version import FORMAT
from node.core.interface.effects import Save
from model.formats.version import FORMAT
from node.core.interface.messages import Entry
from node.state.store import Store
store = Store.open(Path(sys.argv[1]), power_loss_safe=False)
index = store.load().entries[-1:]
index = index[0].index if index else 0
while True:
    index += 1
    store.save([Save(vote=(index, 2), append=(Entry(index, index, Noop()),))])
    print(index, flush=True)
"""


def entry(index: int, term: int = 1) -> Entry:
    return Entry(index, term, NodeDown(NodeId(2), Incarnation(index), "no heartbeat"))


def snapshot(index: int) -> RaftSnapshot:
    return RaftSnapshot(index, 1, CONFIGURATION, b"database at %d" % index)


def reopened(store: Store, folder: Path) -> SavedState:
    store.close()
    again = Store.open(folder)
    try:
        return again.load()
    finally:
        again.close()


def test_created_state_round_trips(tmp_path: Path) -> None:
    state = SavedState(StoreId(2**62), Incarnation(3), 9, NodeId(2), snapshot(4), (entry(5), entry(6, 2)), 39_000_000)
    assert reopened(Store.create(tmp_path, state), tmp_path) == state


@pytest.mark.parametrize(("safe", "synchronous"), [(True, 2), (False, 0)])
def test_store_syncs_only_if_power_loss_safe(tmp_path: Path, safe: bool, synchronous: int) -> None:
    """Without fsync, a busy disk cannot delay a lab's heartbeats."""
    store = Store.create(tmp_path, WIPED, safe)
    (found,) = store._db.execute("PRAGMA synchronous").fetchone()
    store.close()
    assert found == synchronous


def test_saves_of_one_turn_are_applied_in_order(tmp_path: Path) -> None:
    """Within a save, the order is snapshot, truncation, append."""
    store = Store.create(tmp_path, WIPED)
    store.save([
        Save(identity=(StoreId(7), Incarnation(1)), snapshot=snapshot(3), reset_log=True),
        Save(append=(entry(4), entry(5), entry(6))),
        Save(vote=(5, NodeId(1)), truncate_from=5, append=(entry(5, 2),), guarantee_us=4_000_000),
    ])  # fmt: skip
    expected = SavedState(StoreId(7), Incarnation(1), 5, NodeId(1), snapshot(3), (entry(4), entry(5, 2)), 4_000_000)
    assert reopened(store, tmp_path) == expected


def test_snapshot_keeps_later_entries_unless_log_is_reset(tmp_path: Path) -> None:
    store = Store.create(tmp_path, WIPED)
    store.save([Save(append=(entry(1), entry(2), entry(3)))])
    store.save([Save(snapshot=snapshot(2))])
    assert store.load().entries == (entry(3),)
    store.save([Save(snapshot=snapshot(3), reset_log=True)])
    assert store.load().entries == ()
    store.save([Save(append=(entry(4),)), Save(snapshot=snapshot(9), reset_log=True), Save(append=(entry(10),))])
    assert reopened(store, tmp_path).entries == (entry(10),)


def test_save_that_would_leave_a_gap_changes_nothing(tmp_path: Path) -> None:
    store = Store.create(tmp_path, WIPED)
    with pytest.raises(AssertionError):
        store.save([Save(vote=(8, NodeId(1)), append=(entry(2),))])
    assert reopened(store, tmp_path) == WIPED


@pytest.mark.system
def test_sigkill_loses_no_acknowledged_save(tmp_path: Path) -> None:
    """Runs without fsync, as labs do; fsync matters only for power failures."""
    Store.create(tmp_path, WIPED).close()
    acknowledged = 0
    for round_ in range(5):
        child = subprocess.Popen([sys.executable, "-c", SAVE_FOREVER, str(tmp_path)], stdout=subprocess.PIPE, text=True)
        assert child.stdout is not None
        until = time.monotonic() + DEADLINE_S
        goal = acknowledged + 40 + 7 * round_
        while acknowledged < goal and time.monotonic() < until:
            acknowledged = int(child.stdout.readline())
        os.kill(child.pid, signal.SIGKILL)
        rest = [int(line) for line in child.stdout.read().split("\n")[:-1] if line]
        child.wait()
        acknowledged = max([acknowledged, *rest])
        store = Store.open(tmp_path)
        state = store.load()
        store.close()
        assert len(state.entries) >= acknowledged >= goal
        assert [e.index for e in state.entries] == list(range(1, len(state.entries) + 1))
        assert state.term == len(state.entries), "the vote and entries of a save must be atomic"


def damaged(folder: Path, statement: str) -> None:
    with sqlite3.connect(folder / FILE_NAME) as db:
        db.execute(statement)
    db.close()


@pytest.mark.parametrize(
    ("statement", "what"),
    [
        ("UPDATE vote SET term = 3", "checksum"),
        ("UPDATE identity SET store = 12", "checksum"),
        ("UPDATE log SET command = x'00' WHERE position = 6", "checksum"),
        ("UPDATE snapshot SET database = x'00'", "checksum"),
        ("UPDATE vote SET term = 'five'", "wrong type"),
        ("DELETE FROM log WHERE position = 6", "gap"),
        ("DELETE FROM log WHERE position = 7", "ends with entry 6; 7 was saved"),
        ("DELETE FROM snapshot", "does not follow"),
        ("DELETE FROM vote", "table vote is empty"),
        ("DROP TABLE log", "damaged"),
    ],
)
def test_damaged_state_is_rejected_with_path_and_remedy(tmp_path: Path, statement: str, what: str) -> None:
    state = SavedState(StoreId(1), Incarnation(1), 2, NO_NODE, snapshot(4), (entry(5), entry(6), entry(7)))
    Store.create(tmp_path, state).close()
    damaged(tmp_path, statement)
    with pytest.raises(CorruptState, match=what) as caught:
        load_initial_state(tmp_path, tmp_path.parent / "marker", DEFINITION, NodeId(1))
    assert caught.value.path == tmp_path / FILE_NAME
    assert "--rejoin-empty" in str(caught.value)


@pytest.mark.parametrize(
    ("version", "text"), [(1, "too old.*use that version"), (FORMAT + 1, "newer version.*upgrade")]
)
def test_state_of_an_unknown_format_is_refused_untouched(tmp_path: Path, version: int, text: str) -> None:
    Store.create(tmp_path, SavedState(StoreId(1), Incarnation(1), 2, NO_NODE, snapshot(4), ())).close()
    damaged(tmp_path, f"PRAGMA user_version = {version}")
    before = (tmp_path / FILE_NAME).read_bytes()
    with pytest.raises(CorruptState, match=text):
        load_initial_state(tmp_path, tmp_path.parent / "marker", DEFINITION, NodeId(1))
    assert (tmp_path / FILE_NAME).read_bytes() == before


@pytest.mark.parametrize("keep", [0, 50, 4096, 9000])
def test_truncated_file_is_rejected(tmp_path: Path, keep: int) -> None:
    Store.create(tmp_path, SavedState(StoreId(1), Incarnation(1), 2, NO_NODE, snapshot(4), (entry(5),))).close()
    os.truncate(tmp_path / FILE_NAME, keep)
    with pytest.raises(CorruptState):
        load_initial_state(tmp_path, tmp_path.parent / "marker", DEFINITION, NodeId(1))


def test_file_that_is_not_a_database_is_rejected(tmp_path: Path) -> None:
    (tmp_path / FILE_NAME).write_bytes(b"not a database " * 1000)
    with pytest.raises(CorruptState, match="not a database"):
        load_initial_state(tmp_path, tmp_path.parent / "marker", DEFINITION, NodeId(1))


def test_new_disk_is_founded_once_and_wiped_disk_joins_with_new_identity(tmp_path: Path) -> None:
    marker = tmp_path / "genesis" / "hv1"
    first = load_initial_state(tmp_path / "hv1", marker, DEFINITION, NodeId(1))
    first.store.close()
    assert first.origin is StateOrigin.FOUNDED
    assert first.state.snapshot is not None
    again = load_initial_state(tmp_path / "hv1", marker, DEFINITION, NodeId(1))
    again.store.close()
    assert (again.origin, again.state) == (StateOrigin.KEPT, first.state)
    for path in (tmp_path / "hv1").iterdir():
        path.unlink()
    wiped = load_initial_state(tmp_path / "hv1", marker, DEFINITION, NodeId(1))
    wiped.store.close()
    assert wiped.origin is StateOrigin.WIPED
    assert wiped.state.snapshot is None
    assert wiped.state.store != first.state.store


def test_marker_without_state_counts_as_wiped_disk(tmp_path: Path) -> None:
    """A crash between writing the two causes a rejoin, never a second founding."""
    marker = tmp_path / "marker"
    marker.write_text("node 1")
    initial = load_initial_state(tmp_path / "hv1", marker, DEFINITION, NodeId(1))
    initial.store.close()
    assert initial.origin is StateOrigin.WIPED


def test_rejoin_empty_sets_a_corrupt_state_aside(tmp_path: Path) -> None:
    folder = tmp_path / "hv1"
    folder.mkdir()
    (folder / FILE_NAME).write_bytes(b"garbage")
    initial = load_initial_state(folder, tmp_path / "marker", DEFINITION, NodeId(1), rejoin_empty=True)
    initial.store.close()
    assert initial.origin is StateOrigin.REJOINED
    assert initial.state.snapshot is None
    assert [path.read_bytes() for path in initial.set_aside] == [b"garbage"]


def test_create_ignores_leftover_temporary_file(tmp_path: Path) -> None:
    (tmp_path / (FILE_NAME + ".new")).write_bytes(b"half a file")
    store = Store.create(tmp_path, WIPED)
    store.save([Save(append=(Entry(1, 1, Noop()),))])
    assert len(reopened(store, tmp_path).entries) == 1


def test_node_that_lost_its_marker_too_starts_empty_if_the_lab_has_data(tmp_path: Path) -> None:
    initial = load_initial_state(tmp_path / "hv1", tmp_path / "marker", DEFINITION, NodeId(1), lab_has_data=True)
    initial.store.close()
    assert (initial.origin, initial.state.snapshot) == (StateOrigin.WIPED, None)
