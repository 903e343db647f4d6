"""What a link fault that another program has injected accounts for, and the step that repeats it."""

import pytest

from model.cluster.vocabulary import NodeId
from model.scenario.faults import CutLinks, DegradeLinks, FaultImpact, LinkFault
from model.scenario.link_changes import rules_after
from orchestrator.driver.driver import LabMember
from orchestrator.driver.state import ProcessRole, ProcessState
from orchestrator.recording.process_faults import process_faults
from runs.recording.visible_faults import link_fault
from sim.faults.labs import Plan

CLUSTER = Plan(3, 1).definition()


@pytest.mark.parametrize(
    ("fault", "impact"),
    [
        (DegradeLinks("HyperV-1", ("array",), delay="1ms", loss="1%", rate="100Mbit"), FaultImpact.NONE),
        (DegradeLinks("HyperV-1", ("array",), "out", delay="2s", duration="5s", every="1min"), FaultImpact.LASTING),
        (DegradeLinks("HyperV-1", ("array",), delay="2s", duration="30min"), FaultImpact.LASTING),
        (CutLinks("HyperV-1", ("bus:A",)), FaultImpact.NONE),
        (CutLinks("HyperV-1", ("peers:HyperV-2",), "in"), FaultImpact.FAILOVER),
        (CutLinks("HyperV-1", ("network",)), FaultImpact.LASTING),
    ],
)
def test_link_fault_has_its_impact_and_a_step_that_gives_the_same_rule(fault: LinkFault, impact: FaultImpact) -> None:
    (rule,) = rules_after(CLUSTER, (), fault, 0)
    visible = link_fault(CLUSTER, rule)
    step = visible.step
    assert isinstance(step, LinkFault)
    assert (visible.impact, rules_after(CLUSTER, (), step, 0)) == (impact, (rule,))


@pytest.mark.parametrize(("network", "link"), [("heartbeat-b", "bus:B"), ("storage", "array")])
def test_disconnected_container_gives_a_step_that_the_simulator_can_replay(network: str, link: str) -> None:
    host = LabMember("HyperV-1", ProcessRole.NODE, ProcessState.RUNNING, NodeId(1), disconnected=(network,))
    (visible,) = process_faults(CLUSTER, [host])
    assert visible.step == CutLinks("HyperV-1", (link,))


def test_host_without_the_clients_network_accounts_for_an_outage_until_it_is_connected() -> None:
    host = LabMember("HyperV-1", ProcessRole.NODE, ProcessState.RUNNING, NodeId(1), disconnected=("clients",))
    (visible,) = process_faults(CLUSTER, [host])
    assert visible.impact is FaultImpact.LASTING
    assert visible.step == CutLinks("HyperV-1", ("network",))


def test_process_whose_port_does_not_respond_is_not_called_killed() -> None:
    host = LabMember("HyperV-1", ProcessRole.NODE, ProcessState.DEAD, NodeId(1), is_inferred=True)
    assert [visible.text for visible in process_faults(CLUSTER, [host])] == ["HyperV-1 is unreachable"]
