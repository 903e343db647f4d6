"""Clear-ClusterDiskReservation on the real array core: which keys are removed, and that the disk stays reserved."""

from collections.abc import Callable

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from model.cluster.vocabulary import BLOCK_BYTES, SPARE, LunId, NodeId, ReservationKey
from model.storage.scsi import PersistentReserveOut, ReservationType, ReserveOut, Status, Write
from node.core.fencing.disk_online import DiskOutcome, bring_online
from node.core.interface.requests import Outcome
from node.core.requests.clear_reservation import clear
from tests.node.core.scsi_steps import (
    Delivery,
    ProcedureRun,
    holder,
    initiator,
    key,
    may_write,
    outbox,
    paths_up,
    registrations,
)
from tests.san.core.array_driver import LUN, Bench, nexus

OURS = frozenset("abc")
FOREIGN_HOST = nexus("e")
FOREIGN_KEY = 0xBACC
TYPES = tuple(ReservationType)


def clearing(
    bench: Bench,
    node: int,
    *paths: str,
    lun: LunId = LUN,
    shared: bool = False,
    idle: Callable[[], bool] = lambda: True,
) -> ProcedureRun[Outcome]:
    """Start clearing the disk on a node."""
    usable = paths_up(*(paths or ("A",)))
    return ProcedureRun(bench, node, clear(usable, initiator(node), OURS, lun, NodeId(node), idle, shared=shared))


def starting(bench: Bench, node: int, fencing_token: int, *paths: str) -> ProcedureRun[tuple[DiskOutcome, object]]:
    """Start bringing the disk online on a node."""
    usable = paths_up(*(paths or ("A",)))
    steps = bring_online(outbox(node), usable, initiator(node), "D1", LUN, key(fencing_token, node), lambda _: True)
    return ProcedureRun(bench, node, steps)


def taken(bench: Bench, type: ReservationType = ReservationType.WRITE_EXCLUSIVE_REGISTRANTS_ONLY) -> None:
    """Register a foreign initiator and have it take the reservation."""
    while bench.register(FOREIGN_HOST, FOREIGN_KEY).status is not Status.GOOD:
        pass  # the first attempt gets a unit attention
    for victim in holder(bench) - {FOREIGN_KEY}:
        assert bench.out(FOREIGN_HOST, ReserveOut.PREEMPT, FOREIGN_KEY, victim, type).status is Status.GOOD
    if not holder(bench):
        assert bench.out(FOREIGN_HOST, ReserveOut.RESERVE, FOREIGN_KEY, type=type).status is Status.GOOD


@pytest.mark.conforms("clear-disk-reservation")
@pytest.mark.parametrize("type", TYPES)
@pytest.mark.parametrize("by", [1, 2], ids=["by its last owner", "by another node"])
def test_disk_taken_by_a_foreign_initiator_comes_online_after_clearing(type: ReservationType, by: int) -> None:
    """This holds for every reservation type."""
    bench = Bench("abcde")
    assert starting(bench, 1, 1, "A", "B").run()[0] is DiskOutcome.ONLINE
    taken(bench, type)
    assert starting(bench, 2, 2).run()[0] is DiskOutcome.FOREIGN
    outcome = clearing(bench, by, "A", "B").run()
    assert outcome.ok
    assert "0xbacc of e" in outcome.text
    assert holder(bench) == {key(SPARE, by).encode()}
    assert bench.execute(FOREIGN_HOST, Write(0, bytes(BLOCK_BYTES))).status is Status.RESERVATION_CONFLICT
    assert starting(bench, 2, 3, "A", "B").run()[0] is DiskOutcome.ONLINE
    assert {row[0] for row in registrations(bench)} == {"b"}


@pytest.mark.parametrize("by", [1, 2], ids=["by its owner", "by another node"])
def test_a_running_vm_keeps_its_disk(by: int) -> None:
    """Only the foreign key is removed. The owner's keys and reservation are unchanged."""
    bench = Bench("abcde")
    assert starting(bench, 1, 1, "A", "B").run()[0] is DiskOutcome.ONLINE
    before = registrations(bench)
    bench.register(FOREIGN_HOST, FOREIGN_KEY)
    assert clearing(bench, by, "A", "B").run().ok
    assert registrations(bench) == before
    assert may_write(bench, 1)


def test_disk_without_foreign_keys_is_unchanged() -> None:
    bench = Bench("abcde")
    assert starting(bench, 1, 1).run()[0] is DiskOutcome.ONLINE
    before = registrations(bench)
    run = clearing(bench, 2)
    assert run.run() == Outcome(True, "ok", "no host outside the cluster is registered on LUN 2")
    assert registrations(bench) == before
    assert not any(isinstance(command, PersistentReserveOut) for command in run.commands)


def test_host_of_another_cluster_is_foreign() -> None:
    """Its keys have our format, so only the initiator name identifies it."""
    bench = Bench("abcde")
    bench.register(FOREIGN_HOST, key(9, 1).encode())
    assert starting(bench, 1, 1).run()[0] is DiskOutcome.SUPERSEDED
    assert clearing(bench, 1).run().ok
    assert starting(bench, 1, 2).run()[0] is DiskOutcome.ONLINE


def test_foreign_key_under_a_nodes_initiator_name_is_removed() -> None:
    """A tool that runs on the host logs in with the host's name."""
    bench = Bench("abcde")
    bench.register(nexus("a"), 0x77)
    assert bench.out(nexus("a"), ReserveOut.RESERVE, 0x77).status is Status.GOOD
    for node in (2, 1):
        assert clearing(bench, node).run().ok
    assert starting(bench, 1, 1).run()[0] is DiskOutcome.ONLINE


def test_on_a_volume_all_members_stay_registered() -> None:
    """The node preempts the foreign key with the key that its VMs use."""
    bench = Bench("abcde")
    members = {(initiator(node), "A", key(5, node).encode()) for node in (1, 2, 3)}
    for node in (1, 2, 3):
        bench.register(nexus(initiator(node)), key(5, node).encode())
    assert bench.out(nexus("a"), ReserveOut.RESERVE, key(5, 1).encode()).status is Status.GOOD
    bench.register(FOREIGN_HOST, FOREIGN_KEY)
    assert clearing(bench, 2, shared=True).run().ok
    assert registrations(bench) == members
    assert holder(bench) == {key(5, 1).encode()}


def test_missing_path_or_lun_is_refused_with_a_remedy() -> None:
    bench = Bench("abcde")
    nowhere = ProcedureRun(bench, 1, clear(tuple, "a", OURS, LUN, NodeId(1), lambda: True))
    assert "--node" in nowhere.run().text
    missing = clearing(bench, 1, lun=LunId(77)).run()
    assert (missing.ok, missing.code) == (False, "unknown-lun")


def test_clearing_does_not_let_a_fenced_vm_write_again() -> None:
    """The clearing node does not register until its fenced VM is off."""
    bench = Bench("abcde")
    assert starting(bench, 1, 1).run()[0] is DiskOutcome.ONLINE
    taken(bench)
    run = clearing(bench, 1, idle=lambda: len(run.waited) > 2)
    while len(run.waited) < 3:
        assert run.step()
        assert not may_write(bench, 1)
    assert run.run().ok
    assert clearing(bench, 1, idle=lambda: False).run().ok, "there is nothing left to clear"
    taken(bench)
    assert clearing(bench, 1, idle=lambda: False).run().code == "busy"


@given(st.data())
@settings(max_examples=60, deadline=None)
def test_disk_stays_reserved_under_races_and_lost_replies(data: st.DataObject) -> None:
    """Owners start, two nodes clear and a foreign initiator interferes, in any order and over lossy links.

    The disk always has a holder. Once an owner is online, no older owner that ever wrote is still registered. An older
    owner's ONLINE result may arrive late, but it can no longer write.
    """
    bench = Bench("abcde")
    assert starting(bench, 1, 1).run()[0] is DiskOutcome.ONLINE
    fates = st.sampled_from([Delivery.WORKS] * 6 + [Delivery.LOST, Delivery.RESPONSE_LOST])
    owners = {node: starting(bench, node, node) for node in (2, 3)}
    begun: set[int] = set()
    newest, wrote = 1, {1}

    def idle(node: int) -> Callable[[], bool]:
        return lambda: node not in begun or (owners[node].result or (None,))[0] not in (None, DiskOutcome.ONLINE)

    clearings = {node: clearing(bench, node, idle=idle(node)) for node in (2, 3)}
    for node in (2, 3):
        owners[node].wire = clearings[node].wire = lambda _: data.draw(fates)
    steps = st.sampled_from(["own 2", "own 3", "clear 2", "clear 3"] * 4 + ["take"])
    for _ in range(60):
        what, _, who = data.draw(steps).partition(" ")
        if what == "take":
            taken(bench)
        elif what == "clear" and not clearings[int(who)].ended:
            clearings[int(who)].step()
        elif what == "own" and not owners[int(who)].ended:
            begun.add(int(who))
            owner = owners[int(who)]
            online = not owner.step() and owner.result is not None and owner.result[0] is DiskOutcome.ONLINE
            if online and int(who) < newest:
                assert not may_write(bench, int(who))
            elif online:
                newest = int(who)
                wrote.add(newest)
                left = {ReservationKey.decode(row[2]) for row in registrations(bench)}
                assert not [key for key in left if key and SPARE < key.fencing_token < newest and key.node in wrote]
        assert holder(bench), "the disk is unreserved"
