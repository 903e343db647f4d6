"""Lists the faults that show in a running lab's processes and containers. Performs no I/O."""

from collections.abc import Iterable, Iterator

from model.cluster.definition import ClusterDefinition
from model.cluster.networks import heartbeat_networks
from model.links.table import LinkKind
from model.scenario.faults import CutLinks, FaultImpact, FreezeProcess, KillProcess, ProcessFault
from model.scenario.targets import SWITCH
from model.values import replace
from orchestrator.driver.driver import LabMember
from orchestrator.driver.state import ProcessRole, ProcessState
from runs.recording.visible_faults import VisibleFault
from runs.verdict.timeline import OWN_NETWORK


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
    links = links_on(cluster, network)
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


def links_on(cluster: ClusterDefinition, docker_network: str) -> tuple[str, ...]:
    """Return the links that a node loses with a Docker network, if a step can cut them."""
    if docker_network == "storage":
        return ("array",) if cluster.file_witness is None else ("array", LinkKind.WITNESS.value)
    if docker_network == "clients":
        return (LinkKind.NETWORK.value,)
    networks = heartbeat_networks(cluster.cluster_networks)
    return tuple(f"bus:{bus}" for bus, network in networks.items() if network == docker_network)
