"""The fold of facts into outages, for orders of arrival that a simulation does not produce."""

import pytest

from model.cluster.definition import ClusterDefinition, NodeDefinition, Role, VirtualDisk
from model.cluster.policy import RestartAction
from model.cluster.resources import SCRIPT, ResourceDefinition, ResourcePolicy
from model.cluster.vocabulary import LunId, NodeId
from model.history.bars import Outage
from model.history.outages import Outages
from model.history.recorded import CLIENT, CLIENT_WAITING, RecordedFact, process_changed
from model.values import replace

NODES = tuple(NodeDefinition(NodeId(number), f"N{number}") for number in (1, 2, 3))
DEFINITION = ClusterDefinition("C", "id", NODES, (Role("D1", VirtualDisk(LunId(2))),))
FAULT_MS = 100_000


def fact(after_ms: int, kind: str, **about: object) -> RecordedFact:
    """Return a fact that N2 recorded after the fault."""
    at_us, text = (FAULT_MS + after_ms) * 1000, {name: str(value) for name, value in about.items()}
    return RecordedFact(NodeId(2), 1, at_us, at_us, kind, "", "", about=text)


FAILOVER = (
    fact(10, "NODE_UNREACHABLE", peer=3),
    fact(1000, "NODE_UNREACHABLE", peer=1),
    fact(1040, "NODE_DOWN", peer=1),
    fact(1050, "GROUP_ASSIGNED", group="D1", owner=2, fencing_token=2),
    fact(1100, "DISK_ONLINE", group="D1", fencing_token=2),
    fact(1200, "VM_ONLINE", group="D1", fencing_token=1),
    fact(1300, "VM_ONLINE", group="D1", fencing_token=2),
)


def folded(*facts: RecordedFact) -> tuple[Outages, list[Outage]]:
    """Return the fold of facts about D1, which served on N1 before, and its outages."""
    outages = Outages(DEFINITION)
    outages.assume_serving("D1", "N1", 1, 0)
    for fact in facts:
        outages.apply(fact)
    return outages, outages.rows["D1"].outages(0, 2 * FAULT_MS * 1000, 2 * FAULT_MS * 1000)


@pytest.mark.parametrize("position", range(len(FAILOVER) + 1))
def test_failover_has_the_same_parts_whenever_the_death_is_reported(position: int) -> None:
    """The monitor may learn of a kill only after the cluster has reacted to it."""
    killed = process_changed(FAULT_MS * 1000, "N1", "dead")
    outages, (outage,) = folded(*FAILOVER[:position], killed, *FAILOVER[position:])
    parts_ms = {name: us // 1000 for name, us in outage.failover_parts().items()}
    assert parts_ms == {"detection": 1000, "decision": 50, "reservation": 50, "start": 200}
    assert outages.latest_failover == ("D1", (FAULT_MS + 1050) * 1000)


def test_failover_that_has_not_ended_is_not_the_latest() -> None:
    outages, (outage,) = folded(*FAILOVER[:-1])
    assert (outage.end_us, outages.latest_failover, outages.rows["D1"].outage_at(outage.start_us)) == (None,) * 3


def test_new_vm_has_none_of_the_outages_of_a_removed_vm_with_its_name() -> None:
    """Its first start, on another node, is no failover."""
    outages, found = folded(
        *FAILOVER,
        fact(2000, "GROUP_REMOVED", group="D1"),
        fact(3000, "VM_CREATED", group="D1", owner=3),
        fact(3010, "GROUP_ASSIGNED", group="D1", owner=3, fencing_token=4),
        fact(3100, "VM_ONLINE", group="D1", fencing_token=4),
    )
    assert (found, outages.latest_failover, outages.rows["D1"].ready_us) == ([], None, (FAULT_MS + 3100) * 1000)


def test_wait_of_a_client_is_an_outage_although_no_node_records_it() -> None:
    outages, (outage,) = folded(fact(0, CLIENT_WAITING, group="D1"), fact(1500, CLIENT, group="D1"))
    assert (outage.length_us, outages.latest_failover) == (1_500_000, None)


@pytest.mark.parametrize(("resource", "lengths_ms"), [("Web", [4000]), ("Address 1", [])])
def test_role_is_down_while_a_resource_that_it_needs_has_failed(resource: str, lengths_ms: list[int]) -> None:
    """The owner reports the group as online, because the resource is not restarted."""
    policy = ResourcePolicy(restart_action=RestartAction.DONT_RESTART)
    addresses = [ResourceDefinition(f"Address {number}", SCRIPT, policy=policy) for number in (1, 2)]
    web = ResourceDefinition("Web", SCRIPT, depends="[Address 1] OR [Address 2]", policy=policy)
    outages = Outages(replace(DEFINITION, groups=(replace(DEFINITION.groups[0], resources=(*addresses, web)),)))
    outages.assume_serving("D1", "N1", 1, 0)
    outages.apply(fact(0, "RESOURCE_CHANGED", group="D1", resource=resource, state="FAILED"))
    outages.apply(fact(100, "GROUP_REPORTED", group="D1", state="ONLINE"))
    outages.apply(fact(3000, "RESOURCE_CHANGED", group="D1", resource=resource, state="ONLINE_PENDING"))
    outages.apply(fact(4000, "RESOURCE_CHANGED", group="D1", resource=resource, state="ONLINE"))
    found = outages.rows["D1"].outages(0, 2 * FAULT_MS * 1000, 2 * FAULT_MS * 1000)
    assert [outage.length_us // 1000 for outage in found] == lengths_ms
