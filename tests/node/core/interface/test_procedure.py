"""The procedure runner: delivery of results, retries, delays and cancellation."""

import pytest

from model.cluster.vocabulary import Instant, LunId, NodeId, PathName
from model.storage.scsi import GOOD, UNKNOWN, Read, Result, Sense, SenseKey, Status
from model.storage.scsi import TestUnitReady as UnitReady
from node.core.interface.effects import CancelTimer, Effect, SetTimer, SubmitScsi
from node.core.interface.outbox import Outbox
from node.core.interface.procedure import (
    ATTEMPTS,
    BUSY_PAUSE_US,
    Procedures,
    ScsiResults,
    Steps,
    Wait,
    send_on_any_path,
    send_scsi,
)

A, B = PathName("A"), PathName("B")
LUN = LunId(2)
ATTENTION = Result(Status.CHECK_CONDITION, Sense(SenseKey.UNIT_ATTENTION, 0x29, 0))
BUSY = Result(Status.BUSY)


class Runner:
    """A procedure runner that collects return values."""

    def __init__(self) -> None:
        self.out = Outbox(NodeId(1))
        self.procedures = Procedures(self.out)
        self.now = Instant(1000)
        self.results: list[object] = []

    def start(self, steps: Steps[ScsiResults], name: str = "one") -> list[SubmitScsi]:
        """Start a procedure and return the commands that it submits."""
        self.procedures.start(self.now, name, steps, lambda _, result: self.results.append(result))
        return self.submitted()

    def effects(self) -> list[Effect]:
        return self.out.take()

    def submitted(self) -> list[SubmitScsi]:
        return [effect for effect in self.effects() if isinstance(effect, SubmitScsi)]

    def complete(self, command: SubmitScsi, result: Result) -> None:
        self.procedures.scsi_completed(self.now, command.token, result)


def test_results_are_delivered_in_command_order() -> None:
    runner = Runner()
    first, second = runner.start(send_scsi(A, LUN, UnitReady(), Read(0, 1)))
    runner.complete(second, Result(Status.GOOD, payload=b"x"))
    assert runner.results == []
    runner.complete(first, GOOD)
    assert runner.results == [(GOOD, Result(Status.GOOD, payload=b"x"))]
    assert not runner.procedures.active("one")


def test_duplicate_and_unknown_completions_are_ignored() -> None:
    runner = Runner()
    first, second = runner.start(send_scsi(A, LUN, UnitReady(), Read(0, 1)))
    runner.complete(first, GOOD)
    runner.complete(first, GOOD)
    runner.procedures.scsi_completed(runner.now, 4711, GOOD)
    assert runner.results == []
    runner.complete(second, UNKNOWN)
    assert runner.results == [(GOOD, UNKNOWN)]


def test_unit_attention_is_retried_up_to_limit() -> None:
    runner = Runner()
    (command,) = runner.start(send_scsi(A, LUN, UnitReady()))
    for _ in range(ATTEMPTS - 1):
        runner.complete(command, ATTENTION)
        (command,) = runner.submitted()
    runner.complete(command, ATTENTION)
    assert runner.results == [(ATTENTION,)]


def test_busy_is_retried_after_delay() -> None:
    runner = Runner()
    (command,) = runner.start(send_scsi(A, LUN, UnitReady()))
    runner.complete(command, BUSY)
    assert runner.effects() == [SetTimer("step:one", Instant(runner.now + BUSY_PAUSE_US))]
    runner.procedures.timer(runner.now, "one")
    (command,) = runner.submitted()
    runner.complete(command, GOOD)
    assert runner.results == [(GOOD,)]


@pytest.mark.parametrize("result", [UNKNOWN, Result(Status.RESERVATION_CONFLICT)], ids=lambda r: r.status.name)
def test_unknown_and_conflict_are_not_retried(result: Result) -> None:
    """After UNKNOWN the command may have executed, so the caller must read the state instead."""
    runner = Runner()
    (command,) = runner.start(send_scsi(A, LUN, UnitReady()))
    runner.complete(command, result)
    assert runner.results == [(result,)]
    assert runner.submitted() == []


def test_send_on_any_path_tries_paths_in_order() -> None:
    for results, expected in (((UNKNOWN, GOOD), GOOD), ((UNKNOWN, UNKNOWN), UNKNOWN)):
        runner = Runner()
        (command,) = runner.start(send_on_any_path(lambda: (A, B), LUN, UnitReady()))
        assert command.path == A
        runner.complete(command, results[0])
        (command,) = runner.submitted()
        assert command.path == B
        runner.complete(command, results[1])
        assert runner.results == [(expected,)]
    nowhere = Runner()
    assert nowhere.start(send_on_any_path(lambda: (), LUN, UnitReady())) == []
    assert nowhere.results == [(UNKNOWN,)]


def test_result_for_cancelled_procedure_does_not_reach_its_successor() -> None:
    runner = Runner()
    (old,) = runner.start(send_scsi(A, LUN, UnitReady()))
    runner.procedures.cancel("one")
    assert runner.effects() == [CancelTimer("step:one")]
    (new,) = runner.start(send_scsi(B, LUN, UnitReady()))
    runner.complete(old, GOOD)
    assert runner.results == []
    runner.complete(new, UNKNOWN)
    assert runner.results == [(UNKNOWN,)]


def test_timer_does_not_resume_procedure_with_outstanding_command() -> None:
    runner = Runner()
    runner.start(send_scsi(A, LUN, UnitReady()))
    runner.procedures.timer(runner.now, "one")
    runner.procedures.timer(runner.now, "never started")
    assert runner.results == []
    assert runner.procedures.active("one")


def test_done_callback_can_reuse_procedure_name() -> None:
    runner = Runner()

    def pauses(us: int) -> Steps[int]:
        yield Wait(us)
        return us

    def again(now: Instant, us: int) -> None:
        runner.results.append(us)
        if us < 3:
            runner.procedures.start(now, "one", pauses(us + 1), again)

    runner.procedures.start(runner.now, "one", pauses(1), again)
    for _ in range(3):
        runner.procedures.timer(runner.now, "one")
    assert runner.results == [1, 2, 3]
    assert not runner.procedures.active("one")


def test_starting_duplicate_name_raises() -> None:
    runner = Runner()
    runner.start(send_scsi(A, LUN, UnitReady()))
    with pytest.raises(AssertionError):
        runner.start(send_scsi(A, LUN, UnitReady()))
