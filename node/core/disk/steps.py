"""Runs the disk layer's multi-step work: generators that yield a command, or a condition to wait for.

When the VM stops, its generators are dropped wherever they are, as in a crash. They must not use `finally`.
"""

from collections.abc import Callable, Generator, Sequence
from functools import partial
from typing import Any

from model.cluster.vocabulary import LunId
from model.storage.scsi import Command
from model.values import Value

from .channel import Channel, ChannelCommand


class DiskError(Exception):
    """A step failed. The message is the reason that the operator sees."""

    def __init__(self, reason: str, cause: str = "boot") -> None:
        """`cause` is that of VmStopped, for a failure that keeps the VM from starting."""
        super().__init__(reason)
        self.cause = cause


class LunCommand(Value):
    """A command whose payload the generator receives.

    If it is `optional`, its failure raises DiskError instead of stopping the VM. It may then still be executed, so an
    optional write must only touch blocks whose next user fences them first. It is not repeated after a missing
    response, unless it is `patient`.
    """

    lun: LunId
    command: Command
    optional: bool = False
    patient: bool = False


type DiskSteps[T] = Generator[LunCommand | Callable[[], bool], Any, T]


class StepRunner:
    """The generators of one VM instance."""

    def __init__(self, channel: Channel) -> None:
        self.channel = channel
        self.blocked: dict[DiskSteps[None], Callable[[], bool]] = {}
        """The generators that wait for a condition."""

    def start(self, steps: DiskSteps[None]) -> None:
        """Run a generator, which must handle DiskError itself."""
        self._resume(steps, None)

    def wake(self) -> None:
        """Resume the generators whose conditions now hold. Call this after each event."""
        while ready := next((steps for steps, holds in self.blocked.items() if holds()), None):
            del self.blocked[ready]
            self._resume(ready, None)

    def together(self, branches: Sequence[DiskSteps[None]]) -> DiskSteps[None]:
        """Run generators concurrently. Once all have ended, raise the first DiskError, if there was one."""
        outcomes: list[DiskError | None] = []
        for branch in branches:
            self.start(_with_outcome(branch, outcomes))
        yield lambda: len(outcomes) == len(branches)
        for error in outcomes:
            if error is not None:
                raise error

    def _resume(self, steps: DiskSteps[None], reply: object) -> None:
        if self.channel.closed:
            return
        try:
            step = steps.throw(reply) if isinstance(reply, DiskError) else steps.send(reply)
        except StopIteration:
            return
        if not isinstance(step, LunCommand):
            self.blocked[steps] = step
            return
        pending = ChannelCommand(step.lun, step.command, partial(self._resume, steps))
        if step.optional:
            pending.patient = step.patient
            pending.failed = partial(self._failed, steps, step.lun)
        self.channel.send(pending)

    def _failed(self, steps: DiskSteps[None], lun: LunId, why: str) -> None:
        self._resume(steps, DiskError(f"a command to LUN {lun} failed with an I/O error (0x8007045D): {why}", "disk"))


def _with_outcome(steps: DiskSteps[None], outcomes: list[DiskError | None]) -> DiskSteps[None]:
    try:
        yield from steps
    except DiskError as error:
        outcomes.append(error)
    else:
        outcomes.append(None)


def reply_to(request: Callable[[Callable[[bytes], None]], None]) -> DiskSteps[bytes]:
    """Make a request that takes a callback, and return what the callback receives."""
    replies: list[bytes] = []
    request(replies.append)
    yield lambda: bool(replies)
    return replies[0]
