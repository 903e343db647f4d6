"""Lost redundancy, missed heartbeats and the first line of `hvc why`, from what simulated nodes measure."""

from collections import Counter
from typing import Any

import pytest

from model import operations as op
from model.cluster.policy import Policy, Priority
from model.cluster.vm import Vm
from model.history.facts import FactKind
from model.lab.scenario_file import parse
from model.links.table import LinkKind
from model.scenario.faults import (
    CutLinks,
    Fault,
    FreezeProcess,
    HealLinks,
    HoldPath,
    KillProcess,
    PartitionNodes,
    StartProcess,
    ThawProcess,
)
from model.status import health, redundancy
from model.values import replace
from node.core.membership.heartbeats import MAX_MISS_FACTS
from orchestrator.observe.why import current_state, node_history
from sim.checkers.lab import CheckedWorld
from sim.checkers.lab_state import cluster_view, lab_state
from sim.faults.injector import FaultInjector
from sim.faults.labs import Plan
from sim.scenario.run import run
from tests.sim.groups.operations import lab
from tests.sim.lab import leader, perform, requested, running, since, wait
from tests.sim.small_cluster import ONE, TWO, snapshot, two_hosts


def inject(world: CheckedWorld, fault: Fault, seconds: float) -> None:
    FaultInjector(world).inject(fault)
    wait(world, seconds)


def problems(world: CheckedWorld) -> list[str]:
    return [problem.text for problem in health.problems(lab_state(world, {}))]


@pytest.mark.parametrize(
    ("fault", "expected"),
    [
        (CutLinks("HyperV-1", ("bus:A",), "in"), "HyperV-1 has lost heartbeat network A"),
        (CutLinks("HyperV-1", ("bus:B",), "out"), "HyperV-1 has lost heartbeat network B"),
        (CutLinks("HyperV-2", ("array",)), "HyperV-2 has no path to the array"),
        (CutLinks("HyperV-2", ("array:A",)), "HyperV-2 has lost path A to the array"),
    ],
)
def test_lost_link_degrades_the_lab_until_it_is_healed(fault: Fault, expected: str) -> None:
    world = running(Plan(nodes=3, vms=1, paths=2), 1)
    inject(world, fault, 40)
    assert problems(world) == [expected]
    inject(world, HealLinks(), 15)
    assert problems(world) == []


def test_silent_broker_is_reported_once() -> None:
    world = running(Plan(nodes=3, vms=1), 1)
    inject(world, KillProcess("bus-A"), 15)
    assert problems(world) == ["bus-A is dead"]
    assert snapshot(world).unhealthy() == ["no two nodes reach each other on network A"]  # it knows of no process


def test_near_miss_is_recorded_once_per_route_and_explained_while_it_lasts() -> None:
    world = running(Plan(nodes=3, vms=1), 2)
    inject(world, PartitionNodes(side=("HyperV-2",)), 7)
    assert "heartbeats from HyperV-2 on networks A and B" in current_state.describe(snapshot(world), "D1")
    assert "HyperV-2 missed the last" in node_history.describe(snapshot(world), TWO)
    inject(world, HealLinks(), 5)
    assert current_state.describe(snapshot(world), "D1") == "D1 is online on HyperV-2, fencing token 1."
    assert Counter(fact.node for fact in since(world, 0, FactKind.HEARTBEATS_MISSED)) == {1: 2, 2: 4, 3: 2}
    totals = {route.peer: route.missed_total for route in cluster_view(world).replies[ONE].routes if route.bus == "A"}
    assert totals in ({2: 6, 3: 0}, {2: 7, 3: 0})


def test_thawed_node_does_not_blame_its_peers() -> None:
    world = running(Plan(nodes=3, vms=1), 1)
    inject(world, FreezeProcess("HyperV-2"), 5)
    inject(world, ThawProcess("HyperV-2"), 5)
    assert {fact.get("peer") for fact in since(world, 0, FactKind.HEARTBEATS_MISSED)} == {TWO}


def test_large_cluster_measures_only_the_leaders_routes_and_limits_its_reports() -> None:
    world = running(Plan(nodes=12, vms=1), 1)
    assert problems(world) == []
    assert since(world, 0, FactKind.HEARTBEATS_MISSED) == []
    inject(world, CutLinks("HyperV-9", ("bus:A",), "out"), 15)
    assert problems(world) == ["HyperV-9 has lost heartbeat network A"]
    assert [fact.node for fact in since(world, 0, FactKind.HEARTBEATS_MISSED)] == [leader(world).node]
    inject(world, CutLinks(leader(world).name, ("bus",)), 5)
    reports = Counter(fact.node for fact in since(world, 0, FactKind.HEARTBEATS_MISSED))
    assert sorted(reports.values()) == [2] * 11 + [MAX_MISS_FACTS]


def test_vm_whose_only_target_loses_its_network_is_degraded() -> None:
    world = two_hosts(vm=Vm(network="Production"))
    inject(world, CutLinks("HyperV-2", ("network:Production",)), 5)
    assert problems(world) == ["D1 has nowhere to fail over (network 'Production' has no link on HyperV-2)"]
    assert "nowhere to fail over" in current_state.describe(snapshot(world), "D1")
    inject(world, HealLinks(), 5)
    assert problems(world) == []


@pytest.mark.parametrize(
    ("host_mb", "d1", "stranded"),
    [
        (2048, {}, []),
        (2048, {"possible": (ONE,)}, ["D1"]),
        (2048, {"possible": (ONE,), "clustered": False}, ["D1"]),
        (1500, {}, ["D1", "D2"]),
        (1500, {"policy": Policy(priority=Priority.HIGH)}, ["D2"]),  # D1 would preempt D2
    ],
)
def test_configuration_without_a_target_is_a_warning(host_mb: int, d1: dict[str, Any], stranded: list[str]) -> None:
    world = two_hosts(host_mb, **d1)
    assert problems(world) == []
    assert [text.split()[0] for text in redundancy.warnings(cluster_view(world))] == stranded


def test_vms_that_must_stay_together_can_fail_over_together() -> None:
    plan = Plan(nodes=2, vms=2, profile="ws2022")
    world = running(plan, 1, 1)
    perform(world, op.SetAffinityRule("R", "same-node", add=("D1", "D2")))
    assert cluster_view(world).stranded == ()


def test_scenario_with_one_node_starts_and_warns() -> None:
    result = run(parse("alone", 'why = "a test"\nlab = { nodes = 1, vms = 1 }\nstep = [{ remember = true }]\n'))
    assert result.problem == ""
    assert result.warning == "warning: D1 has nowhere to fail over (the cluster has only one node)"


def test_why_gives_the_age_of_a_slow_command() -> None:
    world = running(Plan(nodes=3, vms=1), 1)
    inject(world, HoldPath("HyperV-1", delay_s=8), 6)
    assert "s for a SCSI command" in current_state.describe(snapshot(world), "D1")


def test_failed_migration_replies_with_the_reason_in_the_log() -> None:
    world = running(Plan(nodes=3, vms=3), 1, 2, 3)
    source, target = (host for host in world.machines.values() if host is not leader(world))
    inject(world, CutLinks.of(source.name, LinkKind.PEERS, target.name), 0)
    leader(world).deliver(requested(op.Move(f"D{source.node}", target.name)))
    wait(world, 20)
    assert [fact.reason for fact in since(world, 0, FactKind.MIGRATION_ENDED)] == [f"{target.name} did not respond"]
    assert f"failed: {target.name} did not respond" in leader(world).replies[9].text


def test_follower_that_answers_no_calls_degrades_the_lab() -> None:
    world = running(Plan(nodes=3, vms=1), 1)
    follower = next(machine.name for machine in world.machines.values() if machine is not leader(world))
    inject(world, CutLinks(follower, ("peers",)), 1)
    perform(world, op.SetDescription("a change that the follower misses"))
    wait(world, 15)
    assert problems(world) == [f"{follower} sends heartbeats, but does not answer the leader's calls"]
    inject(world, HealLinks(), 15)
    assert problems(world) == []


def test_followers_that_lose_each_other_degrade_the_lab() -> None:
    world = running(Plan(nodes=3, vms=1), 1)
    one, other = (machine.name for machine in world.machines.values() if machine is not leader(world))
    inject(world, CutLinks.of(one, LinkKind.ROUTE, other), 15)
    assert problems(world) == [f"{name} reaches only some nodes on networks A and B" for name in (one, other)]


def test_split_guests_degrade_a_lab_that_has_no_other_problem() -> None:
    state = lab_state(running(Plan(nodes=3, vms=1), 1), {})
    assert health.verdict(state) is health.Health.HEALTHY
    assert health.verdict(replace(state, split_guests=("D1", "D2"))) is health.Health.DEGRADED


@pytest.mark.parametrize("decision", [op.Online("D1"), op.Offline("D1")], ids=["online", "offline"])
def test_vm_that_a_failure_leaves_offline_degrades_the_lab_until_an_operator_decides(decision: op.Operation) -> None:
    world = lab(1, 2, D1=Policy(priority=Priority.NO_AUTO_START))
    assert health.verdict(lab_state(world, {})) is health.Health.HEALTHY, "D1 has never run"
    perform(world, op.Online("D1"))
    host = world.machines[ONE].name
    inject(world, KillProcess(host), 60)
    inject(world, StartProcess(host), 60)
    assert [problem.subject for problem in health.reported_problems(lab_state(world, {}))] == ["D1"]
    perform(world, decision)
    wait(world, 15)
    assert health.verdict(lab_state(world, {})) is health.Health.HEALTHY


@pytest.mark.parametrize("kind", [LinkKind.PEERS, LinkKind.NETWORK])
def test_cut_link_degrades_a_lab_before_anything_needs_it(kind: LinkKind) -> None:
    world = running(Plan(nodes=3, vms=1), 1)
    idle = next(host for host in world.machines.values() if host is not leader(world) and not host.vms)
    inject(world, CutLinks(idle.name, links=(kind.value,)), 15)
    state = lab_state(world, {})
    assert not health.problems(state)
    assert health.verdict(state) is health.Health.DEGRADED
