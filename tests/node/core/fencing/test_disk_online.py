"""Bringing a disk online on the real array core: holders, stale and foreign keys, lost replies, crashes and races."""

from functools import partial

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from model.cluster.vocabulary import PathName
from model.storage.scsi import (
    PersistentReserveIn,
    PersistentReserveOut,
    Read,
    Reservation,
    ReserveIn,
    ReserveOut,
    Status,
)
from node.core.fencing.disk_online import DiskOutcome, bring_online, join_path
from node.core.fencing.reservation import READ_FULL_STATUS
from node.core.interface.procedure import Steps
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

ENOUGH = 40  # more commands than the procedure ever sends


def start_online(bench: Bench, node: int, fencing_token: int, *paths: str) -> ProcedureRun[DiskOutcome]:
    """Start the procedure for a node and fencing token."""

    def outcome() -> Steps[DiskOutcome]:
        return (yield from bring_online(outbox(node), usable, initiator(node), "D1", LUN, mine, lambda _: True))[0]

    usable, mine = paths_up(*(paths or ("A",))), key(fencing_token, node)
    return ProcedureRun(bench, node, outcome())


def online(bench: Bench, node: int, fencing_token: int, *paths: str) -> None:
    """Bring the LUN online on a node."""
    assert start_online(bench, node, fencing_token, *paths).run() is DiskOutcome.ONLINE


def test_free_lun_is_reserved_with_the_node_as_only_registrant() -> None:
    bench = Bench()
    online(bench, 1, 1)
    assert registrations(bench) == {("a", "A", key(1, 1).encode())}
    assert holder(bench) == {key(1, 1).encode()}
    assert may_write(bench, 1)
    assert not may_write(bench, 2)


@pytest.mark.conforms("disk-arbitration")
def test_key_layout_and_reservation_type() -> None:
    """The key is the fencing token (32 bits), the node id (16 bits) and 0x734D. The reservation is type 5."""
    bench = Bench()
    online(bench, 2, 3)
    reserved = bench.execute(nexus("d"), PersistentReserveIn(ReserveIn.READ_RESERVATION)).payload
    assert isinstance(reserved, Reservation)
    assert (reserved.key, reserved.type) == (0x0000_0003_0002_734D, 5)
    assert bench.execute(nexus("d"), Read(0, 1)).status is Status.GOOD
    assert not may_write(bench, 4)


def test_every_path_is_registered() -> None:
    bench = Bench()
    online(bench, 1, 1, "A", "B")
    mine = key(1, 1).encode()
    assert registrations(bench) == {("a", "A", mine), ("a", "B", mine)}


@pytest.mark.conforms("disk-arbitration", "case-20")
def test_older_owner_cannot_write_once_a_newer_one_is_online() -> None:
    bench = Bench()
    online(bench, 1, 1, "A", "B")
    online(bench, 2, 2)
    assert not may_write(bench, 1, ("A", "B"))
    assert may_write(bench, 2)


def test_all_stale_keys_are_removed() -> None:
    bench = Bench()
    for node, fencing_token in ((1, 1), (2, 2)):
        bench.register(nexus(initiator(node)), key(fencing_token, node).encode())
    online(bench, 3, 3)
    assert registrations(bench) == {("c", "A", key(3, 3).encode())}


def test_preempt_names_the_holders_key() -> None:
    """This makes PREEMPT a compare-and-swap."""
    bench = Bench()
    online(bench, 1, 1)
    newer = start_online(bench, 2, 2)
    assert newer.run() is DiskOutcome.ONLINE
    preempted = [c for c in newer.commands if isinstance(c, PersistentReserveOut) and c.action is ReserveOut.PREEMPT]
    assert [(c.key, c.service_key) for c in preempted] == [(key(2, 2).encode(), key(1, 1).encode())]


@pytest.mark.parametrize("newer", [(2, 2), (1, 2)], ids=["newer token", "same token, other node"])
def test_superseded_node_unregisters(newer: tuple[int, int]) -> None:
    bench = Bench()
    online(bench, newer[1], newer[0])
    assert start_online(bench, 1, 1).run() is DiskOutcome.SUPERSEDED
    assert registrations(bench) == {(initiator(newer[1]), "A", key(*newer).encode())}
    assert not may_write(bench, 1)
    assert may_write(bench, newer[1])


def test_foreign_key_is_not_preempted() -> None:
    bench = Bench()
    bench.register(nexus("b"), 0xABCD)
    bench.out(nexus("b"), ReserveOut.RESERVE, 0xABCD)
    assert start_online(bench, 1, 9).run() is DiskOutcome.FOREIGN
    assert registrations(bench) == {("b", "A", 0xABCD)}
    assert holder(bench) == {0xABCD}


def test_unresponsive_array_gives_no_path() -> None:
    bench = Bench()
    dead = start_online(bench, 1, 1, "A", "B")
    dead.wire = lambda _: Delivery.LOST
    assert dead.run() is DiskOutcome.NO_PATH
    assert registrations(bench) == set()


def test_own_old_key_on_a_dead_path_is_removed() -> None:
    bench = Bench()
    online(bench, 1, 1, "A", "B")
    online(bench, 1, 2, "A")
    assert registrations(bench) == {("a", "A", key(2, 1).encode())}


@pytest.mark.parametrize("before", ["free", "held", "held on two paths"])
@pytest.mark.parametrize("fate", [Delivery.LOST, Delivery.RESPONSE_LOST])
@pytest.mark.parametrize("width", [1, 2, 3])
def test_lost_reply_at_any_step_never_gives_false_ownership(before: str, fate: Delivery, width: int) -> None:
    for lost in range(ENOUGH):
        bench = Bench()
        if before != "free":
            online(bench, 1, 1, *(("A", "B") if before == "held on two paths" else ("A",)))
        taker = start_online(bench, 2, 2)
        taker.wire = once(lost, fate, width)
        outcome = taker.run()
        if outcome is DiskOutcome.ONLINE:
            assert registrations(bench) == {("b", "A", key(2, 2).encode())}, lost
            assert holder(bench) == {key(2, 2).encode()}, lost
            assert not may_write(bench, 1, ("A", "B")), lost
        else:
            assert outcome is DiskOutcome.NO_PATH, lost
            assert lost <= 1 or width > 1, f"the procedure gave up after command {lost} was lost once"
        if taker.batches <= lost:
            return
    pytest.fail("the procedure sends more commands than this test covers")


@pytest.mark.parametrize("steps", range(1, 4))
def test_concurrent_registration_is_detected_before_the_vm_starts(steps: int) -> None:
    bench = Bench()
    online(bench, 1, 1)
    taker = start_online(bench, 2, 2)
    status_read = False
    for _ in range(steps):
        taker.step()
        status_read = READ_FULL_STATUS in taker.commands
    bench.register(nexus("c"), key(1, 3).encode())
    assert taker.run() is DiskOutcome.ONLINE
    assert status_read or registrations(bench) == {("b", "A", key(2, 2).encode())}


def test_next_owner_gets_the_lun_after_a_crash_at_any_step() -> None:
    for crash in range(ENOUGH):
        bench = Bench()
        online(bench, 1, 1)
        crashed = start_online(bench, 2, 2)
        steps = 0
        while steps < crash and crashed.step():
            steps += 1
        online(bench, 3, 3)
        assert registrations(bench) == {("c", "A", key(3, 3).encode())}
        assert not may_write(bench, 1)
        assert not may_write(bench, 2)
        if crashed.ended:
            return
    pytest.fail("the procedure has more steps than this test covers")


def test_restarted_node_gets_the_lun_after_a_crash_at_any_step() -> None:
    """The key of its previous incarnation is treated like any other stale key."""
    for crash in range(ENOUGH):
        bench = Bench()
        crashed = start_online(bench, 1, 1)
        steps = 0
        while steps < crash and crashed.step():
            steps += 1
        online(bench, 1, 2)
        assert registrations(bench) == {("a", "A", key(2, 1).encode())}
        if crashed.ended:
            return
    pytest.fail("the procedure has more steps than this test covers")


@settings(max_examples=150, deadline=None)
@given(
    order=st.lists(st.integers(0, 2), max_size=60),
    lost=st.sets(st.tuples(st.integers(0, 2), st.integers(0, 12)), max_size=4),
    executed=st.booleans(),
)
def test_older_rival_cannot_write_once_a_newer_one_is_online(
    order: list[int], lost: set[tuple[int, int]], executed: bool
) -> None:
    """The single-writer invariant holds when several nodes run the procedure concurrently."""
    bench = Bench()
    fate = Delivery.RESPONSE_LOST if executed else Delivery.LOST
    runs = [start_online(bench, n + 1, n + 1) for n in range(3)]

    def rotten(n: int, at: int) -> Delivery:
        return fate if (n, at) in lost else Delivery.WORKS

    for n, one in enumerate(runs):
        one.wire = partial(rotten, n)
    newest = 0
    for turn in [*order, *[n for _ in range(300) for n in range(3)]]:
        one = runs[turn]
        if one.ended or one.step():
            continue
        if one.result is DiskOutcome.ONLINE:
            newest = max(newest, turn + 1)  # an older owner's ONLINE result may arrive late
        # Only a node that came online has a VM that could write. Others may be registered briefly.
        owners = [n + 1 for n, other in enumerate(runs) if other.result is DiskOutcome.ONLINE]
        older = [node for node in owners if node < newest]
        assert not any(may_write(bench, node) for node in older), "an older owner can still write"
    assert all(one.ended for one in runs)
    assert runs[2].result in (DiskOutcome.ONLINE, DiskOutcome.NO_PATH)


def test_recovered_path_is_used_only_while_we_hold_the_disk() -> None:
    bench = Bench()
    online(bench, 1, 1, "A")
    assert not may_write(bench, 1, ("B",))
    assert ProcedureRun(bench, 1, join_path(PathName("B"), LUN, key(1, 1))).run() is True
    assert may_write(bench, 1, ("A", "B"))
    online(bench, 2, 2, "A")
    assert ProcedureRun(bench, 1, join_path(PathName("B"), LUN, key(1, 1))).run() is False
    assert registrations(bench) == {("b", "A", key(2, 2).encode())}
