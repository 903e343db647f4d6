"""Assesses a lab: gives each case a verdict that holds for every leader and every order of placement.

`membership` decides which hosts remain and whether they have quorum, `failover` what hvcluster's leader then does with
the VMs, and `verdicts` whether another order of placement could end differently. The few faults that these do not
cover, and labs with a guest cluster, take the first two answers from the full simulation.
"""

from collections import Counter, deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import cached_property
from itertools import chain
from typing import Final

from model.cluster.definition import Role
from model.cluster.vocabulary import NodeId
from model.formats.wording import listed
from model.lab.lab import Lab
from model.values import replace
from node.core.placement.joint_moves import bound
from sim.faults.run_seed import infrequent_gc

from .any_placement import AnyPlacement
from .assumptions import may_lack_facts, qualify, unsimulated_keys, why_witness_is_doubtful, with_start_shortage
from .cases import cases_of, catalogue_of, catalogue_of_case, cuts_vm_network
from .conditions import stages_of
from .damage import NeedsSimulation
from .failover import Failovers
from .manual_groups import with_manual_groups_down
from .orders.placement import HostLoss, with_known_hosts
from .orders.search import never_short
from .real_cluster import with_failed_parts
from .result import Assessment, CaseResult, FailureCase, PairOrder, PlacementScope, Verdict
from .simulation import Progress, Simulator, assessment_of
from .start_state import StartState
from .verdicts import NO_OWNERS, ConditionRun, failed_starts, result_of

INTERIM_GROWTH: Final = 1.1
"""An interim result is reported when the number of cases has grown by this factor, which bounds their cost."""
MAX_FAILBACK_PLACEMENTS: Final = 8
"""How many of the placements that failbacks can lead to are assessed. The first has all the failbacks that fit now."""
TOO_MANY_FAILBACKS: Final = (
    "Coming failbacks can lead to too many placements to try, and the cluster may not survive this in some. Add "
    "memory, or move those VMs to their preferred owners."
)
ANY_HOST: Final = (
    "A VM that has no `owner`, or may not fit on it, can be on any host before the failure. Set `owner` to where each "
    "VM runs."
)
DRAINED_AGAIN: Final = (
    "If the failure interrupts a live migration, the VM keeps running and the drain fails. The result is that of "
    "starting the drain again."
)
GUESTS_MAY_MEET: Final = (
    "The first failure may put several nodes of the guest cluster on the host that fails next. Only the hosts that "
    "hvcluster chooses were tried."
)


class Assessor:
    """A lab that has started, and answers for any number of its cases.

    A case is survived only if it still is after one round of the load balancer, after the failbacks that are still
    to come, and after the VMs have followed their volumes to their sites. Each is left out if the lab `is_balanced`,
    `has_failed_back` or `has_followed` already.

    Attributes:
        own_placement: Where hvcluster runs the VMs before any case.
        placement: What the verdicts start from. Without `start`, VMs float unless the lab file says where they run.
        already_down: The VMs that should run but do not.
        balancer_moves: The new host of each VM that the load balancer would move from that placement.
        failback_moves: The same for the VMs that can fail back, or that a rule ties to those.
        site_moves: The same for the VMs that run outside the site of their volume.

    Raises:
        NoQuorum: The cluster has no quorum to begin with.
    """

    def __init__(
        self,
        lab: Lab,
        start: StartState | None = None,
        *,
        is_balanced: bool = False,
        has_failed_back: bool = False,
        has_followed: bool = False,
    ) -> None:
        is_placed = start is not None and start.is_placed
        self._given_start = start
        start = with_failed_parts(lab, start)
        self._lab, self._start = lab, start
        self._cluster, self._catalogue = lab.definition(""), catalogue_of(lab)
        self._timing = self._cluster.timing()
        self._losses: dict[FailureCase, list[tuple[HostLoss, ...]]] = {}  # of each case that `result` has computed
        self._failovers: Failovers | None = None
        with suppress(NeedsSimulation):
            self._failovers = None if lab.nested else Failovers(lab, start)
        started = self._failovers or self._simulator
        assumed = {vm.name for vm in lab.vms if vm.owner_assumed}
        self.placement = started.placement if is_placed else with_known_hosts(started.placement, assumed)
        floating = {vm.name for alike in self.placement.floating for vm in alike}
        if self._failovers is not None and not self.placement.agrees_with(started.placement):
            started = self._failovers = Failovers(lab, start, last=floating)
        self.own_placement, self.already_down = started.placement, started.already_down
        running = {*started.placement.owners(), *floating} - {vm.name for vm in self.already_down}
        self._witness_doubt = why_witness_is_doubtful(lab, start, running)
        self._nested_nodes_float = any(node.name in floating for nested in lab.nested[:1] for node in nested.nodes)
        moves = started.balancing if lab.properties.auto_balancer_mode and not is_balanced else ()
        self.balancer_moves = {move.group: move.target for move in moves if move.group not in floating}
        self.failback_moves = {move.group: move.target for move in started.failbacks if move.group not in floating}
        following = () if has_followed else started.site_moves
        self.site_moves = {move.group: move.target for move in following if move.group not in floating}
        self._has_failed_back = has_failed_back
        self._done = {"is_balanced": is_balanced, "has_failed_back": has_failed_back, "has_followed": has_followed}

    def _after(self, moves: Mapping[str, NodeId], **done: bool) -> Assessor:
        """Return the assessor of the placement that `moves` lead to."""
        return Assessor(_with_owners(self._lab, moves), self._given_start, **(self._done | done))

    @cached_property
    def _followed(self) -> Assessor:
        """The assessor of the placement that storage affinity leads to."""
        return self._after(self.site_moves, has_followed=True)

    @cached_property
    def _balanced(self) -> Assessor:
        """The assessor of the placement that the load balancer leads to."""
        return self._after(self.balancer_moves, is_balanced=True)

    @cached_property
    def _failed_back(self) -> list[tuple[Mapping[str, NodeId], Assessor]]:
        """The moves of each placement that failbacks can lead to, and its assessor. One may make room for another.

        The list has one more than MAX_FAILBACK_PLACEMENTS if that limit has cut it short.
        """
        found: list[tuple[Mapping[str, NodeId], Assessor]] = []
        ahead = deque(() if self._has_failed_back else self._next_failbacks({}))
        while ahead and len(found) <= MAX_FAILBACK_PLACEMENTS:
            moves = ahead.popleft()
            if any(moves == known for known, _ in found):
                continue
            assessor = self._after(moves, has_failed_back=True)
            found.append((moves, assessor))
            ahead.extend(assessor._next_failbacks(moves))
        return found

    def _next_failbacks(self, earlier: Mapping[str, NodeId]) -> Iterator[Mapping[str, NodeId]]:
        """Yield the `earlier` moves with all failbacks, and then with each one and the VMs that are tied to it."""
        if self.failback_moves:
            yield {**earlier, **self.failback_moves}
        for name in self.failback_moves:
            tied = {name, *bound(name, self.placement.nodes.bonds, together=True)}
            yield {**earlier, **{vm: host for vm, host in self.failback_moves.items() if vm in tied}}

    def _risks_of_moves(self, case: FailureCase, losses: Iterable[Sequence[HostLoss]]) -> tuple[str, ...]:
        """Return a sentence if the cluster, by itself, ends the placement in which a case is survived.

        `losses` has the hosts that the case takes away, for each of its runs.
        """
        if self.site_moves and not self._followed.survives(case):
            remedy = "Add memory, or change the `site` of the volume."
            return (self._describe_risk("Storage affinity", self.site_moves, remedy),)
        if self.balancer_moves and not self._balanced.survives(case):
            remedy = "Add memory, or set `auto_balancer_mode = 0`."
            return (self._describe_risk("The load balancer", self.balancer_moves, remedy),)
        for moves, assessor in self._failed_back:
            if not assessor.survives(case):
                remedy = "Add memory, or change `preferred` or `auto_failback`."
                return (self._describe_risk("Failback", moves, remedy),)
        is_cut_short = len(self._failed_back) > MAX_FAILBACK_PLACEMENTS
        if is_cut_short and not all(self._anywhere.survives(tuple(lost)) for lost in losses):
            return (TOO_MANY_FAILBACKS,)
        return ()

    @cached_property
    def _anywhere(self) -> AnyPlacement:
        return AnyPlacement(self._lab, self.own_placement)

    def _describe_risk(self, mover: str, moves: Mapping[str, NodeId], remedy: str) -> str:
        described = listed([f"{name} to {self._cluster.node_name(host)}" for name, host in moves.items()])
        return f"{mover} will move {described}, and the cluster may then not survive this. {remedy}"

    @cached_property
    def _simulator(self) -> Simulator:
        return Simulator(self._lab, self._start)

    def runs(self, case: FailureCase) -> list[ConditionRun]:
        """Return what hvcluster's own leader does in a case. Raises ValueError if the lab lacks a part of the case."""
        return self._computed(case) or self._simulator.runs(case)

    def _computed(self, case: FailureCase) -> list[ConditionRun]:
        """Return the runs of a case, or none if it needs the full simulation."""
        catalogue = catalogue_of_case(self._lab, self._catalogue, case)
        if self._failovers is not None:
            with suppress(NeedsSimulation):
                return self._failovers.runs(catalogue, case, stages_of(self._cluster, catalogue, case, ()))
        return []

    def survives(self, case: FailureCase) -> bool:
        """Return `result(case).survives`. For the failure of hosts alone, this is often much faster."""
        losses = None
        if self._failovers is not None and not (self._witness_doubt or may_lack_facts(self._lab, self._timing)):
            catalogue = catalogue_of_case(self._lab, self._catalogue, case)
            losses = self._failovers.only_loses_hosts(stages_of(self._cluster, catalogue, case, ()))
        if (
            losses is not None
            and never_short(self.placement, losses)
            and not any(failed_starts(self.placement, losses))
        ):
            return not self._risks_of_moves(case, [losses])
        return self.result(case).survives

    def result(self, case: FailureCase) -> CaseResult:
        """Return the result of a case. Raises ValueError if the lab lacks a part of the case."""
        computed = self._computed(case)
        if computed:
            self._losses[case] = [tuple(run.losses) for run in computed]
        runs = computed or self._simulator.runs(case)
        result = result_of(case, [self._from_any_placement(run) for run in runs])
        result = with_manual_groups_down(self._lab, self._start, result)
        if self.placement.floating and result.verdict is Verdict.DEPENDS:
            result = replace(result, assumptions=(*result.assumptions, ANY_HOST))
        if case.order is PairOrder.DURING:
            result = replace(result, assumptions=(*result.assumptions, DRAINED_AGAIN))
        if self._nested_nodes_float and result.worst.quorum and any(run.losses for run in runs):
            result = replace(result, not_assessed=(NO_OWNERS,))
        if self._lab.nested and result.survives and any(len(run.losses) > 1 for run in runs):
            result = replace(result, not_assessed=(GUESTS_MAY_MEET,))
        if not computed and result.survives:
            result = replace(result, not_assessed=tuple(unsimulated_keys(self._lab, result)))
        if result.survives:
            result = replace(result, not_assessed=self._risks_of_moves(case, [run.losses for run in runs]))
        result = replace(result, cuts_vm_network=cuts_vm_network(self._lab, case))
        return qualify(self._lab, self._timing, result, self._witness_doubt)

    def scope_of(self, results: Iterable[CaseResult]) -> PlacementScope | None:
        """Return the placements for which the survived ones of this assessor's `results` hold, or None without any."""
        survived = [result.case for result in results if result.survives]
        if not survived:
            return None
        if any(case not in self._losses for case in survived):
            return PlacementScope.TODAY  # the full simulation starts from one placement
        distinct = dict.fromkeys(chain.from_iterable(self._losses[case] for case in survived))
        return PlacementScope.ANY if all(map(self._anywhere.survives, distinct)) else PlacementScope.TODAY

    def _from_any_placement(self, run: ConditionRun) -> ConditionRun:
        nodes = replace(self.placement.nodes, groups=run.placement.nodes.groups)
        misplaced = not run.outcome.survives and not self.placement.agrees_with(run.placement)
        return replace(run, placement=replace(self.placement, nodes=nodes), misplaced=misplaced)


def _with_owners(lab: Lab, owners: Mapping[str, NodeId]) -> Lab:
    def moved(role: Role) -> Role:
        return replace(role, owner=owners.get(role.name, role.owner))

    vms = tuple(replace(vm, role=moved(vm.role)) for vm in lab.vms)
    return replace(lab, vms=vms, roles=tuple(map(moved, lab.roles)))


@infrequent_gc()
def assess(
    lab: Lab,
    cases: Iterable[FailureCase] | None = None,
    *,
    depth: int = 1,
    start: StartState | None = None,
    progress: Progress | None = None,
    interim: Callable[[Assessment], None] | None = None,
    with_scope: bool = False,
) -> Assessment:
    """Return what each failure of a lab does to quorum and to the VMs. The result is deterministic.

    Args:
        lab: The cluster. Its `time_scale` is ignored.
        cases: The cases to assess; by default `cases_of(lab, depth)`.
        start: The state of a running lab. By default the cluster has just formed.
        interim: Receives the results so far.
        with_scope: Whether to check if "survives" also holds after the VMs have moved. See `Assessment.scope`.

    Raises:
        ValueError: A case names a part that the lab does not have.
        NoQuorum: The cluster has no quorum to begin with.
    """
    chosen = cases_of(lab, depth) if cases is None else tuple(dict.fromkeys(cases))
    report = progress or (lambda _done, _total: None)
    report(0, 0)
    assessor = Assessor(with_start_shortage(lab), start)
    results: dict[FailureCase, CaseResult] = {}
    reported = 0
    for case in _kinds_in_turn(chosen):
        results[case] = assessor.result(case)
        report(len(results), len(chosen))
        if interim is not None and len(results) > reported * INTERIM_GROWTH:
            reported = len(results)
            interim(assessment_of(lab, results.values(), assessor.already_down))
    assessment = assessment_of(lab, (results[case] for case in chosen), assessor.already_down)
    return replace(assessment, scope=assessor.scope_of(assessment.results)) if with_scope else assessment


def _kinds_in_turn(cases: Sequence[FailureCase]) -> list[FailureCase]:
    """Order cases so that each kind of single failure appears early in the interim results, and pairs come last."""
    seen: Counter[object] = Counter()

    def rank(case: FailureCase) -> tuple[int, int]:
        kinds = tuple(part.kind for part in case.parts)
        seen[kinds] += 1
        return len(kinds), seen[kinds]

    return sorted(cases, key=rank)


@infrequent_gc()
def survives(lab: Lab, cases: Iterable[FailureCase]) -> bool:
    """Return True if every VM starts and every case has the verdict that the cluster survives."""
    assessor = Assessor(lab)
    return not assessor.already_down and all(assessor.survives(case) for case in cases)


def misplaced(lab: Lab, start: StartState) -> list[str]:
    """Return the `running` groups that a new cluster would not start on their `owner`."""
    if not start.running:
        return []
    hosts = Assessor(lab, StartState(start.requests, start.leader)).own_placement.owners()
    return [group.name for group in lab.groups if group.name in start.running and hosts.get(group.name) != group.owner]


def placed(lab: Lab) -> Lab:
    """Return the lab with the `owner` of each VM set to the host on which it starts."""
    hosts = {vm.name: host for host, vms in Assessor(lab).own_placement.running.items() for vm in vms}
    return replace(
        lab,
        vms=tuple(
            replace(vm, owner_assumed=False, role=replace(vm.role, owner=hosts.get(vm.name, vm.role.owner)))
            for vm in lab.vms
        ),
    )
