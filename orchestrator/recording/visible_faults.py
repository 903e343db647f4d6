"""Lists the faults that can be seen in a lab, whoever has caused them, each with its steps. Performs no I/O."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from model import operations as op
from model.cluster.definition import ClusterDefinition
from model.cluster.networks import heartbeat_networks
from model.links.names import describe_effect, describe_links
from model.links.table import LinkKind, LinkRule
from model.scenario.actions import Action, Submit, describe_action
from model.scenario.faults import CutLinks, FaultImpact, FreezeProcess, KillProcess, PauseGuests, ProcessFault
from model.scenario.link_changes import fault_of
from model.scenario.targets import SWITCH
from model.status.view import GroupView
from model.values import replace
from orchestrator.driver.driver import LabMember
from orchestrator.driver.state import ProcessRole, ProcessState
from runs.verdict.timeline import OWN_NETWORK


@dataclass(frozen=True, slots=True)
class VisibleFault:
    """A fault, which its `text` identifies. Without a `step`, a scenario cannot express it."""

    kind: str
    text: str
    impact: FaultImpact
    step: Action | None = None
    client: str = ""
    change: tuple[str, str, str] | None = None
    """The process, its new state and the network, if a container engine can tell when the fault began."""
    since_us: int | None = None
    """The wall time at which the fault began, if that is known to be earlier than its discovery."""

    @staticmethod
    def of(cluster: ClusterDefinition, step: Action, text: str = "") -> VisibleFault:
        """Return the fault that a step causes. By default, its text is the step's."""
        return VisibleFault(step.category, text or describe_action(step), step.takes_away(cluster).impact, step)

    def is_ended_by(self, other: VisibleFault) -> bool:
        """Return True if this fault froze the process that `other` has killed."""
        return isinstance(self.step, FreezeProcess) and other.step == KillProcess(self.step.target)


def process_faults(cluster: ClusterDefinition, members: Iterable[LabMember]) -> Iterator[VisibleFault]:
    """Yield the processes that are dead or frozen, and the networks from which Docker has disconnected them."""
    for member in members:
        if member.state is not ProcessState.RUNNING and member.is_needed:
            fault = process_fault(
                cluster, member, FreezeProcess if member.state is ProcessState.FROZEN else KillProcess
            )
            if member.is_inferred:
                yield replace(fault, text=f"{member.name} is {member.known_state}")
            else:
                yield replace(fault, change=(member.name, member.state.value, ""))
        for network in member.disconnected:
            yield replace(_disconnection(cluster, member, network), change=(member.name, "disconnected", network))


def process_fault(cluster: ClusterDefinition, member: LabMember, kind: type[ProcessFault]) -> VisibleFault:
    """Return the kill or freeze of a process."""
    fault = VisibleFault.of(cluster, kind(member.name))
    if member.role is ProcessRole.SWITCH and member.name != SWITCH:  # no step names the switch of a guest cluster
        return replace(VisibleFault.of(cluster, kind(SWITCH), fault.text), step=None)
    return fault


def _disconnection(cluster: ClusterDefinition, member: LabMember, network: str) -> VisibleFault:
    text = f"disconnect {member.name} from {network}"
    links = _links_on(cluster, network)
    if member.role is not ProcessRole.NODE or not links:
        return VisibleFault("disconnect", text, process_fault(cluster, member, KillProcess).impact)
    cut = CutLinks(member.name, links)
    is_lasting = cut.takes_away(cluster).impact is FaultImpact.LASTING
    # Disconnecting a node from each network in turn isolates it, so none of these counts as harmless.
    return VisibleFault("disconnect", text, FaultImpact.LASTING if is_lasting else FaultImpact.FAILOVER, cut)


def own_disconnection(service: str, network: str) -> VisibleFault:
    """Return the fault for a network that the container of the run itself has lost."""
    text = f"disconnect {service} from {network}"
    return VisibleFault(OWN_NETWORK, text, FaultImpact.LASTING, change=(service, "disconnected", network))


def _links_on(cluster: ClusterDefinition, docker_network: str) -> tuple[str, ...]:
    """Return the links that a node loses with a Docker network, if a step can cut them."""
    if docker_network == "storage":
        return ("array",)
    if docker_network == "clients":
        return (LinkKind.NETWORK.value,)
    networks = heartbeat_networks(cluster.cluster_networks)
    return tuple(f"bus:{bus}" for bus, network in networks.items() if network == docker_network)


def link_fault(cluster: ClusterDefinition, rule: LinkRule) -> VisibleFault:
    """Return the fault for an entry in the lab's table of link faults."""
    text = f"{describe_links(cluster, [rule])}: {describe_effect(rule)}"
    return VisibleFault.of(cluster, fault_of(cluster, rule), text)


def stopped_group(group: GroupView, client: str) -> VisibleFault:
    """Return the fault for a group that an operator has taken offline or paused. A renaming keeps `client`."""
    step = PauseGuests((group.name,)) if group.paused else Submit(op.Offline(group.name, "group"), retry=True)
    text = f"pause {client}" if group.paused else f"take {client} offline"
    return VisibleFault(step.category, text, FaultImpact.LASTING, step, client)
