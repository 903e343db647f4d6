"""Plays every fault of the catalogue on every topology: how long the service is away, and what of its data is lost.

Each cell is played with the real cores in the simulator, and nothing is estimated. What a client was told and what it
reads decides. Data counts as lost when it was acknowledged and is gone once an operator has mended the lab.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from enum import Enum
from typing import Final

from model.cluster.definition import ClusterDefinition
from model.cluster.policy import RestartAction
from model.cluster.vocabulary import US_PER_S, NodeId
from model.scenario.faults import OWNER_OF, Fault, FaultWord
from model.storage.damage import Damage
from sim.faults.injector import FaultInjector
from sim.faults.labs import Plan
from sim.judge.lab import Lab
from sim.nested.labs import NestedPlan
from sim.nested.world import NestedLab

ASK_EVERY_US: Final = US_PER_S // 4
"""How often the client writes."""
LOOK_EVERY_US: Final = US_PER_S // 10
SETTLE_S: Final = 120
CHECKPOINT_S: Final = 30
"""For how long the client writes between the last checkpoint and the fault."""
WATCH_S: Final = 180
"""A service that is not back by then waits for somebody to mend it."""


class Topology(Enum):
    """What the service runs on, as the table says it."""

    NONE = "one VM on one host"
    HOSTS = "host cluster"
    GUESTS = "guest cluster on two hosts"
    ONE_HOST = "guest cluster on one host"
    BOTH = "guest cluster on a host cluster"

    @property
    def hosts(self) -> int:
        """How many hosts it has."""
        return 1 if self in (Topology.NONE, Topology.ONE_HOST) else 2

    @property
    def vms(self) -> int:
        """How many VMs the service can run in."""
        return 2 if self.nested else 1

    @property
    def nested(self) -> bool:
        """Whether the service belongs to a cluster of guests."""
        return self not in (Topology.NONE, Topology.HOSTS)

    @property
    def fails_over(self) -> bool:
        """Whether a host cluster looks after its VMs."""
        return self in (Topology.HOSTS, Topology.BOTH)


class Trouble(Enum):
    """What goes wrong, as the table says it."""

    HOST_KILLED = "host killed"
    HOST_FROZEN = "host frozen"
    PATH_LOST = "host loses the array"
    ARRAY_KILLED = "array killed"
    VM_CRASHED = "VM crashed"
    GUEST_HANGS = "guest hangs"
    APP_CRASHED = "application crashed"
    OS_CORRUPTED = "operating system corrupted"
    APP_CORRUPTED = "application corrupted"
    VIRUS = "virus"
    DISK_FULL = "disk full"


_IN_THE_VM: Final = {
    Trouble.VM_CRASHED: FaultWord.CRASH_VM,
    Trouble.GUEST_HANGS: FaultWord.HANG_VM,
    Trouble.OS_CORRUPTED: FaultWord.CORRUPT_OS,
    Trouble.APP_CORRUPTED: FaultWord.CORRUPT_APP,
    Trouble.VIRUS: FaultWord.INFECT,
    Trouble.DISK_FULL: FaultWord.FILL_DISK,
}
ON_DISK: Final = frozenset({Trouble.OS_CORRUPTED, Trouble.APP_CORRUPTED, Trouble.VIRUS, Trouble.DISK_FULL})
"""What only a restored disk mends."""


@dataclass(frozen=True, slots=True)
class Cell:
    """What came of one fault. `away_s`: None when the service was not back before somebody mended it.

    `lost`: how many records that a client was told are safe were gone in the end.
    """

    away_s: float | None
    lost: int


class Service:
    """A service on one topology, and a client that writes to it all the time."""

    def __init__(self, topology: Topology, seed: int) -> None:
        self.topology = topology
        self.nested: NestedLab | None = None
        if topology.nested:
            plan = NestedPlan(Plan(nodes=topology.hosts, vms=2), Plan(nodes=2, vms=1), pinned=not topology.fails_over)
            self.nested = NestedLab(
                self._looked_after(plan.host_definition()), plan.guest_definition(), seed, ASK_EVERY_US
            )
            self.hosts: Lab = self.nested.hosts
            self.served: Lab = self.nested.guests
        else:
            definition = self._looked_after(Plan(nodes=topology.hosts, vms=1).definition())
            self.hosts = self.served = Lab(definition, seed, append_every_us=ASK_EVERY_US)
            self.hosts.lun_blocks *= 2
        self.name = self.served.definition.groups[0].name
        self.on_hosts, self.on_served = FaultInjector(self.hosts), FaultInjector(self.served)
        self._seen, self._last_us = 0, 0
        self.fewest = 0
        """Records on its disk when there were fewest since this was set."""

    def _looked_after(self, definition: ClusterDefinition) -> ClusterDefinition:
        """The hosts; without a host cluster nobody watches their VMs, or starts them again."""
        if self.topology.fails_over:
            return definition
        groups = tuple(
            replace(
                group,
                policy=replace(
                    group.policy,
                    restart_action=RestartAction.DONT_RESTART,
                    restart_threshold=0,
                    check_heartbeat=False,
                    monitored_services=(),
                ),
            )
            for group in definition.groups
        )
        return replace(definition, groups=groups)

    def start(self) -> None:
        """Switch everything on, and wait until all is well."""
        if self.nested is not None:
            self.nested.start()
        else:
            self.hosts.start()
        for _ in range(SETTLE_S):
            self.wait(1)
            if not self.problems():
                break
        assert not self.problems(), f"{self.topology.value} does not become healthy: {self.problems()}"

    def problems(self) -> list[str]:
        """Why not all is well."""
        return self.nested.problems() if self.nested is not None else self.hosts.judge.problems()

    def vm(self) -> str:
        """The VM that serves now."""
        return self.on_served.machine(OWNER_OF + self.name).name if self.nested is not None else self.name

    def _wrong(self) -> bool:
        """Whether the VM that serves answers wrongly."""
        if self.nested is None:
            return False  # a VM with a virus refuses its clients, so that nothing is counted
        body = self.nested.guests.nodes[self.vm()].body if self.on_served.leader() is not None else None
        return body is not None and bool(body.injected.damage & Damage.VIRUS)

    def wait(self, seconds: float) -> float:
        """Let time pass; returns the longest time in which the client was not served, the present one included."""
        longest = 0
        for _ in range(int(seconds * US_PER_S / LOOK_EVERY_US)):
            self.served.run_until(self.hosts.now + LOOK_EVERY_US)
            count = self.served.clients.acknowledged_count
            if count > self._seen and not self._wrong():
                longest = max(longest, self.hosts.now - self._last_us)
                self._last_us = self.hosts.now
            self._seen = count
            self.fewest = min(self.fewest, self.records())
        return max(longest, self.hosts.now - self._last_us) / US_PER_S

    @property
    def silent_s(self) -> float:
        """For how long the client has not been served."""
        return (self.hosts.now - self._last_us) / US_PER_S

    def records(self) -> int:
        """How many records the service has on its disk."""
        return self.served.judge.records(self.name)

    # faults

    def inject(self, trouble: Trouble) -> None:
        """Let it happen to whatever serves now."""
        vm = self.vm()
        host = self.on_hosts.machine(OWNER_OF + vm)
        match trouble:
            case Trouble.HOST_KILLED:
                self.on_hosts.inject(Fault(FaultWord.KILL, host.name))
            case Trouble.HOST_FROZEN:
                self.on_hosts.inject(Fault(FaultWord.FREEZE, host.name))
            case Trouble.PATH_LOST:
                self.on_hosts.inject(Fault(FaultWord.CUT_ARRAY, host.name))
                self._each_guest_on(host.node, lambda name: Fault(FaultWord.CUT_ARRAY, name))
            case Trouble.ARRAY_KILLED:
                self._array(FaultWord.SAN_KILL)
            case Trouble.APP_CRASHED:
                self.on_served.inject(Fault(FaultWord.CRASH_APP, self.name))
            case _:
                self.on_hosts.inject(Fault(_IN_THE_VM[trouble], vm))

    def _each_guest_on(self, host: NodeId, fault: Callable[[str], Fault]) -> None:
        for node in self.nested.guests.nodes.values() if self.nested is not None else ():
            if node.body is not None and node.body.machine.node == host:
                self.on_served.inject(fault(node.name))

    def _array(self, word: FaultWord) -> None:
        self.on_hosts.inject(Fault(word))
        if self.nested is not None:
            self.on_served.inject(Fault(word))

    def mend(self, trouble: Trouble, vm: str) -> None:
        """An operator mends it; what is broken on the disk of a single VM, by restoring its last checkpoint."""
        if trouble in ON_DISK and self.nested is None:
            self.on_hosts.inject(Fault(FaultWord.RESTORE_VM, vm))
        elif trouble not in ON_DISK:
            self.on_hosts.inject(Fault(FaultWord.MEND))
            if self.nested is not None:
                self.on_served.inject(Fault(FaultWord.MEND))
            self.wait(SETTLE_S)
            self.on_hosts.inject(Fault(FaultWord.ONLINE, vm))


def play(topology: Topology, trouble: Trouble, seed: int = 1) -> Cell:
    """One cell of the table. Raises Broken when an invariant does not hold at either level."""
    service = Service(topology, seed)
    service.start()
    if service.nested is None:
        service.on_hosts.inject(Fault(FaultWord.CHECKPOINT_VM, service.name))
        service.wait(CHECKPOINT_S)
    service.wait(CHECKPOINT_S)
    vm, had = service.vm(), service.records()
    service.inject(trouble)
    away = service.wait(WATCH_S)
    back = service.silent_s < 2 * ASK_EVERY_US / US_PER_S + 1
    service.fewest = had
    service.mend(trouble, vm)
    service.wait(SETTLE_S)
    return Cell(round(away, 1) if back else None, had - service.fewest)
