"""Clear-ClusterDiskReservation against the real array: what goes, what stays, and that a disk is never open to all."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from model.cluster.vocabulary import BLOCK_BYTES, LunId, NodeId, ReservationKey
from model.storage.scsi import PersistentReserveOut, ReservationType, ReserveOut, Status, Write
from node.core.fencing.disk_online import SPARE, DiskOutcome, bring_online
from node.core.requests.clear_reservation import clear
from node.core.requests.decision import RequestOutcome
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
STRANGER = nexus("e")
ITS_KEY = 0xBACC
TYPES = tuple(ReservationType)


def clearing(
    bench: Bench,
    node: int,
    *paths: str,
    lun: LunId = LUN,
    shared: bool = False,
    idle: Callable[[], bool] = lambda: True,
) -> ProcedureRun[RequestOutcome]:
    """An operator asks a node to clear the disk."""
    usable = paths_up(*(paths or ("A",)))
    return ProcedureRun(bench, node, clear(usable, initiator(node), OURS, lun, NodeId(node), idle, shared=shared))


def starting(bench: Bench, node: int, generation: int, *paths: str) -> ProcedureRun[tuple[DiskOutcome, object]]:
    """A node on its way to have the disk."""
    usable = paths_up(*(paths or ("A",)))
    steps = bring_online(outbox(node), usable, initiator(node), "D1", LUN, key(generation, node), lambda _: True)
    return ProcedureRun(bench, node, steps)


def taken(bench: Bench, type: ReservationType = ReservationType.WRITE_EXCLUSIVE_REGISTRANTS_ONLY) -> None:
    """A stranger registers, and takes the disk from whoever has it."""
    while bench.register(STRANGER, ITS_KEY).status is not Status.GOOD:
        pass  # it hears first that it was preempted
    for victim in holder(bench) - {ITS_KEY}:
        assert bench.out(STRANGER, ReserveOut.PREEMPT, ITS_KEY, victim, type).status is Status.GOOD
    if not holder(bench):
        assert bench.out(STRANGER, ReserveOut.RESERVE, ITS_KEY, type=type).status is Status.GOOD


@pytest.mark.conforms("clear-disk-reservation")
@pytest.mark.parametrize("type", TYPES)
@pytest.mark.parametrize("by", [1, 2], ids=["by its last owner", "by another node"])
def test_a_disk_that_a_stranger_took_comes_online_again(type: ReservationType, by: int) -> None:
    """Every node refuses while its key is there; cleared, the disk is the next owner's, whatever type was reserved."""
    bench = Bench("abcde")
    assert starting(bench, 1, 1, "A", "B").run()[0] is DiskOutcome.ONLINE
    taken(bench, type)
    assert starting(bench, 2, 2).run()[0] is DiskOutcome.FOREIGN
    outcome = clearing(bench, by, "A", "B").run()
    assert outcome.ok
    assert "0xbacc of e" in outcome.text
    assert holder(bench) == {key(SPARE, by).encode()}
    assert bench.execute(STRANGER, Write(0, bytes(BLOCK_BYTES))).status is Status.RESERVATION_CONFLICT
    assert starting(bench, 2, 3, "A", "B").run()[0] is DiskOutcome.ONLINE
    assert {row[0] for row in registrations(bench)} == {"b"}


@pytest.mark.parametrize("by", [1, 2], ids=["by its owner", "by another node"])
def test_a_running_vm_keeps_its_disk(by: int) -> None:
    """A stranger that only registered goes; the owner's keys and reservation are as they were, and nothing is left."""
    bench = Bench("abcde")
    assert starting(bench, 1, 1, "A", "B").run()[0] is DiskOutcome.ONLINE
    before = registrations(bench)
    bench.register(STRANGER, ITS_KEY)
    assert clearing(bench, by, "A", "B").run().ok
    assert registrations(bench) == before
    assert may_write(bench, 1)


def test_a_disk_without_strangers_stays_as_it_is() -> None:
    """And the operator is told so."""
    bench = Bench("abcde")
    assert starting(bench, 1, 1).run()[0] is DiskOutcome.ONLINE
    before = registrations(bench)
    life = clearing(bench, 2)
    assert life.run() == RequestOutcome(True, "ok", "no host outside the cluster is registered on LUN 2")
    assert registrations(bench) == before
    assert not any(isinstance(command, PersistentReserveOut) for command in life.commands)


def test_a_host_of_another_cluster_is_a_stranger_too() -> None:
    """Its keys look like ours; who is registered under them tells."""
    bench = Bench("abcde")
    bench.register(STRANGER, key(9, 1).encode())
    assert starting(bench, 1, 1).run()[0] is DiskOutcome.SUPERSEDED
    assert clearing(bench, 1).run().ok
    assert starting(bench, 1, 2).run()[0] is DiskOutcome.ONLINE


def test_a_key_that_somebody_registered_in_a_nodes_name_goes_too() -> None:
    """A tool run on the host itself logs in as the host does."""
    bench = Bench("abcde")
    bench.register(nexus("a"), 0x77)
    assert bench.out(nexus("a"), ReserveOut.RESERVE, 0x77).status is Status.GOOD
    for node in (2, 1):
        assert clearing(bench, node).run().ok
    assert starting(bench, 1, 1).run()[0] is DiskOutcome.ONLINE


def test_on_a_volume_all_members_stay_registered() -> None:
    """The node removes the stranger under the key that its VMs write with."""
    bench = Bench("abcde")
    members = {(initiator(node), "A", key(5, node).encode()) for node in (1, 2, 3)}
    for node in (1, 2, 3):
        bench.register(nexus(initiator(node)), key(5, node).encode())
    assert bench.out(nexus("a"), ReserveOut.RESERVE, key(5, 1).encode()).status is Status.GOOD
    bench.register(STRANGER, ITS_KEY)
    assert clearing(bench, 2, shared=True).run().ok
    assert registrations(bench) == members
    assert holder(bench) == {key(5, 1).encode()}


def test_what_cannot_be_cleared_is_refused_with_a_way_out() -> None:
    """No path, and no such LUN."""
    bench = Bench("abcde")
    nowhere = ProcedureRun(bench, 1, clear(tuple, "a", OURS, LUN, NodeId(1), lambda: True))
    assert "--node" in nowhere.run().text
    missing = clearing(bench, 1, lun=LunId(77)).run()
    assert (missing.ok, missing.code) == (False, "unknown-lun")


def test_a_vm_that_lost_its_disk_writes_no_more_while_it_is_turned_off() -> None:
    """The node that is to clear the disk has it still: it does not register anew before it is off."""
    bench = Bench("abcde")
    assert starting(bench, 1, 1).run()[0] is DiskOutcome.ONLINE
    taken(bench)
    life = clearing(bench, 1, idle=lambda: len(life.waited) > 2)
    while len(life.waited) < 3:
        assert life.step()
        assert not may_write(bench, 1)
    assert life.run().ok
    assert clearing(bench, 1, idle=lambda: False).run().ok, "there is nothing to clear any more"
    taken(bench)
    assert clearing(bench, 1, idle=lambda: False).run().code == "busy"


@given(st.data())
@settings(max_examples=60, deadline=None)
def test_a_held_disk_is_never_open_whatever_runs_beside_and_whatever_is_lost(data: st.DataObject) -> None:
    """Owners start, operators clear on two nodes and a stranger interferes, in any order, over wires that lose.

    Somebody holds the disk at any time. When an owner is online, no key of an older one is left that ever wrote. An
    older one may hear late that it was online before: it writes nothing any more.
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
                assert not [key for key in left if key and SPARE < key.generation < newest and key.node in wrote]
        assert holder(bench), "anybody may write"
