"""Live migration: the handover in the database, the queue of migrations, and pausing and resuming the guest."""

import pytest

from model.cluster.definition import ClusterDefinition, NodeDefinition, Role, VirtualDisk
from model.cluster.properties import Properties, defaults
from model.cluster.vocabulary import (
    FencingToken,
    GroupState,
    Incarnation,
    LunId,
    MigrationState,
    MoveKind,
    NodeId,
    StoreId,
)
from model.storage.journal import RecordKind
from model.values import replace
from node.core.database.database import Database
from node.core.interface.commands import AssignGroup, BeginMove, CancelMigration, NodeUp, ReportGroup, SetDesired
from node.core.interface.messages import MemoryImage
from node.core.migration.handover import admitted
from node.core.vm.interface import Continue, Fetch, Paused, PauseForMigration, PowerOff, Refuse, VmOnline
from tests.node.core.vm.vm_bench import Bench, Lun

ONE, TWO, THREE = NodeId(1), NodeId(2), NodeId(3)
LIFE = Incarnation(1)


def database(groups: int = 1) -> Database:
    """Return a database with three nodes up and every group online on node 1 with fencing token 1."""
    names = [f"D{n}" for n in range(1, groups + 1)]
    definition = ClusterDefinition(
        "LAB", "lab", tuple(NodeDefinition(node, f"HyperV-{node}") for node in (ONE, TWO, THREE)),
        tuple(Role(name, VirtualDisk(LunId(n + 1)), owner=ONE) for n, name in enumerate(names, 1)),
    )  # fmt: skip
    made = Database.created(definition)
    for node in (ONE, TWO, THREE):
        made.apply(NodeUp(node, LIFE, StoreId(node)))
    for name in names:
        made.apply(AssignGroup(name, FencingToken(0), ONE, "start", (ONE,), "only one", 0, 0))
        made.apply(ReportGroup(name, FencingToken(1), GroupState.ONLINE, "", ""))
    return made


def live(name: str = "D1", target: NodeId = TWO) -> BeginMove:
    return BeginMove(name, FencingToken(1), target, "requested", kind=MoveKind.LIVE)


def handed(move: int, holder: Incarnation = LIFE) -> AssignGroup:
    return AssignGroup("D1", FencingToken(1), TWO, "requested", (TWO,), "it has the memory", 0, 0, move, holder)


def test_handover_assigns_the_next_fencing_token_to_the_target() -> None:
    """The assignment names the move whose memory the VM resumes from."""
    made = database()
    assert made.apply(live())
    group = made.groups["D1"]
    assert (group.migrates, group.migration) == (True, MigrationState.SETUP)
    assert made.apply(handed(group.moves))
    after = made.groups["D1"]
    assert (after.owner, after.fencing_token, after.resumes, after.holder) == (TWO, 2, group.moves, LIFE)
    assert (after.migrates, after.migration) == (False, MigrationState.NO_MIGRATION)


def test_cancelled_move_cannot_be_handed_over() -> None:
    """The source resumes the VM once the database shows that the move has ended."""
    made = database()
    made.apply(live())
    move = made.groups["D1"].moves
    assert made.apply(CancelMigration("D1", FencingToken(1), move, MigrationState.CANCELED, "an operator"))
    assert made.groups["D1"].migration is MigrationState.CANCELED
    assert not made.apply(handed(move))
    made.apply(live())
    assert not made.apply(handed(move)), "the handover belongs to an older move"
    assert made.apply(handed(made.groups["D1"].moves))


def test_move_cannot_be_cancelled_after_the_handover() -> None:
    made = database()
    made.apply(live())
    move = made.groups["D1"].moves
    made.apply(handed(move))
    assert not made.apply(CancelMigration("D1", FencingToken(1), move, MigrationState.CANCELED, "too late"))
    assert not made.apply(CancelMigration("D1", FencingToken(2), move, MigrationState.CANCELED, "too late"))


@pytest.mark.parametrize("holder", [Incarnation(0), Incarnation(2)])
def test_handover_is_rejected_if_the_target_restarted(holder: Incarnation) -> None:
    """The restart has discarded the VM's memory."""
    made = database()
    made.apply(live())
    assert not made.apply(handed(made.groups["D1"].moves, holder))


def test_vm_set_offline_is_not_handed_over() -> None:
    made = database()
    made.apply(live())
    made.apply(SetDesired("D1", False))
    assert not made.groups["D1"].migrates
    assert not made.apply(handed(made.groups["D1"].moves))


def names(made: Database, properties: Properties) -> set[str]:
    return set(admitted(made.groups, properties))


def test_migrations_are_admitted_oldest_first() -> None:
    """The default limit is two per host and, from 2022 on, one in the whole cluster."""
    made = database(4)
    for name in ("D3", "D1", "D2", "D4"):
        made.apply(live(name, TWO if name != "D4" else THREE))
    assert names(made, defaults("ws2012r2")) == {"D1", "D3"}
    assert names(made, defaults("ws2022")) == {"D3"}
    assert names(made, replace(defaults("ws2012r2"), maximum_virtual_machine_migrations=3)) == {"D1", "D2", "D3"}
    made.apply(CancelMigration("D3", FencingToken(1), made.groups["D3"].moves, MigrationState.CANCELED, "an operator"))
    assert names(made, defaults("ws2022")) == {"D1"}


def test_2008_r2_migrates_one_vm_between_two_hosts() -> None:
    """The limit applies to each pair of nodes, in either direction."""
    made = database(3)
    made.apply(live("D1", TWO))
    made.apply(live("D2", TWO))
    made.apply(live("D3", THREE))
    assert names(made, defaults("ws2008r2")) == {"D1", "D3"}


def image_of(bench: Bench) -> MemoryImage:
    (paused,) = (effect for effect in bench.seen if isinstance(effect, Paused))
    return paused.image


def test_pause_waits_for_the_outstanding_write_and_queues_new_ones() -> None:
    bench = Bench().power_on()
    bench.answer = lambda submit: None
    bench.append("in flight")
    bench.feed(PauseForMigration(7))
    bench.append("held", first=2)
    assert not [effect for effect in bench.seen if isinstance(effect, Paused)]
    bench.reply()
    assert image_of(bench).tail.sequence == 2
    assert bench.acknowledged == {1: 2}
    assert bench.open == []


def test_resumed_guest_writes_its_queued_appends() -> None:
    """An aborted migration delays clients but causes no errors."""
    bench = Bench().power_on()
    bench.feed(PauseForMigration(7))
    bench.append("held")
    bench.feed(Fetch(2, 1, 1))
    assert bench.acknowledged == {}
    bench.feed(Continue())
    assert bench.acknowledged == {1: 2}


def test_migrated_guest_returns_queued_requests_for_redirection() -> None:
    bench = Bench().power_on()
    bench.feed(PauseForMigration(7))
    bench.append("held")
    bench.feed(Fetch(2, 1, 1))
    bench.feed(PowerOff("its owner is node 2", "moved"))
    assert {(e.ticket, e.code) for e in bench.seen if isinstance(e, Refuse)} == {(1, "moved"), (2, "moved")}


def moved(lun: Lun, image: MemoryImage) -> Bench:
    return Bench(lun=lun, fencing_token=2, node=2, image=image).power_on()


def test_guest_resumes_from_memory_without_booting() -> None:
    source = Bench().power_on()
    source.append("before")
    source.feed(PauseForMigration(1))
    target = moved(source.lun, image_of(source))
    target.append("after")
    records = source.lun.journal().records
    assert [record.kind for record in records] == [RecordKind.BOOT, RecordKind.DATA, RecordKind.RESUME, RecordKind.DATA]
    assert {record.boots for record in records} == {1}
    assert [e.resumed for e in target.seen if isinstance(e, VmOnline)] == [True]


def test_guest_boots_if_the_disk_is_newer_than_its_memory() -> None:
    source = Bench().power_on()
    source.feed(PauseForMigration(1))
    image = image_of(source)
    source.feed(Continue())
    source.append("newer")
    target = moved(source.lun, image)
    assert [e.resumed for e in target.seen if isinstance(e, VmOnline)] == [False]
    records = source.lun.journal().records
    assert [record.kind for record in records] == [RecordKind.BOOT, RecordKind.DATA, RecordKind.BOOT]
    assert source.lun.journal().broken is None
