"""Changes to the places and the hardware of hosts in a running cluster."""

from typing import Any

import pytest

from model import operations as op
from model.cluster import places
from model.cluster.definition import NodeDefinition
from model.cluster.vocabulary import NodeId
from model.lab import lab_file
from model.scenario.fault_domains import domains
from model.values import replace
from sim.checkers.lab import CheckedWorld
from sim.faults.labs import Plan
from tests.sim.lab import group_of, owners, perform, send_request, wait

ONE, TWO, THREE = NodeId(1), NodeId(2), NodeId(3)


def cluster(nodes: int = 3, profile: str = "ws2022", **hardware: Any) -> CheckedWorld:
    """Start a cluster whose VM D1, with 1,024 MB and 4 processors, runs on HyperV-1."""
    definition = Plan(nodes=nodes, vms=1, witness=False, profile=profile).definition()
    (vm,) = definition.groups
    vm = replace(vm, owner=ONE, preferred=(), resiliency_period_ms=0, vm=replace(vm.vm, memory_mb=1024, processors=4))
    hosts = tuple(replace(node, **hardware) for node in definition.nodes)
    world = CheckedWorld(replace(definition, nodes=hosts, groups=(vm,)), 1)
    world.start()
    wait(world, 20)
    assert owners(world) == {"D1": ONE}
    return world


def host(world: CheckedWorld, node: NodeId) -> NodeDefinition:
    return next(found for found in world.definition.nodes if found.id == node)


def refusal(world: CheckedWorld, operation: op.Operation) -> str:
    """Return the code with which an operation is refused, after checking that it has changed no host."""
    before = world.definition
    reply = send_request(world, operation, seconds=1)
    assert not reply.ok, reply.text
    assert world.definition == before
    return reply.code


def test_every_value_means_what_it_means_in_the_lab_file() -> None:
    values: dict[str, Any] = {
        "weight": 0, "site": "Paris", "rack": "R1", "chassis": "C1", "subnet": "north", "memory_mb": 6000,
        "processors": 8, "processor_vendor": "amd", "processor_generation": 3,
    }  # fmt: skip

    def in_lab_file(**changed: Any) -> NodeDefinition:
        document = {"name": "HyperV-3", "id": 3, **values, **changed}
        text = '[cluster]\nname = "C"\nprofile = "ws2022"\n[[node]]\nname = "A"'
        return lab_file.parse(text, edit=lambda lab: lab["node"].append(document)).nodes[1].definition()

    world = cluster()
    perform(world, op.SetNode("HyperV-3", **values))
    assert [machine.core.definition.nodes[2] for machine in world.machines.values()] == [in_lab_file()] * 3
    perform(world, op.SetNode("HyperV-3", memory_mb=4000))
    assert host(world, THREE) == in_lab_file(memory_mb=4000), "the default reserve follows the memory"
    perform(world, op.SetNode("HyperV-3", memory_reserve_mb=100), op.SetNode("HyperV-3", memory_mb=9000))
    assert host(world, THREE) == in_lab_file(memory_mb=9000, memory_reserve_mb=100)
    perform(world, op.SetNode("HyperV-3", memory_mb=0, site=""))
    assert host(world, THREE) == in_lab_file(memory_mb=0, site="")


def test_rules_of_the_lab_file_apply_and_a_refused_change_keeps_the_vote() -> None:
    world = cluster(profile="ws2012r2")
    assert refusal(world, op.SetNode("HyperV-2", weight=0, site="Paris")) == "refused"
    assert refusal(world, op.SetNode("HyperV-2", memory_reserve_mb=1)) == "refused"
    assert refusal(world, op.SetNode("HyperV-2", memory_mb=512, memory_reserve_mb=512)) == "refused"
    assert refusal(world, op.AddFaultDomain("Paris")) == "refused"


@pytest.mark.parametrize(
    "values", [{"memory_mb": 1024}, {"processors": 2}, {"processor_vendor": "amd"}, {"processor_generation": 1}]
)
def test_host_that_could_not_run_its_vm_changes_only_after_a_drain(values: dict[str, Any]) -> None:
    world, change = cluster(nodes=2, processor_generation=2), op.SetNode("HyperV-1", **values)
    assert refusal(world, change) == "in-use"
    perform(world, op.Pause("HyperV-1", drain=True), change, op.Resume("HyperV-1"))
    assert not send_request(world, op.Move("D1", "HyperV-1", type="live"), seconds=5).ok
    assert owners(world) == {"D1": TWO}


def test_vm_keeps_its_processor_features_when_the_host_that_it_booted_on_changes() -> None:
    world = cluster()
    perform(world, op.SetNode("HyperV-2", processor_generation=5), op.Move("D1", "HyperV-2", type="live"))
    perform(world, op.SetNode("HyperV-1", processor_vendor="amd"), op.Move("D1", "HyperV-3", type="live"))
    assert owners(world) == {"D1": THREE}


def test_failover_follows_the_current_sites() -> None:
    world = cluster()
    perform(world, op.SetNode("HyperV-1", site="Paris"), op.SetNode("HyperV-2", site="Rome"))
    perform(world, op.SetNode("HyperV-3", site="Paris"))
    assert [node.id for node in domains(world.definition)["site:Paris"].nodes] == [ONE, THREE]
    world.machines[ONE].kill()
    wait(world, 40)
    assert group_of(world, "D1").owner == THREE


def test_fault_domains_form_a_tree_and_move_with_their_contents() -> None:
    world = cluster()
    perform(world, op.AddFaultDomain("Paris", location="France"), op.AddFaultDomain("Rome"))
    perform(world, op.AddFaultDomain("R1", "rack", "paris"), op.SetFaultDomain("hyperv-2", "R1"))
    assert host(world, TWO).place == ("Paris", "R1", "")
    assert refusal(world, op.AddFaultDomain("rome", "rack")) == "exists"
    assert refusal(world, op.SetFaultDomain("Rome", "R1")) == "refused"
    assert refusal(world, op.SetFaultDomain("HyperV-1", "Oslo")) == "unknown-name"
    assert refusal(world, op.RemoveFaultDomain("R1")) == "in-use"

    perform(world, op.SetFaultDomain("R1", "Rome"))
    assert host(world, TWO).place == ("Rome", "R1", "")
    assert places.all_domains(world.definition) == [("Paris",), ("Rome",), ("Rome", "R1")]
    assert world.definition.settings.fault_domain(("Paris",)).location == "France"

    perform(world, op.SetFaultDomain("HyperV-2", ""), op.RemoveFaultDomain("R1"), op.RemoveFaultDomain("Paris"))
    assert places.all_domains(world.definition) == [("Rome",)]


def test_site_that_its_last_node_leaves_exists_until_it_is_removed() -> None:
    world = cluster(nodes=1, site="Paris")
    perform(world, op.SetFaultDomain("HyperV-1", ""))
    assert places.all_domains(world.definition) == [("Paris",)]
