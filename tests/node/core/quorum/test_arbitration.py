"""Disk witness arbitration against the real array core, including lost responses and crashes."""

from collections.abc import Sequence

import pytest

from model.cluster.vocabulary import BLOCK_BYTES, Incarnation, Instant, NodeId
from model.storage.scsi import Status
from model.values import replace
from node.core.database.bootstrap import founded
from node.core.interface.procedure import Steps
from node.core.node import NodeCore
from node.core.quorum.disk_arbitration import Content, defend, hold, read, write
from node.core.quorum.disk_witness import DiskWitness
from node.core.quorum.witness import ArbitrationResult
from sim.faults.labs import Plan
from tests.node.core.scsi_steps import (
    Delivery,
    ProcedureRun,
    holder,
    key,
    may_write,
    once,
    outbox,
    paths_up,
    registrations,
)
from tests.san.core.array_driver import LUN, Bench

CHALLENGE_US = 7_000_000
ENOUGH = 40


def taker(
    bench: Bench, node: int, fencing_token: int, *paths: str, needed: Sequence[bool] = (True,)
) -> ProcedureRun[ArbitrationResult]:
    """Start acquiring the witness. `needed` gives successive results of that callback; the last one repeats."""
    up = paths_up(*(paths or ("A",)))
    results = list(needed)

    def still() -> bool:
        return results.pop(0) if len(results) > 1 else results[0]

    def outcome() -> Steps[ArbitrationResult]:
        held, registered = yield from hold(outbox(node), up, LUN, key(fencing_token, node), CHALLENGE_US, still)
        assert held is not ArbitrationResult.YES or registered
        return held

    return ProcedureRun(bench, node, outcome())


def defender(bench: Bench, node: int, fencing_token: int) -> ProcedureRun[tuple[ArbitrationResult, Instant]]:
    """Start one defence of the witness."""
    return ProcedureRun(bench, node, defend(outbox(node), paths_up("A"), paths_up("A"), LUN, key(fencing_token, node)))


def held(bench: Bench, node: int, fencing_token: int) -> None:
    """Make the node the owner of the witness."""
    assert taker(bench, node, fencing_token).run() is ArbitrationResult.YES


def until_challenge(challenger: ProcedureRun[ArbitrationResult]) -> None:
    """Run the challenger until it waits for the owner's defence."""
    while not challenger.waited:
        assert challenger.step()


@pytest.mark.conforms("disk-arbitration")
def test_unused_witness_is_acquired_without_waiting() -> None:
    bench = Bench()
    first = taker(bench, 1, 1)
    assert first.run() is ArbitrationResult.YES
    assert first.waited == []
    assert holder(bench) == {key(1, 1).encode()}


@pytest.mark.conforms("disk-arbitration")
def test_live_owner_defends_against_challenger() -> None:
    bench = Bench()
    held(bench, 1, 1)
    challenger = taker(bench, 2, 2)
    until_challenge(challenger)
    assert challenger.waited == [CHALLENGE_US]
    assert defender(bench, 1, 1).run()[0] is ArbitrationResult.YES
    assert challenger.run() is ArbitrationResult.NO
    assert holder(bench) == {key(1, 1).encode()}
    assert not may_write(bench, 2)


@pytest.mark.conforms("disk-arbitration")
def test_owner_that_does_not_defend_is_preempted_after_delay() -> None:
    bench = Bench()
    held(bench, 1, 1)
    challenger = taker(bench, 2, 2)
    assert challenger.run() is ArbitrationResult.YES
    assert challenger.waited == [CHALLENGE_US]
    assert registrations(bench) == {("b", "A", key(2, 2).encode())}
    assert not may_write(bench, 1)
    assert defender(bench, 1, 1).run()[0] is ArbitrationResult.NO


@pytest.mark.parametrize("needed", [[False], [True, False]], ids=["before the challenge", "during the wait"])
def test_challenge_is_abandoned_when_witness_is_no_longer_needed(needed: list[bool]) -> None:
    """The owner keeps the witness even though it did not defend it."""
    bench = Bench()
    held(bench, 1, 1)
    challenger = taker(bench, 2, 2, needed=needed)
    assert challenger.run() is ArbitrationResult.NEEDLESS
    assert len(challenger.waited) == len(needed) - 1
    assert holder(bench) == {key(1, 1).encode()}
    assert defender(bench, 1, 1).run()[0] is ArbitrationResult.YES
    assert registrations(bench) == {("a", "A", key(1, 1).encode())}


@pytest.mark.conforms("disk-arbitration")
def test_only_one_of_two_challengers_wins() -> None:
    """PREEMPT names the challenged key, which no longer exists when the second challenger sends it."""
    bench = Bench()
    held(bench, 1, 1)
    first, second = taker(bench, 2, 2), taker(bench, 3, 2)
    until_challenge(first)
    until_challenge(second)
    assert first.run() is ArbitrationResult.YES
    assert second.run() is ArbitrationResult.NO
    assert registrations(bench) == {("b", "A", key(2, 2).encode())}


def test_own_old_key_is_preempted_without_challenge() -> None:
    """The old key is registered on a path that has failed."""
    bench = Bench()
    assert taker(bench, 1, 1, "A").run() is ArbitrationResult.YES
    again = taker(bench, 1, 2, "B")
    assert again.run() is ArbitrationResult.YES
    assert again.waited == []
    assert registrations(bench) == {("a", "B", key(2, 1).encode())}


@pytest.mark.parametrize("owned", [False, True])
@pytest.mark.parametrize("fate", [Delivery.LOST, Delivery.RESPONSE_LOST])
def test_lost_response_at_any_step_never_gives_false_ownership(owned: bool, fate: Delivery) -> None:
    for lost in range(ENOUGH):
        bench = Bench()
        if owned:
            held(bench, 1, 1)
        challenger = taker(bench, 2, 2)
        challenger.wire = once(lost, fate)
        outcome = challenger.run()
        if outcome is ArbitrationResult.YES:
            assert holder(bench) == {key(2, 2).encode()}, lost
        if owned:
            assert CHALLENGE_US in challenger.waited or holder(bench) == {key(1, 1).encode()}, lost
        if challenger.batches <= lost:
            assert outcome is ArbitrationResult.YES
            return
    pytest.fail("arbitration has more steps than this test covers")


def test_defence_cleans_up_after_challenger_crash_at_any_step() -> None:
    for crash in range(ENOUGH):
        bench = Bench()
        held(bench, 1, 1)
        crashed = taker(bench, 2, 2)
        steps = 0
        while steps < crash and not crashed.waited and crashed.step():
            steps += 1
        assert defender(bench, 1, 1).run()[0] is ArbitrationResult.YES
        assert registrations(bench) == {("a", "A", key(1, 1).encode())}
        if crashed.waited:
            return
    pytest.fail("arbitration has more steps than this test covers")


def test_defence_without_response_neither_loses_nor_renews_witness() -> None:
    bench = Bench()
    held(bench, 1, 1)
    deaf = defender(bench, 1, 1)
    deaf.wire = lambda _: Delivery.LOST
    assert deaf.run()[0] is ArbitrationResult.NO_PATH


def test_defence_fails_if_challenger_cannot_be_removed() -> None:
    """A challenger that stays registered can preempt after its wait, so the lease must not be renewed."""
    bench = Bench()
    held(bench, 1, 1)
    until_challenge(taker(bench, 2, 2))
    weak = defender(bench, 1, 1)
    weak.wire = lambda at: Delivery.WORKS if at == 0 else Delivery.LOST
    assert weak.run()[0] is ArbitrationResult.NO_PATH


def test_blank_lun_reads_as_unused_witness() -> None:
    bench = Bench()
    held(bench, 1, 1)
    reader: ProcedureRun[Content | None] = ProcedureRun(bench, 1, read(paths_up("A"), LUN))
    content = reader.run()
    assert content is not None
    assert content.snapshot is None
    assert (content.header.epoch, content.header.term) == (0, 0)


def test_corrupt_header_is_rejected() -> None:
    bench = Bench()
    held(bench, 1, 1)
    bench.media[LUN][0:4] = b"junk"
    reader: ProcedureRun[Content | None] = ProcedureRun(bench, 1, read(paths_up("A"), LUN))
    while reader.step():
        pass
    assert reader.result is None


def test_write_without_response_is_not_retried() -> None:
    """The write could still arrive later, so the caller must reacquire the witness with a new key."""
    bench = Bench()
    held(bench, 1, 1)
    writer: ProcedureRun[Status] = ProcedureRun(bench, 1, write(paths_up("A", "B"), LUN, 0, bytes(BLOCK_BYTES)))
    writer.wire = lambda _: Delivery.LOST
    assert writer.run() is Status.UNKNOWN
    assert len(writer.commands) == 1


def test_former_owner_gets_reservation_conflict_on_write() -> None:
    bench = Bench()
    held(bench, 1, 1)
    assert taker(bench, 2, 2).run() is ArbitrationResult.YES
    writer: ProcedureRun[Status] = ProcedureRun(bench, 1, write(paths_up("A"), LUN, 0, bytes(BLOCK_BYTES)))
    assert writer.run() is Status.RESERVATION_CONFLICT


def test_every_acquisition_uses_unique_key_across_incarnations() -> None:
    """The array must reject delayed writes from an earlier acquisition (decision 0006)."""
    definition = Plan(nodes=2, vms=1).definition()
    saved = founded(definition, NodeId(1))
    keys = []
    for incarnation in (1, 2, 3):
        witness = NodeCore(definition, NodeId(1), replace(saved, incarnation=Incarnation(incarnation))).witness
        assert isinstance(witness, DiskWitness)
        for _ in range(3):
            witness._begin(Instant(0))
            witness._procedures.cancel("witness-hold")
            keys.append(witness._key)
    assert len(set(keys)) == 9
