"""An operator who changes the disks of a simulated cluster."""

from collections.abc import Callable

from model import operations as op
from model.cluster.vocabulary import US_PER_S
from model.history.facts import FactKind
from model.scenario.actions import Submit
from model.scenario.faults import Fault
from model.scenario.scenario import OK
from model.storage.journal import decode
from model.values import replace
from node.core.interface.effects import Reply
from sim.checkers.disk_state import DiskState
from sim.checkers.lab import CheckedWorld
from sim.checkers.space import SpaceChecker
from sim.faults.injector import FaultInjector
from sim.faults.labs import Plan
from tests.sim.lab import owners, wait


class Operator:
    """A running lab of three nodes in which D1 runs on HyperV-1 and receives 20 writes a second."""

    def __init__(self, volumes: int = 0, volume_kib: int = 0, *, real: bool = False, aptpl: bool = True) -> None:
        plan = Plan(3, 1, False, 2, profile="ws2012r2", volumes=volumes, on_volumes=volumes, volume_kib=volume_kib)
        plan = replace(plan, real_vms=int(real), aptpl=aptpl)
        self.world = CheckedWorld(plan.definition(), 3, append_every_us=50_000)
        self.faults = FaultInjector(self.world)
        self.world.start()
        SpaceChecker(self.world)
        wait(self.world, 15)
        if real:  # it stays off until the lab has written its image
            self.perform(op.Online("D1"))
        assert owners(self.world) == {"D1": 1}

    def send(self, request: op.Operation, seconds: float = 3, *, node: str = "HyperV-2") -> Reply:
        """Send a request to a node and return the reply that has arrived after `seconds`."""
        machine = self.faults.machine(node)
        ticket = self.faults.requests.send(machine, request)
        wait(self.world, seconds)
        return machine.replies[ticket]

    def do(self, fault: Fault, seconds: float = 0) -> None:
        self.faults.inject(fault)
        wait(self.world, seconds)

    def submit(self, operation: op.Operation, seconds: float = 0, *, retry: bool = False) -> None:
        self.faults.inject(Submit(operation, retry=retry))
        wait(self.world, seconds)

    def perform(self, *operations: op.Operation) -> None:
        """Send each operation, and wait up to a minute for its reply, which must be a success."""
        for operation in operations:
            self.submit(operation)
            reply = None
            for _ in range(60):
                wait(self.world, 1)
                if (reply := self.faults.last_reply()) is not None:
                    break
            assert reply is not None, operation
            assert reply.code == OK, reply

    def disk(self) -> DiskState:
        """Return the checker's model of the first disk of D1."""
        return self.world.checker.sectors.disks[self.world.definition.groups[0].disk.id]

    def checkpoints(self) -> dict[str, int]:
        """Return the number of records in each checkpoint of D1."""
        leader = self.faults.leader()
        assert leader is not None
        tree = leader.core.replica.database.virtual.checkpoints("D1")
        return {checkpoint.name: self.disk().views[checkpoint.id].records for checkpoint in tree.checkpoints}

    def count(self, kind: FactKind) -> int:
        return self.world.checker.counts.get(kind.name, 0)

    def run_until(self, holds: Callable[[], bool]) -> None:
        """Run until just after a condition becomes true, which must take less than ten seconds."""
        deadline = self.world.now + 10 * US_PER_S
        while not holds():
            assert self.world.now < deadline
            self.world.run_for(50)

    def restores(self) -> list[int]:
        """Return the number of records that precede each start from a checkpoint in the journal."""
        records = (decode(block) for _, block in sorted(self.disk().current.sectors.items()))
        return [record.sequence - 1 for record in records if record is not None and record.after_restore]
