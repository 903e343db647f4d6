"""Multi-step I/O procedures, written as generators that yield requests or delays and receive the results.

`Procedures` turns the yielded values into effects and resumes the generator when they complete. A node can crash after
any step, so a procedure must recover its progress by reading from the device, never from memory.
"""

from collections.abc import Callable, Generator
from typing import Any, TypeAlias

from model.cluster.definition import WitnessResource
from model.cluster.vocabulary import US_PER_MS, Instant, LunId, PathName
from model.storage.scsi import Command, Result, SenseKey, Status
from model.storage.witness_file import ShareReply, ShareRequest
from model.values import Value

from .effects import CallWitness, SubmitScsi
from .outbox import Outbox

PREFIX = "step:"
ATTEMPTS = 6  # each unit attention is reported once, so more retries than this indicate a fault
BUSY_PAUSE_US = 20 * US_PER_MS


class ScsiBatch(Value):
    """SCSI commands to send in order on one path. The procedure receives all results together, in the same order."""

    path: PathName
    lun: LunId
    commands: tuple[Command, ...]
    login: int = 0  # see SubmitScsi


class ShareCall(Value):
    """A request to the file share or blob container that stores the witness file."""

    request: ShareRequest


class Wait(Value):
    """A delay in microseconds."""

    us: int


ScsiResults: TypeAlias = tuple[Result, ...]
type Steps[T] = Generator[ScsiBatch | Wait, ScsiResults, T]
type ShareSteps[T] = Generator[ShareCall | Wait, ShareReply, T]
Paths: TypeAlias = Callable[[], tuple[PathName, ...]]


def should_retry(result: Result) -> bool:
    """Return True if the command was not executed and can be retried (unit attention, busy or aborted)."""
    if result.status is Status.BUSY:
        return True
    return (
        result.status is Status.CHECK_CONDITION
        and result.sense is not None
        and result.sense.key in (SenseKey.UNIT_ATTENTION, SenseKey.ABORTED_COMMAND)
    )


def send_scsi(path: PathName, lun: LunId, *commands: Command, login: int = 0) -> Steps[ScsiResults]:
    """Send commands on one path and return their results.

    The whole batch is retried after a transient error, so it must be safe to repeat.
    """
    results: ScsiResults = ()
    for _ in range(ATTEMPTS):
        results = yield ScsiBatch(path, lun, commands, login)
        if not any(should_retry(result) for result in results):
            break
        if any(result.status is Status.BUSY for result in results):
            yield Wait(BUSY_PAUSE_US)
    return results


def send_on_any_path(paths: Paths, lun: LunId, *commands: Command) -> Steps[ScsiResults]:
    """Call `send_scsi` on each path until one responds. If none does, the results have status UNKNOWN."""
    results: ScsiResults = tuple(Result(Status.UNKNOWN) for _ in commands)
    for path in paths():
        results = yield from send_scsi(path, lun, *commands)
        if all(result.status is not Status.UNKNOWN for result in results):
            break
    return results


class _Running:
    def __init__(
        self,
        name: str,
        steps: Steps[Any] | ShareSteps[Any],
        done: Callable[[Instant, Any], None],
        witness: WitnessResource | None,
    ) -> None:
        self.name = name
        self.witness = witness
        self.steps: Generator[ScsiBatch | ShareCall | Wait, Any, Any] = steps
        self.done = done
        self.begun = False
        self.results: list[Result | None] = []
        self.missing = 0


class Procedures:
    """The running procedures of one core, by name."""

    def __init__(self, out: Outbox) -> None:
        self._out = out
        self._running: dict[str, _Running] = {}
        self._tokens: dict[int, tuple[_Running, int]] = {}
        self._share_calls: dict[int, _Running] = {}
        self._next_token = 0
        self.witness: WitnessResource | None = None
        """The witness in use. A procedure sends every `ShareCall` to the witness with which it started."""

    def active(self, name: str) -> bool:
        return name in self._running

    def start[T](
        self,
        now: Instant,
        name: str,
        steps: Steps[T] | ShareSteps[T],
        done: Callable[[Instant, T], None],
        witness: WitnessResource | None = None,
    ) -> None:
        """Start a procedure, and call `done` with its return value when it ends. `name` must not be in use.

        `witness` receives the procedure's share calls instead of the witness in use.
        """
        assert name not in self._running, f"procedure {name} is already running"
        running = _Running(name, steps, done, witness or self.witness)
        self._running[name] = running
        self._resume(now, running, ())

    def cancel(self, name: str) -> None:
        """Cancel a procedure and ignore its outstanding results."""
        running = self._running.pop(name, None)
        if running is not None:
            running.steps.close()
            self._out.cancel(PREFIX + name)

    def scsi_completed(self, now: Instant, token: int, result: Result) -> None:
        """Deliver a SCSI result. Results for cancelled procedures are ignored."""
        found = self._tokens.pop(token, None)
        if found is None:
            return
        running, position = found
        if self._running.get(running.name) is not running:
            return
        running.results[position] = result
        running.missing -= 1
        if running.missing == 0:
            self._resume(now, running, tuple(result for result in running.results if result is not None))

    def share_replied(self, now: Instant, token: int, answer: ShareReply) -> None:
        """Deliver a reply from the witness share. Replies for cancelled procedures are ignored."""
        running = self._share_calls.pop(token, None)
        if running is not None and self._running.get(running.name) is running:
            running.missing = 0
            self._resume(now, running, answer)

    def timer(self, now: Instant, name: str) -> None:
        """Resume a procedure after its Wait."""
        running = self._running.get(name)
        if running is not None and running.missing == 0:
            self._resume(now, running, ())

    def wake(self, now: Instant, name: str) -> None:
        """End a procedure's Wait early."""
        self._out.cancel(PREFIX + name)
        self.timer(now, name)

    def submit(self, path: PathName, lun: LunId, command: Command) -> None:
        """Send a command and ignore its result."""
        self._next_token += 1
        self._out.add(SubmitScsi(self._next_token, path, lun, command))

    def _resume(self, now: Instant, running: _Running, results: ScsiResults | ShareReply) -> None:
        try:
            step = running.steps.send(results) if running.begun else next(running.steps)
        except StopIteration as stop:
            del self._running[running.name]
            running.done(now, stop.value)
            return
        running.begun = True
        match step:
            case Wait(us):
                self._out.timer(PREFIX + running.name, now + us)
            case ShareCall(request):
                running.missing = 1
                self._next_token += 1
                self._share_calls[self._next_token] = running
                assert running.witness is not None, "a share call needs a witness"
                self._out.add(CallWitness(self._next_token, request, running.witness))
            case ScsiBatch(path, lun, commands, login):
                running.results = [None] * len(commands)
                running.missing = len(commands)
                for position, command in enumerate(commands):
                    self._next_token += 1
                    self._tokens[self._next_token] = (running, position)
                    self._out.add(SubmitScsi(self._next_token, path, lun, command, login))
