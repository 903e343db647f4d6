"""The networks of a lab file: their roles, their order for live migration, and the speed of their adapters."""

import pytest

from model import operations as op
from model.cluster.layout import without_database
from model.cluster.vocabulary import US_PER_S, NodeId
from model.history.facts import FactKind
from model.lab import scenario_file
from model.scenario.faults import CutLinks, KillProcess, StartProcess, WipeNode
from sim.checkers.lab import CheckedWorld
from sim.faults.injector import FaultInjector
from sim.faults.labs import Plan
from tests.sim.lab import boots, leader, owners, perform, requested, running, send_request, since, wait

LAN_AND_SPARE = 'cluster_network = [{ name = "LAN" }, { name = "Spare", role = "none" }]'


def lab(networks: str, nodes: int = 3) -> tuple[CheckedWorld, FaultInjector]:
    """Return a lab with these keys, in which D1 and D2 run on HyperV-1."""
    text = f'why = "a lab"\n[lab]\nnodes = {nodes}\nowners = [1, 1]\n{networks}\n[[step]]\nwait_s = 1'
    world = running(Plan().with_lab(scenario_file.parse("networks", text).lab))
    return world, FaultInjector(world)


def move_to_spare(world: CheckedWorld) -> None:
    perform(world, op.SetNetwork("Spare", role="cluster"), op.SetNetwork("LAN", role="none"))


def seconds_to_move(world: CheckedWorld, *vms: str) -> float:
    """Migrate VMs to HyperV-2 at the same time, and return how long the last one took."""
    began = world.now
    for ticket, vm in enumerate(vms, 1):
        leader(world).deliver(requested(op.Move(vm, "HyperV-2"), ticket))
    wait(world, 120)
    handed = since(world, began, FactKind.MIGRATION_HANDED)
    assert len(handed) == len(vms)
    return (handed[-1].at - began) / US_PER_S


def test_cluster_does_not_run_on_a_disabled_network() -> None:
    world, faults = lab(LAN_AND_SPARE)
    faults.inject(KillProcess("bus-A"))
    wait(world, 60)
    began = world.now
    faults.inject(KillProcess("all"))
    faults.inject(StartProcess("all"))
    wait(world, 60)
    assert since(world, began, FactKind.QUORUM_HELD) == []


@pytest.mark.parametrize("nodes", [2, 3, 10])
def test_cluster_moves_to_another_network_without_an_incident(nodes: int) -> None:
    world, faults = lab(LAN_AND_SPARE, nodes)
    began = world.now
    move_to_spare(world)
    wait(world, 2)
    faults.inject(KillProcess("bus-A"))
    wait(world, 60)
    events = {fact.kind for fact in since(world, began) if fact.kind.event_id}
    assert events == {FactKind.CORE_RESOURCE_FAILED, FactKind.CORE_RESOURCE_CHANGED}, "the cluster's address was on LAN"
    assert (boots(world, "D1"), owners(world)) == (1, {"D1": 1, "D2": 1})


@pytest.mark.parametrize("is_wiped", [False, True])
def test_node_with_old_roles_finds_the_cluster(is_wiped: bool) -> None:
    world, faults = lab(LAN_AND_SPARE)
    faults.inject(KillProcess("HyperV-3"))
    wait(world, 30)
    move_to_spare(world)
    faults.inject(KillProcess("bus-A"))
    if is_wiped:
        faults.inject(WipeNode("HyperV-3"))
    faults.inject(StartProcess("HyperV-3"))
    wait(world, 30)
    assert world.machines[NodeId(3)].core.replica.member
    assert world.machines[NodeId(3)].core.beats.networks.unused == ("A",)


def test_new_roles_outlast_a_restart_of_all_nodes() -> None:
    world, faults = lab(LAN_AND_SPARE)
    move_to_spare(world)
    wait(world, 3)
    for fault in (KillProcess("bus-A"), KillProcess("all"), StartProcess("all")):
        faults.inject(fault)
    wait(world, 90)
    assert owners(world).keys() == {"D1", "D2"}


def test_both_sides_of_forced_quorum_find_each_other_although_each_has_disabled_a_network() -> None:
    world, faults = lab('witness = false\ncluster_network = [{ name = "LAN" }, { name = "Back" }]')
    faults.inject(KillProcess("HyperV-3"))
    wait(world, 30)
    perform(world, op.SetNetwork("LAN", role="none"))
    wait(world, 3)
    faults.inject(KillProcess("all"))
    faults.inject(StartProcess("HyperV-3", "force-quorum"))
    wait(world, 30)
    perform(world, op.SetNetwork("Back", role="none"))
    faults.inject(StartProcess("all"))
    wait(world, 90)
    assert [machine.core.definition.enabled_buses for machine in world.machines.values()] == [("A",)] * 3


def test_wiped_hosts_keep_the_networks_of_the_lab_file() -> None:
    world, _ = lab(LAN_AND_SPARE)
    assert without_database(world.initial).cluster_networks == world.initial.cluster_networks


def test_faults_of_a_disabled_network_log_nothing() -> None:
    world, faults = lab(LAN_AND_SPARE)
    began = world.now
    faults.inject(CutLinks("HyperV-2", ("bus:B",)))
    wait(world, 30)
    faults.inject(KillProcess("bus-B"))
    wait(world, 30)
    assert [fact for fact in since(world, began) if fact.kind.event_id] == []


def test_last_network_for_cluster_traffic_keeps_its_role() -> None:
    world, _ = lab(LAN_AND_SPARE)
    assert send_request(world, op.SetNetwork("LAN", role="none"), seconds=2).code == "last-network"


def test_migrations_share_the_speed_of_their_adapter() -> None:
    def team(speed: str, cables: int) -> CheckedWorld:
        adapter = f'adapter = [{{ name = "Team", speed = "{speed}", cables = {cables} }}]'
        return lab(f'{adapter}\ncluster_network = [{{ name = "LAN", adapter = "Team" }}]')[0]

    alone = seconds_to_move(team("200Mbit", 1), "D1")
    assert seconds_to_move(team("200Mbit", 1), "D1", "D2") > 1.8 * alone
    assert seconds_to_move(team("100Mbit", 2), "D1") == pytest.approx(alone, rel=0.05)
    assert seconds_to_move(team("10Gbit", 1), "D1") < alone / 20


def test_migration_follows_the_ranks_and_keeps_to_the_limit_of_its_network() -> None:
    networks = (
        'cluster_network = [{ name = "Fast" }, { name = "Slow", migration_limit = "200Mbit", migration_rank = 2 }]'
    )
    limited = seconds_to_move(lab(networks)[0], "D1")
    world, _ = lab(networks)
    perform(world, op.SetNetwork("Fast", migration_rank=1))
    wait(world, 2)
    assert seconds_to_move(world, "D1") < limited / 3
