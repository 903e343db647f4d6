"""Runs reservation procedures step by step against the real array core, with injected losses and crashes."""

from collections.abc import Callable, Generator, Sequence
from dataclasses import dataclass, field
from enum import Enum

from model.cluster.vocabulary import BLOCK_BYTES, FencingToken, LunId, NodeId, PathName, ReservationKey
from model.storage.scsi import UNKNOWN, Command, FullStatus, PersistentReserveIn, ReserveIn, Result, Status, Write
from node.core.interface.outbox import Outbox
from node.core.interface.procedure import Paths, ScsiBatch, Steps, Wait
from tests.san.core.array_driver import LUN, Bench, nexus

PATH_A, PATH_B = PathName("A"), PathName("B")


class Delivery(Enum):
    """What happens to one batch of commands."""

    WORKS = "executed and acknowledged"
    LOST = "never reaches the array"
    RESPONSE_LOST = "executed, but the response is lost"


class Unfinished(Exception):
    """The procedure did not end within its step limit."""


def initiator(node: int) -> str:
    """Return the name of a node's initiator: a for node 1, b for node 2, and so on."""
    return chr(ord("a") + node - 1)


def key(fencing_token: int, node: int) -> ReservationKey:
    return ReservationKey(FencingToken(fencing_token), NodeId(node))


@dataclass
class ProcedureRun[T]:
    """A procedure running on one node. `wire` decides the fate of each batch by its number."""

    bench: Bench
    node: int
    steps: Steps[T]
    wire: Callable[[int], Delivery] = lambda _: Delivery.WORKS
    batches: int = 0
    waited: list[int] = field(default_factory=list)
    commands: list[Command] = field(default_factory=list)
    result: T | None = None
    ended: bool = False
    _results: tuple[Result, ...] | None = None

    def step(self) -> bool:
        """Execute one batch or delay. Return False once the procedure has ended."""
        assert not self.ended
        steps: Generator[ScsiBatch | Wait, tuple[Result, ...], T] = self.steps
        try:
            request = next(steps) if self._results is None else steps.send(self._results)
        except StopIteration as stop:
            self.result = stop.value
            self.ended = True
            return False
        if isinstance(request, Wait):
            self.waited.append(request.us)
            self._results = ()
        else:
            self._results = self._perform(request)
        return True

    def _perform(self, batch: ScsiBatch) -> tuple[Result, ...]:
        fate = self.wire(self.batches)
        self.batches += 1
        self.commands += batch.commands
        if fate is Delivery.LOST:
            return tuple(UNKNOWN for _ in batch.commands)
        source = nexus(initiator(self.node), batch.path)
        results = tuple(self.bench.execute(source, command, batch.lun) for command in batch.commands)
        return results if fate is Delivery.WORKS else tuple(UNKNOWN for _ in batch.commands)

    def run(self, limit: int = 500) -> T:
        """Run to the end and return the result. Raises Unfinished after `limit` steps."""
        for _ in range(limit):
            if not self.step():
                assert self.result is not None
                return self.result
        raise Unfinished(f"still running after {limit} steps")


def once(lost: int, fate: Delivery, width: int = 1) -> Callable[[int], Delivery]:
    """Return a link that fails for `width` batches, starting at number `lost`."""
    return lambda at: fate if lost <= at < lost + width else Delivery.WORKS


def outbox(node: int) -> Outbox:
    return Outbox(NodeId(node))


def paths_up(*paths: str) -> Paths:
    """Return a `Paths` callback for which these paths are up."""
    return lambda: tuple(PathName(path) for path in paths)


def registrations(bench: Bench, lun: LunId = LUN) -> set[tuple[str, str, int]]:
    """Return the LUN's registrations as (initiator, port, key)."""
    payload = bench.execute(nexus("d"), PersistentReserveIn(ReserveIn.READ_FULL_STATUS), lun).payload
    assert isinstance(payload, FullStatus)
    return {(row.nexus.initiator, row.nexus.port, row.key) for row in payload.registrations}


def holder(bench: Bench, lun: LunId = LUN) -> set[int]:
    """Return the keys that hold the reservation."""
    payload = bench.execute(nexus("d"), PersistentReserveIn(ReserveIn.READ_FULL_STATUS), lun).payload
    assert isinstance(payload, FullStatus)
    return {row.key for row in payload.registrations if row.holder}


def may_write(bench: Bench, node: int, ports: Sequence[str] = ("A",)) -> bool:
    """Return True if the array accepts a write from the node on any of these ports."""
    data = bytes(BLOCK_BYTES)
    results = [bench.execute(nexus(initiator(node), port), Write(0, data)) for port in ports]
    return any(result.status is Status.GOOD for result in results)
