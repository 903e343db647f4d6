"""Lists the faults that can be seen in a lab, whoever has caused them, each with its steps. Performs no I/O."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Final

from model import operations as op
from model.cluster.definition import ClusterDefinition
from model.cluster.networks import BUS_LETTERS, heartbeat_networks
from model.links.impairment import Impairment
from model.links.names import describe_effect, describe_links, link_names
from model.links.table import LinkKind, LinkRule
from model.scenario import faults
from model.scenario.actions import Action, Submit
from model.scenario.link_changes import HEAL_GUESTS, cuts_of, selected_links
from model.status.view import GroupView
from model.values import replace
from orchestrator.driver.driver import LabMember
from orchestrator.driver.state import ProcessRole, ProcessState
from runs.verdict.records import FaultImpact
from runs.verdict.timeline import OWN_NETWORK

from .conditions import impact_of_losing

SEVERE_DELAY_US: Final = 50_000
SEVERE_BYTES_PER_S: Final = 1 << 20
SEVERE_LOSS: Final = 0.1
_SERVICES: Final[dict[str, tuple[str, Action, Action]]] = {
    "san": ("array", faults.KillArray(), faults.StartArray()),
    "witness": ("witness", faults.KillWitness(), faults.StartWitness()),
    **{f"bus-{bus}": ("bus", faults.KillBus(bus), faults.StartBus(bus)) for bus in BUS_LETTERS},
}
_PROCESS_IMPACTS: Final = {
    ProcessRole.NODE: FaultImpact.FAILOVER,
    ProcessRole.WITNESS: FaultImpact.NONE,
}
_CUT_IMPACTS: Final = {LinkKind.NETWORK: FaultImpact.LASTING, LinkKind.WITNESS: FaultImpact.NONE}


@dataclass(frozen=True, slots=True)
class VisibleFault:
    """A fault, which its `text` identifies. Without `steps`, a scenario cannot express it."""

    kind: str
    text: str
    impact: FaultImpact
    steps: tuple[Action, ...] = ()
    repair: Action | None = None
    client: str = ""
    change: tuple[str, str, str] | None = None
    """The process, its new state and the network, if a container engine can tell when the fault began."""
    since_us: int | None = None
    """The wall time at which the fault began, if that is known to be earlier than its discovery."""

    def is_ended_by(self, other: VisibleFault) -> bool:
        """Return True if this fault froze the process that `other` has killed."""
        if self.change is None or other.change is None:
            return False
        process = self.change[0]
        is_frozen = self.change == (process, ProcessState.FROZEN.value, "")
        return is_frozen and other.change == (process, ProcessState.DEAD.value, "")


def process_faults(cluster: ClusterDefinition, members: Iterable[LabMember]) -> Iterator[VisibleFault]:
    """Yield the processes that are dead or frozen, and the networks from which Docker has disconnected them."""
    for member in members:
        if member.state is not ProcessState.RUNNING and member.is_needed:
            fault = process_fault(cluster, member, "freeze" if member.state is ProcessState.FROZEN else "kill")
            if member.is_inferred:
                yield replace(fault, text=f"{member.name} is {member.known_state}")
            else:
                yield replace(fault, change=(member.name, member.state.value, ""))
        for network in member.disconnected:
            yield replace(_disconnection(cluster, member, network), change=(member.name, "disconnected", network))


def _disconnection(cluster: ClusterDefinition, member: LabMember, network: str) -> VisibleFault:
    text = f"disconnect {member.name} from {network}"
    links = _links_on(cluster, network)
    if member.role is not ProcessRole.NODE or not links:
        return VisibleFault("disconnect", text, _process_impact(cluster, member))
    (rule,) = selected_links(cluster, faults.CutLinks(member.name, links))
    is_lasting = _cut_impact(cluster, rule) is FaultImpact.LASTING
    # Disconnecting a node from each network in turn isolates it, so none of these counts as harmless.
    impact = FaultImpact.LASTING if is_lasting else FaultImpact.FAILOVER
    return VisibleFault("disconnect", text, impact, tuple(cuts_of(cluster, rule)), faults.HealLinks(member.name, links))


def own_disconnection(service: str, network: str) -> VisibleFault:
    """Return the fault for a network that the container of the run itself has lost."""
    text = f"disconnect {service} from {network}"
    return VisibleFault(OWN_NETWORK, text, FaultImpact.LASTING, change=(service, "disconnected", network))


def _process_impact(cluster: ClusterDefinition, member: LabMember) -> FaultImpact:
    if member.role is ProcessRole.BUS:
        return impact_of_losing(cluster, [member.name.removeprefix("bus-")], on_all_hosts=True)
    return _PROCESS_IMPACTS.get(member.role, FaultImpact.LASTING)


def _cut_impact(cluster: ClusterDefinition, rule: LinkRule) -> FaultImpact:
    if rule.kind is LinkKind.BUS:
        return impact_of_losing(cluster, rule.ends, on_all_hosts=False)
    return _CUT_IMPACTS.get(rule.kind, FaultImpact.FAILOVER)


def _links_on(cluster: ClusterDefinition, docker_network: str) -> tuple[str, ...]:
    """Return the links that a node loses with a Docker network, if a step can cut them."""
    if docker_network == "storage":
        return ("array",)
    if docker_network == "clients":
        return (LinkKind.NETWORK.value,)
    networks = heartbeat_networks(cluster.cluster_networks)
    return tuple(f"bus:{bus}" for bus, network in networks.items() if network == docker_network)


def process_fault(cluster: ClusterDefinition, member: LabMember, verb: str) -> VisibleFault:
    """Return the fault "kill" or "freeze" of a process."""
    name = member.name
    text = f"{verb} {name}"
    impact = _process_impact(cluster, member)
    if member.role is ProcessRole.NODE and verb == "kill":
        return VisibleFault(verb, text, impact, (faults.KillProcess(name),), faults.StartProcess(name))
    if member.role is ProcessRole.NODE:
        return VisibleFault(verb, text, impact, (faults.FreezeProcess(name),), faults.ThawProcess(name))
    if name not in _SERVICES:
        return VisibleFault(f"{verb}-{member.role.name.lower()}", text, impact)
    noun, kill, start = _SERVICES[name]
    if verb == "kill":
        return VisibleFault(f"kill-{noun}", text, impact, (kill,), start)
    return VisibleFault(f"freeze-{noun}", text, impact)


def orderly_stop(host: str) -> VisibleFault:
    """Return the fault for a host whose process has ended after it left the cluster gracefully."""
    return VisibleFault(
        "stop", f"stop {host}", FaultImpact.FAILOVER, (Submit(op.Stop(host)),), faults.StartProcess(host)
    )


def link_fault(cluster: ClusterDefinition, rule: LinkRule) -> VisibleFault:
    """Return the fault for an entry in the lab's table of link faults."""
    text = f"{describe_links(cluster, [rule])}: {describe_effect(rule)}"
    if rule.kind is LinkKind.GUESTS:
        steps = tuple(cuts_of(cluster, rule))
        return VisibleFault(faults.SplitGuests.NAME, text, FaultImpact.LASTING, steps, HEAL_GUESTS)
    node = cluster.node_name(rule.node)
    links = tuple(link_names(cluster, rule))
    heal = faults.HealLinks(node, links)
    if rule.impairment is None:
        kind = "cut-array" if rule.kind is LinkKind.ARRAY else "cut-link"
        return VisibleFault(kind, text, _cut_impact(cluster, rule), tuple(cuts_of(cluster, rule)), heal)
    unscaled = rule.impairment.scaled(1 / cluster.properties.time_scale)
    step = faults.DegradeLinks(
        node,
        links,
        rule.direction,
        delay=_amount(unscaled.delay_us, "us"),
        jitter=_amount(unscaled.jitter_us, "us"),
        loss=_amount(100 * unscaled.loss, "%"),
        duplicate=_amount(100 * unscaled.duplication, "%"),
        rate=_amount(unscaled.bytes_per_s / 125, "kbit"),
        mtu=unscaled.max_bytes,
        duration=_amount(unscaled.lasts_us, "us"),
        every=_amount(unscaled.every_us, "us"),
    )
    impact = FaultImpact.LASTING if _is_severe(rule.impairment) else FaultImpact.NONE
    return VisibleFault("degrade", text, impact, (step,), heal)


def _is_severe(impairment: Impairment) -> bool:
    """Return True if an impairment can hold up a request of a few round trips for seconds."""
    is_slow = impairment.delay_us + impairment.jitter_us >= SEVERE_DELAY_US
    is_narrow = 0 < impairment.bytes_per_s <= SEVERE_BYTES_PER_S
    return is_slow or is_narrow or impairment.loss >= SEVERE_LOSS or impairment.max_bytes > 0


def _amount(value: float, unit: str) -> str:
    return f"{value:.12g}{unit}" if value else ""


def stopped_group(group: GroupView, client: str) -> VisibleFault:
    """Return the fault for a group that an operator has taken offline or paused. A renaming keeps `client`."""
    if group.paused:
        pause = faults.PauseGuests((group.name,))
        resume = faults.ResumeGuests((group.name,))
        return VisibleFault("pause-vm", f"pause {client}", FaultImpact.LASTING, (pause,), resume, client)
    offline = Submit(op.Offline(group.name, "group"), retry=True)
    online = Submit(op.Online(group.name, "group"), retry=True)
    return VisibleFault("offline", f"take {client} offline", FaultImpact.LASTING, (offline,), online, client)


def power_cut(vms: tuple[str, ...]) -> VisibleFault:
    """Return the fault for VMs that an operator has reset."""
    cut = faults.CutGuestPower(vms)
    return VisibleFault(cut.NAME, f"{cut.NAME} {' '.join(vms)}", FaultImpact.LASTING, (cut,))
