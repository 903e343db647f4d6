"""Lists the attacks that are possible in a lab, and draws them from a seed. Performs no I/O.

An attack is a fault or a maintenance operation, together with its repair. Both are scenario steps, so a run can be
saved and replayed. An attack is *risky* if it takes away the array or a majority of the votes: no cluster keeps its VMs
running through that, although it must still lose no data.
"""

from __future__ import annotations

import itertools
import random
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from model import operations as op
from model.cluster.definition import ClusterDefinition
from model.cluster.policy import RestartAction
from model.errors import Exit, Failure, find
from model.links.carried import lost_links
from model.links.table import LinkKind
from model.scenario import faults
from model.scenario.actions import Action, Submit
from model.scenario.fault_domains import domains, has_array, has_witness
from model.status.cluster_view import ClusterView
from model.values import replace
from orchestrator.recording.conditions import ends_quorum, impact_of_losing
from runs.verdict.records import FaultImpact

KINDS: Final = {
    "kill": "kill a host",
    "freeze": "freeze a host",
    "isolate": "cut a node off from the other nodes",
    "cut-link": "cut a host from one cluster network",
    "cut-array": "cut a host from the array",
    "degrade": "make links of a host slow or lossy",
    "kill-bus": "kill the broker of a cluster network",
    "kill-witness": "kill the file share or cloud witness",
    "kill-array": "kill the array",
    "kill-site": "kill a site or rack",
    "cut-site": "cut off a site or rack",
    "crash-vm": "crash a VM",
    "drain": "drain a node, and resume it with failback",
    "move": "move a VM or role, by live migration if possible",
    faults.CutGuestPower.NAME: "cut the power of guests at once",
    faults.SplitGuests.NAME: "separate guests from the others, but not from clients",
    faults.PauseGuests.NAME: "pause guests",
    faults.KillApplications.NAME: "kill the application in guests",
}
"""What each kind of attack does."""
NO_MAJORITY: Final = "it leaves no majority of the votes"
NO_ARRAY: Final = "it takes away the only array"
NO_NETWORK: Final = "it takes away the only cluster network"
NO_OTHER_WAY: Final = "it takes away the only way to the array, or that of some clients"
AIMED_SHARE: Final = 0.8
"""The share of single faults that follow the VMs. Otherwise most would hit the hosts that earlier faults emptied."""
BRIEF_SHARE: Final = 0.25
"""The share of rounds whose faults are repaired before or during the failover."""


@dataclass(frozen=True, slots=True)
class Attack:
    """A fault or operation, and the step that undoes it, if it needs one.

    `cluster` is 0 for the host cluster, and counts the guest clusters from 1. `risk` says why the design is not
    expected to survive the attack, or is "". `impact` is the outage that it accounts for; losing one of two redundant
    parts accounts for none.
    """

    kind: str
    target: str
    action: Action
    repair: Action | None = None
    risk: str = ""
    cluster: int = 0
    detail: str = ""
    impact: FaultImpact = FaultImpact.FAILOVER

    def __str__(self) -> str:
        return f"{self.kind} {self.target}" + (f" ({self.detail})" if self.detail else "")


@dataclass(frozen=True, slots=True)
class AttackRound:
    """Attacks that are in force together. Each is followed by a pause of `pause` times the failure detection time.

    Unless the round is `brief`, the repair also waits for the failover, so that it does not shorten the downtime.
    `aim` is for `aimed_at_vms`, or None if the targets stay as drawn.
    """

    attacks: tuple[Attack, ...]
    pause: float
    brief: bool
    aim: float | None


def possible_attacks(clusters: Sequence[ClusterView]) -> list[Attack]:
    """Return every attack on a healthy lab. `clusters` has the host cluster, followed by the guest clusters."""
    hosts = clusters[0]
    guest_risks: dict[str, str] = {}
    found = [*_on_hosts(hosts), *_on_services(hosts, clusters[1:]), *_on_domains(hosts), *_on_any_cluster(hosts)]
    for number, guests in enumerate(clusters[1:], 1):
        found += [replace(attack, cluster=number) for attack in _on_any_cluster(guests)]
        guest_risks |= {name: _quorum_risk(guests, [name]) for name in _members(guests)}
    vms = {group.name for group in hosts.definition.groups if not group.resources}
    for group in hosts.groups:
        if group.desired_online and group.clustered and not group.paused and group.name in vms:
            risk = guest_risks.get(group.name, "")
            if group.policy.restart_action is not RestartAction.RESTART_NOTIFY:
                risk = "its restart action lets it stay Failed"
            found.append(Attack("crash-vm", group.name, faults.CrashVm(group.name), risk=risk))
    return found


def _members(cluster: ClusterView) -> list[str]:
    return [node.name for node in cluster.nodes if not node.outside]


def _quorum_risk(cluster: ClusterView, lost: Collection[str], *, with_witness: bool = False) -> str:
    return NO_MAJORITY if ends_quorum(cluster, lost, with_witness=with_witness) else ""


def _on_hosts(cluster: ClusterView) -> Iterator[Attack]:
    definition = cluster.definition
    names = _members(cluster)
    for name in names:
        risk = _quorum_risk(cluster, [name])
        heal = faults.HealLinks(name)
        yield Attack("kill", name, faults.KillProcess(name), faults.StartProcess(name), risk)
        yield Attack("freeze", name, faults.FreezeProcess(name), faults.ThawProcess(name), risk)
        yield Attack("cut-array", name, faults.CutArray(name), heal, "" if len(names) > 1 else NO_ARRAY)
        for link in ("array", "network"):
            slow = faults.DegradeLinks(name, (link,), delay="300ms", jitter="100ms")  # at Windows Server's timing
            yield Attack("degrade", name, slow, heal, detail=f"slow {link}", impact=FaultImpact.LASTING)
        if len(names) > 1:
            lossy = faults.DegradeLinks(name, ("bus",), loss="10%")
            yield Attack("degrade", name, lossy, heal, detail="10% loss to other nodes", impact=FaultImpact.LASTING)
            for bus in _buses_in_use(definition):
                if (bus,) != definition.enabled_buses:  # without a spare, this is `isolate`
                    impact = impact_of_losing(definition, [bus], on_all_hosts=False)
                    cut = faults.CutBuses(name, link=bus)
                    yield Attack("cut-link", name, cut, heal, detail=f"bus:{bus}", impact=impact)


def _buses_in_use(cluster: ClusterDefinition) -> list[str]:
    return [network.bus for network in cluster.cluster_networks if network.is_in_use]


def _bus_kill(bus: str, clusters: Sequence[ClusterView]) -> Attack:
    """Return the kill of a broker. Guest clusters use it too, but have their own roles for the networks."""
    kill = Attack("kill-bus", f"bus-{bus}", faults.KillBus(bus), faults.StartBus(bus), impact=FaultImpact.NONE)
    for cluster in clusters:
        definition = cluster.definition
        if (bus,) == definition.enabled_buses and len(_members(cluster)) > 1:
            return replace(kill, risk=NO_NETWORK, impact=FaultImpact.LASTING)
        impact = impact_of_losing(definition, [bus], on_all_hosts=True)
        if impact is FaultImpact.LASTING:
            return replace(kill, risk=NO_OTHER_WAY, impact=impact)
        if impact is FaultImpact.FAILOVER:
            kill = replace(kill, impact=impact)
        lost = {link.kind for link in lost_links(definition.cluster_networks, [bus])}
        if definition.file_witness is not None and LinkKind.WITNESS in lost:
            kill = replace(kill, risk=kill.risk or _quorum_risk(cluster, [], with_witness=True))
    return kill


def _on_services(cluster: ClusterView, guests: Sequence[ClusterView]) -> Iterator[Attack]:
    for bus in _buses_in_use(cluster.definition):
        yield _bus_kill(bus, (cluster, *guests))
    if cluster.definition.file_witness is not None:
        risk = _quorum_risk(cluster, [], with_witness=True)
        yield Attack(
            "kill-witness", "witness", faults.KillWitness(), faults.StartWitness(), risk, impact=FaultImpact.NONE
        )
    yield Attack("kill-array", "san", faults.KillArray(), faults.StartArray(), NO_ARRAY)


def _on_domains(cluster: ClusterView) -> Iterator[Attack]:
    definition = cluster.definition
    for name, domain in domains(definition).items():
        if not domain.nodes:
            continue
        lost = [node.name for node in domain.nodes]
        risk = _quorum_risk(cluster, lost, with_witness=has_witness(definition, domain))
        if has_array(definition, domain):
            risk = NO_ARRAY
        yield Attack("kill-site", name, faults.KillProcess(name), faults.StartProcess(name), risk)
        yield Attack("cut-site", name, faults.CutLinks(name), faults.HealLinks(name), risk)


def _on_any_cluster(cluster: ClusterView) -> Iterator[Attack]:
    """Yield the attacks that apply to host and guest clusters alike."""
    names = _members(cluster)
    if len(names) < 2:
        return
    for name in names:
        risk = _quorum_risk(cluster, [name])
        yield Attack("isolate", name, faults.PartitionNodes((name,)), faults.HealLinks(name), risk)
        drain = Submit(op.Pause(name, drain=True), retry=True)
        yield Attack("drain", name, drain, Submit(op.Resume(name, "immediate"), retry=True))
    for group in cluster.groups:
        if group.desired_online and group.clustered:
            yield Attack("move", group.name, Submit(op.Move(group.name), retry=True))


def select(attacks: Sequence[Attack], *, kinds: Sequence[str], targets: Sequence[str], risky: bool) -> list[Attack]:
    """Return the attacks of these kinds on these targets. An empty list of either means all.

    Raises:
        NOT_FOUND: A kind or target is unknown.
        USAGE: No attack is left for a kind or target that was asked for.
    """
    known_targets = list(dict.fromkeys(attack.target for attack in attacks))
    kinds = [find("kind of fault", kind, list(KINDS)) for kind in kinds]
    targets = [find("target", target, known_targets) for target in targets]
    matching = [attack for attack in attacks if attack.kind in (kinds or KINDS)]
    matching = [attack for attack in matching if attack.target in (targets or known_targets)]
    for name in (*kinds, *targets):
        named = [attack for attack in matching if name in (attack.kind, attack.target)]
        if not named:
            raise Failure(Exit.USAGE, f"no fault of this lab matches {name!r}", "see `hvc chaos --list`")
        if not risky and all(attack.risk for attack in named):
            text = f"this design is not meant to survive {named[0]}, because {named[0].risk}"
            raise Failure(Exit.USAGE, text, "add --risky to inject it anyway")
    return [attack for attack in matching if risky or not attack.risk]


def opening_round(attacks: Sequence[Attack], cluster: ClusterView) -> AttackRound:
    """Return the kill of the host with VMs that is hardest to replace. Every design must survive it, risky or not."""
    stranded = {found.group for found in cluster.stranded}
    memory_mb = {role.name: role.vm.memory_mb for role in cluster.definition.groups}
    nodes = {node.name: node for node in cluster.definition.nodes}

    def difficulty(kill: Attack) -> tuple[bool, bool, int, int]:
        node = nodes[kill.target]
        groups = [group for group in cluster.groups if group.owner == node.id and group.desired_online]
        has_stranded = any(group.name in stranded or not group.clustered for group in groups)
        return bool(groups), has_stranded, node.memory_mb, sum(memory_mb[group.name] for group in groups)

    kill = max((attack for attack in attacks if attack.kind == "kill"), key=difficulty)
    return AttackRound((replace(kill, risk=""),), pause=2.0, brief=False, aim=None)


def draw_rounds(attacks: Sequence[Attack], seed: int, overlap: int = 1) -> Iterator[AttackRound]:
    """Yield rounds of 1 to `overlap` attacks without end. Every kind starts a round before any kind starts another."""
    rng = random.Random(seed)
    kinds = sorted({attack.kind for attack in attacks})
    # An operation or a crash needs a working cluster, so only faults with a repair follow another attack.
    lasting = [attack for attack in attacks if isinstance(attack.repair, faults.Fault) and attack.cluster == 0]
    lasting = [attack for attack in lasting if not isinstance(attack.action, faults.PauseGuests)]
    for cycle in itertools.count():
        order = rng.sample(kinds, len(kinds))
        if cycle == 0:  # only a thawed host tests fencing, and `opening_round` has a kill
            order.sort(key=lambda kind: (kind != "freeze", kind == "kill"))
        for kind in order:
            chosen = [rng.choice([attack for attack in attacks if attack.kind == kind])]
            for _ in range(rng.randrange(overlap)):
                taken = {attack.target for attack in chosen}
                if others := [attack for attack in lasting if attack.target not in taken]:
                    chosen.append(rng.choice(others))
            brief = cycle > 0 and rng.random() < BRIEF_SHARE  # even a short run must measure whole failovers
            pause = rng.uniform(0.2, 1.5) if brief else rng.uniform(2.0, 4.0)
            is_aimed = len(chosen) == 1 and (rng.random() < AIMED_SHARE or cycle == 0)
            aim = rng.random() if is_aimed else None
            yield AttackRound(tuple(chosen), pause, brief, aim)


def aimed_at_vms(attack: Attack, attacks: Sequence[Attack], cluster: ClusterView, aim: float) -> Attack:
    """Return the same attack on a node, site or rack that has VMs now, if `attacks` has one.

    `aim`, from 0 to 1, chooses among them.
    """
    owners = {cluster.node_name(group.owner) for group in cluster.groups if group.desired_online}
    for name, domain in domains(cluster.definition).items():
        if any(node.name in owners for node in domain.nodes):
            owners.add(name)
    key = (attack.kind, attack.detail, attack.cluster)
    alike = [other for other in attacks if (other.kind, other.detail, other.cluster) == key]
    with_vms = [other for other in alike if other.target in owners]
    return with_vms[int(aim * len(with_vms))] if with_vms else attack
