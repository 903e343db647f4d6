"""Simulate failures in the largest supported cluster: 64 hosts and 8,000 VMs.

Scenarios: `kill` (one host dies), `storm` (half of the hosts die, including the leader) and `flap` (a rack repeatedly
loses its networks). The run fails if an invariant is violated, a VM stays down, or an undisturbed host loses quorum.
"""

import time
from collections.abc import Callable

import click

from model.cluster.definition import ClusterDefinition, NodeDefinition, Role, VirtualDisk, make_volumes, on_volume
from model.cluster.properties import defaults, with_values
from model.cluster.vocabulary import US_PER_MS, US_PER_S, LunId, NodeId
from model.history.facts import FactKind
from model.links.table import LinkKind
from sim.checkers.lab import CheckedWorld, PartitionChecker
from sim.checkers.liveness import JoinChecker, MajorityChecker, WitnessReleaseChecker
from sim.faults.run_seed import infrequent_gc
from sim.world.machine import Machine

from .harness import BenchRun, entry, option, progress

VMS_OF_A_VOLUME = 125
RACKS = 8
SCENARIOS = ("kill", "storm", "flap")
RECOVERY_TIMEOUT_S = 600
CUTS_S = (3, 8, 15, 30)
"""Seconds per minute that the rack is cut off, in rotation: from below the detection time to above a lease."""


def definition_of(nodes: int, vms: int) -> ClusterDefinition:
    """Return a Windows Server 2012 R2 cluster (no compute resiliency) with a disk witness.

    A snapshot contains all VMs, so the snapshot interval grows with their number.
    """
    properties = with_values(defaults("ws2012r2"), {"snapshot_entries": max(2000, 4 * vms)})
    volumes = make_volumes(-(-vms // VMS_OF_A_VOLUME), LunId(2))
    hosts = tuple(NodeDefinition(NodeId(n), f"HyperV-{n}") for n in range(1, nodes + 1))
    groups = tuple(on_volume(Role(f"D{at + 1}", VirtualDisk(LunId(0))), at, volumes) for at in range(vms))
    return ClusterDefinition("LARGE", "large", hosts, groups, LunId(1), properties=properties, volumes=volumes)


class LargeLab:
    """Each scenario method returns the hosts that it disturbed. Each VM has a client that writes every 5 s."""

    def __init__(self, nodes: int, vms: int, seed: int = 1) -> None:
        self.world = CheckedWorld(definition_of(nodes, vms), seed)
        self.world.witness_blocks = 1 << 20  # 512 MiB, as Windows Server requires
        self._uncommitted = 0

    @property
    def leader(self) -> Machine:
        """The current leader."""
        return next(m for m in self.world.machines.values() if m.alive and m.core.state.leads)

    def up(self) -> set[NodeId]:
        """Start the lab."""
        self.world.start()
        for watch in (PartitionChecker, MajorityChecker, JoinChecker, WitnessReleaseChecker):
            watch(self.world)
        return set()

    def kill(self) -> set[NodeId]:
        """Kill the follower with the most VMs."""
        followers = (m for m in self.world.machines.values() if m is not self.leader)
        return self._kill([max(followers, key=lambda m: len(m.vms))])

    def storm(self) -> set[NodeId]:
        """Kill half of the hosts, including the leader. The survivors need the witness."""
        machines = sorted(self.world.machines.values(), key=lambda m: not m.core.state.leads)
        return self._kill(machines[: len(machines) // 2])

    def flap(self, minutes: int) -> set[NodeId]:
        """Partition the rack with the most VMs from the other hosts once a minute. It can still reach the array."""
        world = self.world
        nodes = sorted(world.machines, key=lambda node: -len(world.machines[node].vms))
        size = max(1, len(nodes) // RACKS)
        for minute in range(minutes):
            away_s = CUTS_S[minute % len(CUTS_S)]
            world.disturbances.disturbed()
            for node in nodes[:size]:
                world.link_table.cut(node, LinkKind.ROUTE, nodes[size:])
            self.wait(away_s)
            world.disturbances.disturbed()
            world.link_table.heal()
            self.wait(60 - away_s)
        return set(nodes[:size])

    def _kill(self, machines: list[Machine]) -> set[NodeId]:
        self.world.disturbances.disturbed()
        for machine in machines:
            machine.kill()
        return {machine.node for machine in machines}

    def wait(self, seconds: int) -> None:
        """Advance time, sampling the leader's uncommitted entries every millisecond."""
        for _ in range(seconds * 10):
            states = [m.core.state for m in self.world.machines.values() if m.alive and m.core.state.leads]
            for _ in range(100):
                self.world.run_for(US_PER_MS)
                for state in states:
                    self._uncommitted = max(self._uncommitted, state.log.last_index - state.commit)

    def _until_healthy(self) -> int:
        """Wait for the lab to become healthy. Return the number of remaining problems."""
        for _ in range(RECOVERY_TIMEOUT_S // 5):
            self.wait(5)
            if not self.world.checker.problems():
                return 0
        return len(self.world.checker.problems())

    @infrequent_gc()
    def measured(self, scenario: Callable[[], set[NodeId]]) -> dict[str, float]:
        """Start all hosts, run a scenario, and measure until the lab is healthy. Raises if an invariant is violated."""
        world = self.world
        if world.now:
            for machine in world.machines.values():
                machine.start()
            self.wait(30)
        world.facts.clear()
        self._uncommitted = 0
        began, virtual = time.perf_counter(), world.now
        disturbed = scenario()
        problems = self._until_healthy()
        wall_s, virtual_s = time.perf_counter() - began, (world.now - virtual) / US_PER_S
        online = [fact.at for fact in world.facts if fact.kind is FactKind.VM_ONLINE]
        return {
            "virtual_s": virtual_s,
            "wall_s": round(wall_s, 1),
            "times_real_time": round(virtual_s / wall_s, 2),
            "vms_started": len(online),
            "last_vm_s": round((max(online, default=virtual) - virtual) / US_PER_S, 1),
            "most_uncommitted": self._uncommitted,
            "quorum_lost": sum(f.kind is FactKind.QUORUM_LOST and f.node not in disturbed for f in world.facts),
            "problems": problems,
        }


@entry(comparable=True)
@option("--nodes", 64, "Hosts.", minimum=2)
@option("--vms", 8000, "VMs.")
@click.option("--only", type=click.Choice(SCENARIOS), multiple=True, help="Run this scenario; repeatable.")
@option("--flap-minutes", 60, "Virtual minutes for which the rack flaps.")
@option("--seed", 1, "The simulator's seed.", minimum=0)
def command(run: BenchRun, nodes: int, vms: int, only: tuple[str, ...], flap_minutes: int, seed: int) -> None:
    lab = LargeLab(nodes, vms, seed)
    scenarios = {"up": lab.up, "kill": lab.kill, "storm": lab.storm, "flap": lambda: lab.flap(flap_minutes)}
    for name in ("up", *(only or SCENARIOS)):
        progress(f"simulating {name}")
        figures = lab.measured(scenarios[name])
        run.record(name, **figures)
        run.check(not figures["problems"], f"the lab is not healthy after {name}")
        run.check(not figures["quorum_lost"], f"an undisturbed host lost quorum during {name}")
