"""Registrations and extent claims on a Cluster Shared Volume, tested against the real array core."""

from collections.abc import Sequence

import pytest

from model.cluster.definition import Extent
from model.cluster.force_epochs import next_epoch
from model.cluster.vocabulary import FencingToken, Incarnation, LunId, NodeId, PathName, StoreId
from model.storage.catalog import CatalogError
from model.storage.catalog_format import LABEL_LBA, Label, lab_signature
from model.storage.disk_format import Claim
from model.storage.scsi import Nexus, PersistentReserveOut, Read, ReserveOut, Status, Write
from model.values import replace
from node.core.database.database import Database, DatabaseImage, Member, Volume
from node.core.database.records import HostsImage
from node.core.fencing.disk_online import ROUNDS, DiskOutcome
from node.core.fencing.reservation import preempt
from node.core.fencing.volume_extents import (
    GRACE_ROUNDS,
    Adopted,
    ExtentRequest,
    KeyKind,
    KnownPaths,
    VolumeKey,
    adopt,
    bring_extent_online,
    classify_key,
    stake,
)
from node.core.interface.commands import AssignGroup, AssignVolume, ForceQuorum, NodeUp
from node.core.interface.procedure import ScsiBatch, Steps
from node.core.placement.coordinators import coordinators
from sim.faults.labs import Plan
from tests.node.core.scsi_steps import (
    Delivery,
    ProcedureRun,
    holder,
    initiator,
    key,
    may_write,
    once,
    outbox,
    paths_up,
    registrations,
)
from tests.san.core.array_driver import LUN, Bench, nexus

EXTENT = Extent(8, 16)
LAB = lab_signature("lab")


def labelled_volume(initiators: Sequence[str] = "abcd") -> Bench:
    bench = Bench(initiators)
    bench.execute(nexus("a"), Write(LABEL_LBA, Label(LAB, LUN, shared=True).encode()))
    return bench


def database(*admissions: int, down: tuple[int, ...] = ()) -> Database:
    """Return a database whose nodes 1, 2, ... have the given admission numbers."""
    members = tuple(
        Member(NodeId(n), f"N{n}", 1, StoreId(n), Incarnation(1), n not in down, False, admission=FencingToken(number))
        for n, number in enumerate(admissions, 1)
    )
    return Database(DatabaseImage(members, (), False, False))


def join(
    bench: Bench, node: int, number: int, *paths: str, known: KnownPaths | None = None, idle: bool = True
) -> tuple[Adopted, KnownPaths]:
    """Register a node's key on the volume."""
    mine = key(number, node).encode()
    known = {} if known is None else known
    steps = adopt(known, paths_up(*(paths or ("A",))), initiator(node), LUN, mine, lambda: idle)
    return ProcedureRun(bench, node, steps).run()[0], known


def start(bench: Bench, node: int, fencing_token: int, says: Database, *paths: str) -> ProcedureRun[DiskOutcome]:
    """Start bringing D1's extent online on a node, using the given database."""
    ports = tuple(PathName(path) for path in paths or ("A",))
    at = VolumeKey(key(says.members[NodeId(node)].admission, node).encode(), ports)
    claim = Claim(1, FencingToken(fencing_token), NodeId(node))
    wanted = ExtentRequest("D1", key(fencing_token, node), LUN, EXTENT, claim, LAB)

    def classify(one: int) -> KeyKind:
        return classify_key(says, NodeId(node), one)

    def outcome() -> Steps[DiskOutcome]:
        return (yield from bring_extent_online(outbox(node), wanted, initiator(node), lambda: at, classify))[0]

    return ProcedureRun(bench, node, outcome())


def test_every_member_is_registered_and_one_holds_the_volume() -> None:
    """All nodes write directly, which a type 5 reservation allows for registrants."""
    bench = labelled_volume()
    assert join(bench, 1, 1, "A", "B")[0] is Adopted.DONE
    assert join(bench, 2, 1)[0] is Adopted.DONE
    one, two = key(1, 1).encode(), key(1, 2).encode()
    assert registrations(bench) == {("a", "A", one), ("a", "B", one), ("b", "A", two)}
    assert holder(bench) == {one}
    assert may_write(bench, 1, ("B",))
    assert may_write(bench, 2)


def test_vm_starts_after_non_members_are_preempted() -> None:
    """Members stay registered, and a preempted holder's reservation is transferred (decision 0016)."""
    bench = labelled_volume()
    for node in (1, 2, 3):
        join(bench, node, 1)
    assert holder(bench) == {key(1, 1).encode()}
    assert start(bench, 2, 2, database(1, 1, 1, down=(1,))).run() is DiskOutcome.ONLINE
    assert registrations(bench) == {("b", "A", key(1, 2).encode()), ("c", "A", key(1, 3).encode())}
    assert holder(bench) == {key(1, 2).encode()}
    assert not may_write(bench, 1)


def test_member_that_lost_a_vm_gets_time_to_change_its_key() -> None:
    """Preempting the key would also fence its other VMs on the volume."""
    bench = labelled_volume()
    _, known = join(bench, 1, 1)
    join(bench, 2, 1)
    taking = start(bench, 2, 2, database(2, 1))
    while len(taking.waited) < 3:
        assert taking.step()
    assert registrations(bench) == {("a", "A", key(1, 1).encode()), ("b", "A", key(1, 2).encode())}
    assert join(bench, 1, 2, known=known, idle=False)[0] is Adopted.DONE
    assert taking.run() is DiskOutcome.ONLINE
    assert may_write(bench, 1)


def test_a_member_that_does_not_change_its_key_is_fenced() -> None:
    """It may still have a pending write from the VM that it lost."""
    bench = labelled_volume()
    join(bench, 1, 1)
    join(bench, 2, 1)
    taking = start(bench, 2, 2, database(2, 1))
    assert taking.run() is DiskOutcome.ONLINE
    assert len(taking.waited) == GRACE_ROUNDS
    assert not may_write(bench, 1)


def test_preempted_key_is_not_registered_again_while_vms_run() -> None:
    bench = labelled_volume()
    _, known = join(bench, 1, 1)
    join(bench, 2, 1)
    assert start(bench, 2, 2, database(1, 1, down=(1,))).run() is DiskOutcome.ONLINE
    assert join(bench, 1, 2, "A", "B", known=known, idle=False)[0] is Adopted.LOST
    assert not may_write(bench, 1, ("A", "B"))
    assert join(bench, 1, 2, "A", "B", known=known)[0] is Adopted.DONE
    assert may_write(bench, 1, ("A", "B"))


def test_path_is_added_only_while_another_is_continuously_registered() -> None:
    """A registration on the new path alone would not show that the key was never preempted."""
    bench = labelled_volume()
    _, known = join(bench, 1, 1, "A")
    assert join(bench, 1, 1, "A", "B", known=known, idle=False)[0] is Adopted.DONE
    assert sorted(known) == ["A", "B"]
    bench.execute(
        nexus("a", "A"),
        PersistentReserveOut(ReserveOut.REGISTER_AND_IGNORE_EXISTING_KEY, service_key=key(9, 1).encode()),
    )
    bench.execute(
        nexus("a", "B"),
        PersistentReserveOut(ReserveOut.REGISTER_AND_IGNORE_EXISTING_KEY, service_key=key(9, 1).encode()),
    )
    assert join(bench, 1, 1, "C", known=known, idle=False)[0] is Adopted.LOST


def test_key_change_without_a_reply_is_resolved_by_reading() -> None:
    for fate in (Delivery.LOST, Delivery.RESPONSE_LOST):
        bench = labelled_volume()
        _, known = join(bench, 1, 1)
        mine = key(2, 1).encode()
        steps = adopt(known, paths_up("A"), initiator(1), LUN, mine, lambda: False)
        assert ProcedureRun(bench, 1, steps, once(1, fate)).run()[0] is Adopted.PARTLY
        assert join(bench, 1, 2, known=known, idle=False)[0] is Adopted.DONE
        assert registrations(bench) == {("a", "A", mine)}


def test_vms_get_no_path_before_the_volume_is_reserved() -> None:
    """Without a reservation, the array accepts writes from any host (SPC-4 5.13)."""
    given = 0
    for fate in (Delivery.LOST, Delivery.RESPONSE_LOST):
        for lost in range(10):
            for width in (1, 2, 3):
                bench = labelled_volume()
                steps = adopt({}, paths_up("A", "B"), initiator(1), LUN, key(1, 1).encode(), lambda: True)
                _, paths = ProcedureRun(bench, 1, steps, once(lost, fate, width)).run()
                assert holder(bench) or not paths, f"{paths} with command {lost} lost ({width}, {fate})"
                given += bool(paths)
    assert given, "some cases must yield a path"


def test_older_assignment_is_superseded() -> None:
    """A claim only increases, so a node with a stale database cannot start the VM (decision 0016)."""
    bench = labelled_volume()
    join(bench, 1, 1)
    join(bench, 2, 1)
    assert start(bench, 2, 2, database(1, 1)).run() is DiskOutcome.ONLINE
    assert start(bench, 1, 1, database(1, 1)).run() is DiskOutcome.SUPERSEDED


def test_claim_without_a_reply_is_resolved_by_reading() -> None:
    bench = labelled_volume()
    join(bench, 1, 1)
    claim = Claim(1, FencingToken(1), NodeId(1))
    wanted = ExtentRequest("D1", key(1, 1), LUN, EXTENT, claim, LAB)
    unanswered = ProcedureRun(bench, 1, stake(PathName("A"), wanted), once(1, Delivery.RESPONSE_LOST))
    while unanswered.step():
        pass
    assert unanswered.result is None
    assert ProcedureRun(bench, 1, stake(PathName("A"), wanted)).run() == "ours"
    block = bench.execute(nexus("a"), Read(EXTENT.first, 1)).payload
    assert isinstance(block, bytes)
    assert Claim.decode(block) == claim
    assert Claim.decode(block[:-1] + b"!") is None


def test_extent_on_the_volume_of_another_lab_is_not_claimed() -> None:
    bench = labelled_volume()
    join(bench, 1, 1)
    wanted = ExtentRequest("D1", key(1, 1), LUN, EXTENT, Claim(1, FencingToken(1), NodeId(1)), lab_signature("other"))
    with pytest.raises(CatalogError):
        ProcedureRun(bench, 1, stake(PathName("A"), wanted)).run()


def test_unregistered_node_cannot_claim_an_extent() -> None:
    bench = labelled_volume()
    join(bench, 2, 1)
    assert start(bench, 1, 1, database(1, 1)).run() is DiskOutcome.CONTENDED
    assert registrations(bench) == {("b", "A", key(1, 2).encode())}


def test_foreign_keys_are_not_removed() -> None:
    bench = labelled_volume()
    join(bench, 1, 1)
    bench.execute(nexus("c"), PersistentReserveOut(ReserveOut.REGISTER_AND_IGNORE_EXISTING_KEY, service_key=0xABCD))
    assert start(bench, 1, 1, database(1)).run() is DiskOutcome.FOREIGN


@pytest.mark.parametrize(
    ("number", "down", "verdict"),
    [
        (4, False, KeyKind.LATE),
        (5, False, KeyKind.MEMBER),
        (6, False, KeyKind.MEMBER),
        (5, True, KeyKind.STALE),
        (6, True, KeyKind.MEMBER),
    ],
)
def test_key_is_classified_by_admission_number(number: int, down: bool, verdict: KeyKind) -> None:
    """A higher number comes from a newer database. A node that is down has no valid key."""
    says = database(1, 5, down=(2,) if down else ())
    assert classify_key(says, NodeId(1), key(number, 2).encode()) is verdict
    assert classify_key(says, NodeId(1), key(1, 1).encode()) is KeyKind.MINE
    assert classify_key(says, NodeId(1), key(0, 1).encode()) is KeyKind.STALE


def test_key_of_an_unknown_host_is_stale_only_if_that_host_cannot_be_new() -> None:
    """A node whose database is behind must not preempt a host that has joined since."""
    says, unknown = database(1, 1), key(1, 9).encode()
    assert classify_key(says, NodeId(1), unknown) is KeyKind.MEMBER
    removed = Database(replace(says.image(), hosts=HostsImage(removed=(NodeId(9),))))
    assert classify_key(removed, NodeId(1), unknown) is KeyKind.STALE
    forced = Database(replace(says.image(), epoch=next_epoch(0, NodeId(1))))
    assert classify_key(forced, NodeId(1), unknown) is KeyKind.STALE


def test_reassignment_and_restart_change_the_admission_number() -> None:
    """A key outlives neither a VM that wrote with it nor its node's incarnation (decision 0016)."""
    plan = replace(Plan(nodes=2, vms=2, volumes=1), on_volumes=1)
    world = Database.created(plan.definition())
    world.apply(NodeUp(NodeId(1), Incarnation(1), StoreId(1)))
    assert world.members[NodeId(1)].admission == 1

    def assign(group: str, seen: int) -> bool:
        return world.apply(AssignGroup(group, FencingToken(seen), NodeId(1), "", (), "", 0, 0))

    assert assign("D1", 0)
    assert world.members[NodeId(1)].admission == 1, "the VM had no previous owner"
    assert assign("D1", 1)
    assert assign("D2", 0)
    assert world.members[NodeId(1)].admission == 2, "D2 has a dedicated LUN"
    world.apply(NodeUp(NodeId(1), Incarnation(2), StoreId(1)))
    assert world.members[NodeId(1)].admission == 3
    world.apply(ForceQuorum(64, "forced"))
    assert world.members[NodeId(1)].admission > 1 << 18


def test_extents_overlap_only_if_they_share_a_block() -> None:
    assert not Extent(1, 4).overlaps(Extent(5, 4))
    assert Extent(1, 5).overlaps(Extent(5, 4))
    assert (Extent(1, 20).disk_first, Extent(1, 20).disk_blocks, Extent(1, 20).end) == (17, 4, 21)


def test_bench_rejects_writes_from_an_unregistered_node() -> None:
    bench = labelled_volume()
    join(bench, 1, 1)
    assert not may_write(bench, 2)
    assert bench.execute(Nexus("b", PathName("A")), Read(0, 1)).status is Status.GOOD


def planned(made: Database, *able: int, balances: bool = True) -> list[tuple[str, int]]:
    """Plan the coordinators and apply the commands."""
    commands = coordinators(made, [NodeId(n) for n in able], balances)
    assert all(made.apply(command) for command in commands)
    return [(command.volume, int(command.owner)) for command in commands]


@pytest.mark.conforms("csv-distribution")
def test_coordinators_are_spread_evenly_and_fail_over() -> None:
    """From 2012 R2 on, coordinators are also rebalanced when a node joins."""
    volumes = tuple(Volume(f"Volume{n}", LunId(n)) for n in range(1, 5))
    made = database(1, 1, 1)
    made.volumes.update({volume.name: volume for volume in volumes})
    assert planned(made) == [], "no node is available"
    assert planned(made, 1, 2) == [("Volume1", 1), ("Volume2", 2), ("Volume3", 1), ("Volume4", 2)]
    assert planned(made, 1, 2) == []
    assert planned(made, 1, 3) == [("Volume2", 3), ("Volume4", 3)]
    assert planned(made, 3) == [("Volume1", 3), ("Volume3", 3)]
    assert planned(made, 1, 3, balances=False) == [], "2012 and earlier do not rebalance"
    assert planned(made, 1, 3) == [("Volume1", 1)]
    assert planned(made, 1, 3) == [("Volume2", 1)]
    assert planned(made, 1, 3) == [], "even"
    assert not made.apply(AssignVolume("Volume1", 0, NodeId(1), "late"))
    assert Database.decode(made.encode()).volumes == made.volumes


def test_owners_removing_the_same_keys_do_not_time_out() -> None:
    """Many hosts have failed, and another owner preempts each of their keys just before we do."""
    dead = tuple(range(3, 5 + ROUNDS))
    bench = labelled_volume([initiator(node) for node in (1, 2, *dead)])
    for node in (1, 2, *dead):
        join(bench, node, 1)
    taking = start(bench, 2, 2, database(*[1] * dead[-1], down=dead))
    steps = taking.steps

    def outrun() -> Steps[DiskOutcome]:
        step = next(steps)
        while True:
            command = step.commands[0] if isinstance(step, ScsiBatch) else None
            if isinstance(command, PersistentReserveOut):
                ProcedureRun(bench, 1, preempt(PathName("A"), LUN, key(1, 1).encode(), command.service_key)).run()
            try:
                step = steps.send((yield step))
            except StopIteration as end:
                return DiskOutcome(end.value)

    assert ProcedureRun(bench, 2, outrun()).run() is DiskOutcome.ONLINE
    assert [nexus.initiator for nexus, _ in bench.array.image_of(LUN).registrations] == ["a", "b"]
