"""Chooses the conditions from which a case is simulated, and the steps that each simulation takes.

A lab file does not say which node leads, or which node has lost its vote to break a tie. Both matter only if the case
leaves no clear majority, or for the time to detect a loss across sites. Such a case is simulated once for each way of
placing the two roles inside or outside the failed parts. The roles are moved with NodeWeight, so the cluster's own
rules decide which conditions can occur.

Hosts that fail together are detected up to a heartbeat apart, and the VMs of the first get the free memory. A leader
that survives can see either order, whereas a new leader finds all hosts missing at once.
"""

from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import chain, product
from typing import Final, Literal

from model import operations as op
from model.cluster.definition import ClusterDefinition
from model.lab.lab import Lab
from model.links.table import LinkKind
from model.scenario.actions import Action, Submit
from model.scenario.faults import CutLinks, Fault, KillProcess, TargetedFault

from .cases import Catalogue, elementary
from .result import Condition, FailureCase, FailureKind, PairOrder

MAX_SINGLED_OUT: Final = 4
"""If more hosts than this fail together, they are detected in two halves instead of each host first."""
GAP_DELAYS: Final = 1.5
"""The gap, in heartbeat intervals, that makes the leader handle one loss before another."""
DRAIN_HEAD_START_S: Final = 0.2
"""How long a drain runs before a second failure. Its first migration takes longer."""

_WEIGHTS: Final[tuple[Literal[0, 1], ...]] = (0, 1)


@dataclass(frozen=True, slots=True)
class FaultStage:
    """Faults that are injected at one instant. The next stage follows after `wait_s`, or once the cluster settles."""

    faults: tuple[Action, ...]
    wait_s: float | None = None


def stages_of(
    cluster: ClusterDefinition, catalogue: Catalogue, case: FailureCase, early: Collection[str]
) -> list[FaultStage]:
    """Return the stages of a case. The hosts in `early` fail just before others that fail with them."""
    first = catalogue[case.first]
    if case.second is None:
        stages = [FaultStage(first)]
    elif case.order is PairOrder.TOGETHER:
        stages = [FaultStage(first + catalogue[case.second])]
    elif case.order is PairOrder.DURING:
        stages = [FaultStage(first, DRAIN_HEAD_START_S), FaultStage(catalogue[case.second])]
    else:
        stages = [FaultStage(first), FaultStage(catalogue[case.second])]
    if not early:
        return stages
    *before, last = stages
    parts = elementary(cluster, last.faults)
    silencing = [part for part in parts if isinstance(part, TargetedFault) and (_killed([part]) or _peers(part))]
    late = [part for part in silencing if part.target not in early]
    ahead = [part for part in parts if part not in late]
    for part in late:  # an early host may be at the far end of a cut link
        side = [name for name in _peers(part) if name in early]
        if side:
            ahead.append(CutLinks.of(part.target, LinkKind.ROUTE, *side))
    gap_s = GAP_DELAYS * cluster.properties.same_subnet_delay_ms / 1000
    return [*before, FaultStage(tuple(dict.fromkeys(ahead)), gap_s), FaultStage(tuple(late))]


def detection_orders(
    cluster: ClusterDefinition, catalogue: Catalogue, case: FailureCase, leader: str
) -> list[tuple[str, ...]]:
    """Return the sets of hosts whose loss may be detected first. The order decides where their VMs find a place.

    A host is lost if it dies, or if it is cut off from `leader`, the node that leads in the end.
    """
    faults = elementary(cluster, stages_of(cluster, catalogue, case, ())[-1].faults)
    cuts = [fault for fault in faults if isinstance(fault, CutLinks)]
    apart: list[str] = []
    for cut in cuts:
        if cut.target == leader:
            apart += _peers(cut)
    apart += [cut.target for cut in cuts if leader in _peers(cut)]
    lost = list(dict.fromkeys([*_killed(faults), *apart]))
    if len(lost) < 2:
        return []
    if len(lost) <= MAX_SINGLED_OUT:
        return [(host,) for host in lost]
    return [tuple(lost[: len(lost) // 2]), tuple(lost[len(lost) // 2 :])]


def setups(
    cluster: ClusterDefinition, catalogue: Catalogue, case: FailureCase, usual: Condition, voters: Sequence[str]
) -> Iterator[tuple[Action, ...]]:
    """Yield the operator actions that lead to each condition in which the case may end differently from `usual`.

    `voters` are the running members with NodeWeight 1, in the order of their ids.
    """
    faults_by_part = [elementary(cluster, catalogue[part]) for part in case.parts]
    faults = list(chain.from_iterable(faults_by_part))
    lost = set(_killed(faults))
    sites = {node.name: node.site for node in cluster.nodes}
    cuts_links = any(fault.category in ("cut-route", "cut-witness") for fault in faults)
    # A leader in another site takes longer to miss a host.
    detection_varies = bool(lost) and len(set(sites.values())) > 1
    site_matters = cuts_links or detection_varies
    if not site_matters and _is_clear_majority(cluster, len(set(voters) - lost)):
        leader_hides_order = usual.leader in lost and detection_orders(cluster, catalogue, case, usual.leader)
        if not leader_hides_order:
            return

    # The case treats the voters of one side alike, so one of them stands for all.
    sides: dict[object, list[str]] = {}
    for voter in voters:
        site = sites[voter] if site_matters else ""
        dies_in = tuple(voter in _killed(part) for part in faults_by_part)
        sides.setdefault((site, dies_in), []).append(voter)
    leading_sides = list(sides.values())
    if case.first.kind is FailureKind.WITNESS and case.order is PairOrder.AFTER:
        leading_sides.append([voters[-1]])  # this node would lose its vote with the witness, unless it leads

    for side in leading_sides:
        leader = usual.leader
        handover: tuple[Action, ...] = ()
        if leader not in side:
            leader = side[0]
            handover = make_leader(leader, voters, side)
        if handover:
            yield handover
        if not usual.without_vote:
            continue
        for voteless_side in sides.values():
            followers = [name for name in voteless_side if name != leader]
            is_usual = not handover and usual.without_vote in voteless_side
            if followers and not is_usual:
                yield (*handover, *take_vote(followers[0]))


def _is_clear_majority(cluster: ClusterDefinition, survivors: int) -> bool:
    """Return True if this many voters keep quorum, whichever votes dynamic quorum has removed."""
    votes = sum(node.weight for node in cluster.nodes if not node.outside)
    witness_is_dynamic = cluster.properties.dynamic_quorum and cluster.properties.dynamic_witness
    if cluster.has_witness and not witness_is_dynamic:
        votes += 1
    return 2 * survivors > votes


def make_leader(leader: str, voters: Sequence[str], peers: Collection[str] = ()) -> tuple[Action, ...]:
    """Return actions that make `leader` or one of `peers` lead: all other voters briefly lose their votes."""
    others = [name for name in reversed(voters) if name != leader and name not in peers]
    return tuple(Submit(op.SetNode(name, weight)) for weight, name in product(_WEIGHTS, others))


def take_vote(node: str) -> tuple[Action, ...]:
    """Return actions that leave `node` without a vote in a tie, because a node that has no vote is not given one."""
    return tuple(Submit(op.SetNode(node, weight)) for weight in _WEIGHTS)


def move_to_owners(lab: Lab, names: Collection[str]) -> list[Action]:
    """Return actions that move running groups to their `owner`, without the affinity rules for that time."""
    hosts = {node.id: node.name for node in lab.nodes}
    owners = {group.name: hosts[group.owner] for group in lab.groups if group.name in names and group.owner}
    return _without_rules(lab, [op.Move(name, owner, "turn-off", ignore_locked=True) for name, owner in owners.items()])


def boot_elsewhere(lab: Lab, booted_on: Iterable[tuple[str, str]]) -> list[Action]:
    """Return actions that boot each of these VMs on the given host, and then bring it back with its memory."""
    hosts = {node.id: node.name for node in lab.nodes}
    owners = {group.name: hosts[group.owner] for group in lab.groups if group.owner}
    moves = []
    for name, host in booted_on:
        if name in owners and host in hosts.values():
            moves.append(op.Move(name, host, "turn-off", ignore_locked=True))
            moves.append(op.Move(name, owners[name], "quick", ignore_locked=True))
    return _without_rules(lab, moves)


def _without_rules(lab: Lab, moves: Sequence[op.Move]) -> list[Action]:
    if not moves:
        return []
    before: list[op.Operation] = [op.RemoveAffinityRule(rule.name) for rule in lab.rules]
    after: list[op.Operation] = [op.SetAffinityRule.of(rule) for rule in lab.rules]
    if lab.properties.cluster_enforced_anti_affinity:
        before.append(op.SetCluster({"cluster_enforced_anti_affinity": False}))
        after.append(op.SetCluster({"cluster_enforced_anti_affinity": True}))
    return [Submit(operation) for operation in (*before, *moves, *after)]


def drained_by(actions: Iterable[Action]) -> list[str]:
    """Return the hosts that these actions drain."""
    operations = [action.operation for action in actions if isinstance(action, Submit)]
    return [operation.name for operation in operations if isinstance(operation, op.Pause) and operation.drain]


def _killed(faults: Sequence[Fault]) -> list[str]:
    hosts = [fault.target for fault in faults if isinstance(fault, KillProcess) and fault.nodes()]
    return list(dict.fromkeys(hosts))


def _peers(fault: Fault) -> tuple[str, ...]:
    """Return the hosts that a fault cuts its target off from."""
    return fault.ends(LinkKind.ROUTE) if isinstance(fault, CutLinks) else ()
