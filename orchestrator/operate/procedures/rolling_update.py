"""Cluster-Aware Updating: drain one node at a time, restart its host, and resume it.

A host restarts only directly after a completed drain, and only if the cluster can spare its vote. A node that has
failed is resumed, so a run never has more than one node paused. The next node waits until the cluster has recovered.

Sources: Microsoft Learn, Invoke-CauRun and "Cluster-Aware Updating advanced options and updating run profiles"; events
1018 to 1020 of Microsoft-Windows-ClusterAwareUpdating-Management, which name the reasons for which a run stops.
"""

import asyncio
import math
import shlex
from collections import Counter
from collections.abc import Sequence
from typing import Annotated, Any, Final

from model import operations as op
from model.cluster.core_groups import WITNESS
from model.cluster.definition import ClusterDefinition, NodeDefinition
from model.cluster.resources import MIN_TRIAL_S, ResourceDefinition
from model.cluster.vocabulary import (
    US_PER_S,
    DrainStatus,
    GroupState,
    NodeState,
    ResourceState,
    ServiceState,
    StoreId,
)
from model.cluster.votes import Configuration, Voter
from model.errors import Exit, Failure
from model.formats.counts import count
from model.history.facts import FactKind
from model.links.names import describe_cut_links
from model.operations.cluster import require_cluster
from model.operations.nodes import left_paused
from model.status import health
from model.values import Value, replace
from orchestrator.driver.driver import member
from orchestrator.driver.state import ProcessRole, ProcessState
from orchestrator.observe.documents.json_views import members
from orchestrator.observe.observer import Observer
from orchestrator.observe.obstacles import to_health, to_join
from orchestrator.observe.readiness import boot_allowance_s
from orchestrator.observe.snapshot import Snapshot
from orchestrator.operate.done import OperationResult, Progress, no_progress
from orchestrator.operate.faults import injection
from orchestrator.operate.operations import perform
from runtime.process.link_store import wall_clock_us

from . import update_runs
from .update_runs import NodeUpdateStatus, UpdateStatus

REJOIN_S: Final = 120.0
"""How long to wait for a node to rejoin. It normally takes seconds, but can take longer on a slow machine."""
SETTLE_S: Final = 10.0
"""How long a run waits for a healthy cluster before it refuses to begin."""
DEFAULT_RETRIES: Final = 3
MAX_RETRIES: Final = 64
TOO_MANY_FAILED: Final = "too-many-failed-nodes"
_REMEDY: Final = "fix the problems that `hvc status` and `hvc log` show, then run the update again"


class UpdateLimits(Value):
    """When a run retries and stops. The fields are the parameters of `update`."""

    max_retries_per_node: int = DEFAULT_RETRIES
    max_failed_nodes: int | None = None
    require_all_nodes_online: bool = False

    def tolerated_failures(self, nodes: int) -> int:
        """Return how many nodes of a cluster of this size may fail. Raises Failure USAGE if a limit is invalid."""
        if not 0 <= self.max_retries_per_node <= MAX_RETRIES:
            text = f"{self.max_retries_per_node} is not a valid number of retries per node"
            raise Failure(Exit.USAGE, text, f"use 0 to {MAX_RETRIES}")
        if self.max_failed_nodes is None:
            return nodes // 3
        if not 0 <= self.max_failed_nodes < nodes:
            text = f"{self.max_failed_nodes} is not a valid number of failed nodes in a cluster of {nodes}"
            raise Failure(Exit.USAGE, text, f"use 0 to {nodes - 1}")
        return self.max_failed_nodes


def order(snapshot: Snapshot) -> list[NodeDefinition]:
    """Return the members in update order: nodes with the fewest VMs first, and the leader last.

    Draining the leader transfers leadership, so updating the leader last means that leadership moves only once.
    """
    best = snapshot.best
    vms = {node.id: 0 for node in snapshot.definition.nodes}
    for group in best.groups if best is not None else ():
        if group.state is GroupState.ONLINE:
            vms[group.owner] = vms.get(group.owner, 0) + 1
    leader = 0 if best is None else best.leader
    return sorted(members(snapshot), key=lambda node: (node.id == leader, vms[node.id], node.id))


async def planned(observer: Observer, names: Sequence[str] = ()) -> list[NodeDefinition]:
    """Return the named nodes in the given order, or all members in update order. Raises Failure for a non-member."""
    snapshot = await observer.poll()
    require_cluster(snapshot.definition)
    nodes = order(snapshot)
    if not names:
        return nodes
    known = {node.id: node for node in nodes}
    selected: list[NodeDefinition] = []
    for name in names:
        found = await member(observer.driver, name, ProcessRole.NODE)
        if found.node not in known:
            text = f"{found.name} is not in the cluster"
            raise Failure(Exit.REFUSED, text, f"add it with `hvc add node {found.name}`")
        if known[found.node] not in selected:
            selected.append(known[found.node])
    return selected


async def update(
    observer: Observer,
    nodes: Annotated[Sequence[str], "The nodes to update, in order. Default: all members."] = (),
    max_retries_per_node: Annotated[int, "How often to retry a node's drain and restart, 0 to 64."] = DEFAULT_RETRIES,
    max_failed_nodes: Annotated[
        int | None, "The update stops when more nodes than this have failed. Default: a third of the members."
    ] = None,
    require_all_nodes_online: Annotated[bool, "Do not begin if a member is down."] = False,
    progress: Progress = no_progress,
) -> OperationResult:
    """Run a rolling update: drain each node in turn, restart its host, and resume it with failback.

    By default, nodes with the fewest VMs go first and the leader goes last. A node whose drain keeps failing is resumed
    without a restart, and has failed. So has a node that is down, whose roles do not come online elsewhere, do not
    return or keep failing, or whose restart has left a VM without a role off.

    Raises:
        NOT_FOUND: The lab has no such node.
        USAGE: A limit is out of range.
        REFUSED: A node is not a member, another update is in progress, the cluster is not healthy, or a restart would
            endanger quorum.
        FAILED: A node has failed, even if the update continued. The message lists the nodes that were not updated.
    """
    limits = UpdateLimits(max_retries_per_node, max_failed_nodes, require_all_nodes_online)
    started = await begin(observer, nodes, limits, progress)
    return await started.finish()


async def begin(observer: Observer, names: Sequence[str], limits: UpdateLimits, progress: Progress) -> RollingUpdate:
    """Record a new run, which the caller must `finish`. Raises Failure if it is invalid or another is in progress."""
    nodes = await planned(observer, names)
    tolerated = limits.tolerated_failures(len(members(await observer.poll())))
    return RollingUpdate(observer, nodes, limits, tolerated_failures=tolerated, progress=progress)


def down_nodes(snapshot: Snapshot) -> list[str]:
    """Return the members that are not active, or whose process does not run. A slow reply does not count."""
    running = {process.node for process in snapshot.members if process.state is ProcessState.RUNNING}
    active = {row.id for row in snapshot.nodes if row.active and row.id in running}
    return [node.name for node in members(snapshot) if node.id not in active]


def can_spare(snapshot: Snapshot, name: str) -> bool:
    """Return True if the cluster keeps quorum while this node restarts.

    Dynamic quorum may cover for this one node. With another one down, the rest must be a majority of all votes.
    """
    best = snapshot.best
    down = {*down_nodes(snapshot), *snapshot.silent}
    if best is None or not best.quorum:
        return False
    entitled = [row for row in best.nodes if (row.weight or best.disk_only) and not row.outside]
    staying = {row.id for row in entitled if row.name not in (name, *down)}
    if best.disk_only or (snapshot.properties.dynamic_quorum and not down):
        return bool(staying)
    votes = Configuration(tuple(Voter(row.id, StoreId(0)) for row in entitled), bool(best.witness))
    has_witness = best.core.resource(WITNESS).state is ResourceState.ONLINE
    return votes.is_quorum(lambda voter: voter.node in staying, witness=has_witness)


class _UpdateStopped(Failure):
    """A failure that no retry and no other node may follow."""


def _require_spare(snapshot: Snapshot, name: str) -> None:
    if can_spare(snapshot, name):
        return
    down = ", ".join(down_nodes(snapshot))
    text = f"a restart of {name} would endanger quorum" + (f" (down: {down})" if down else "")
    remedies = ["start the nodes that are down" if down else "give more nodes a vote"]
    if not snapshot.definition.has_witness:
        remedies.append("add a witness")
    remedy = ", or ".join(remedies)
    raise _UpdateStopped(Exit.REFUSED, text, remedy, code="quorum")


def _require_no_other_maintenance(snapshot: Snapshot, name: str) -> None:
    """Stop if another node is paused, because another update or an operator may be about to restart it.

    Each update pauses its node before it checks, so of two updates that share no record, at least one stops here.
    """
    paused = [node.name for node in snapshot.nodes if node.state is NodeState.PAUSED and node.name != name]
    if paused:
        text = f"{name} was not restarted, because someone has paused {', '.join(paused)} meanwhile"
        raise _UpdateStopped(Exit.REFUSED, text, "wait until that maintenance ends, then run the update again")


def _cut_links(snapshot: Snapshot) -> str:
    """Describe the cut links of the nodes that are up, or return "". A drain could move VMs behind one."""
    down = down_nodes(snapshot)
    rules = [rule for rule in snapshot.link_faults if snapshot.node_name(rule.node) not in down]
    links = describe_cut_links(snapshot.definition, rules)
    return links and health.cut_links_problem(links).text


def _problems(snapshot: Snapshot) -> list[str]:
    """Return why the cluster is not healthy, apart from its nodes that are down."""
    down = down_nodes(snapshot)
    found = [problem.text for problem in health.problems(snapshot.lab_state()) if problem.subject not in down]
    if cut := _cut_links(snapshot):
        found.append(cut)
    if not found and not snapshot.are_votes_settled:
        return ["the votes are changing"]
    return found


def _obstacles(snapshot: Snapshot, within_s: float) -> dict[str, str]:
    down = down_nodes(snapshot)
    return {subject: text for subject, text in to_health(snapshot, within_s).items() if subject not in down}


def _programs(cluster: ClusterDefinition, role: str) -> list[ResourceDefinition]:
    resources = next((group.resources for group in cluster.groups if group.name == role), ())
    return [resource for resource in resources if resource.runs_program]


def _has_checked_programs(snapshot: Snapshot, role: str) -> bool:
    """Return True if each program that a role should run has passed a health check, MIN_TRIAL_S after its start."""
    group, programs = snapshot.group(role), _programs(snapshot.definition, role)
    if group is None or not group.desired_online or not programs:
        return True
    run = snapshot.run(group)
    uptimes_us = {} if run is None else dict(run.checked_us)
    stopped = {resource.name for resource in group.resources if resource.stopped}
    wanted = (program.name for program in programs if program.name not in stopped)
    return all(uptimes_us.get(name, 0) >= MIN_TRIAL_S * US_PER_S for name in wanted)


class RollingUpdate:
    """One run. `record` is what other processes read, and is stored after each step."""

    def __init__(
        self,
        observer: Observer,
        nodes: Sequence[NodeDefinition],
        limits: UpdateLimits,
        *,
        tolerated_failures: int,
        progress: Progress,
    ) -> None:
        self.record = update_runs.begin(observer.driver.host_data, [node.name for node in nodes])
        self.warnings: list[str] = []
        self._observer = observer
        self._nodes = nodes
        self._limits = limits
        self._tolerated_failures = tolerated_failures
        self._progress = progress
        self._unclustered: dict[str, str] = {}  # the VMs that a restart has stopped, and their hosts

    async def finish(self) -> OperationResult:
        """Update the nodes, and record the result. Raises Failure unless every node has succeeded."""
        try:
            await self._update_all()
        except Failure as error:
            raise self._fail(UpdateStatus.FAILED, error) from None
        except BaseException:
            self._store(self.record.interrupted())
            raise
        if failed := self.record.names(NodeUpdateStatus.FAILED):
            text = f"the update has failed on {len(failed)} of {count(len(self._nodes), 'node')}"
            status = UpdateStatus.PARTIALLY_FAILED if len(failed) < len(self._nodes) else UpdateStatus.FAILED
            raise self._fail(status, Failure(Exit.FAILED, text))
        self._store(self.record.ended(UpdateStatus.SUCCEEDED))
        return OperationResult(f"{count(len(self._nodes), 'node')} updated", warnings=tuple(self.warnings))

    async def _update_all(self) -> None:
        if self._limits.require_all_nodes_online and (down := down_nodes(await self._observer.poll_all())):
            text = f"all nodes must be online, but these are down: {', '.join(down)}"
            raise Failure(Exit.REFUSED, text, f"start them, as with `hvc start {down[0]}`", code="node-down")
        snapshot = await self._until_healthy(SETTLE_S)
        self._fail_down_nodes(snapshot)
        for node in self._nodes:
            if node.name not in self.record.names(NodeUpdateStatus.WAITING):
                continue
            _require_spare(snapshot, node.name)
            before, began_us = snapshot, wall_clock_us()
            await self._update_node(node)
            self._require_few_failures()
            snapshot = await self._until_healthy(REJOIN_S + await boot_allowance_s(self._observer.driver))
            if node.name in self.record.names(NodeUpdateStatus.SUCCEEDED):
                await self._check_roles(node, before, began_us)
            self._fail_if_vms_stay_off(snapshot, node.name)
            self._fail_down_nodes(snapshot)
        self.warnings += snapshot.reported_problems()

    async def _check_roles(self, node: NodeDefinition, before: Snapshot, began_us: int) -> None:
        """Fail a node if a role that it had keeps failing, passes no health check, or has failed over.

        Such a role looks healthy between two failures. One that was moved elsewhere on purpose only gets a warning.
        """
        roles = [group.name for group in before.groups if group.owner == node.id and group.state is GroupState.ONLINE]
        after = await self._until_programs_checked(roles)
        starts = {other: reply.last_fact + 1 for other, reply in before.replies.items() if other != node.id}
        failures: Counter[str] = Counter()
        for fact in await self._observer.all_facts(starts=starts):
            if fact.kind == FactKind.RESOURCE_FAILED.name and fact.wall_us >= began_us:
                failures[fact.about.get("group", "")] += 1

        problems: dict[str, str] = {}
        for role in filter(None, map(after.group, roles)):
            is_away = role.owner != node.id
            is_checked = _has_checked_programs(after, role.name)
            if failures[role.name] > (1 if is_checked and not is_away else 0):
                problems[role.name] = "failed after the drain"
            elif not is_checked:
                problems[role.name] = "has not passed a health check"
            elif failures[role.name]:
                self.warnings.append(f"{role.name} failed once while {node.name} was updated, and has restarted")
            elif is_away:
                self.warnings.append(f"{role.name} is on {after.node_name(role.owner)}, and no longer on {node.name}")
        if problems:
            texts = ", and ".join(f"{name} {problem}" for name, problem in problems.items())
            first = shlex.quote(next(iter(problems)))
            self._fail_node(node.name, f"it has restarted, but {texts}; see `hvc why {first}`")

    async def _until_programs_checked(self, roles: Sequence[str]) -> Snapshot:
        """Return a snapshot once the programs of these roles have passed a health check, or should have.

        A program that exits after a few seconds is Online until then. The wait allows for one restart.
        """
        cluster = self._observer.driver.definition
        programs = [program for role in roles for program in _programs(cluster, role)]
        interval_ms = max((program.check_interval_ms for program in programs), default=0)
        trial_s = MIN_TRIAL_S + cluster.timing().of_ms(interval_ms) / US_PER_S
        clock = asyncio.get_running_loop().time
        end = clock() + 2 * trial_s + SETTLE_S

        def has_ended(now: Snapshot) -> bool:
            return all(_has_checked_programs(now, role) for role in roles) or clock() >= end

        return await self._observer.until(has_ended, "a health check of the roles", math.inf, needs_quorum=True)

    def _fail_if_vms_stay_off(self, snapshot: Snapshot, name: str) -> None:
        """Fail a node if its restart has stopped VMs without a role, and they do not start by themselves."""
        stopped = (snapshot.group(vm) for vm, host in self._unclustered.items() if host == name)
        if off := [vm.name for vm in stopped if vm is not None and not vm.desired_online]:
            remedy = f"`hvc power {shlex.quote(off[0])} start`, and set AutomaticStartAction"
            self._fail_node(name, f"its restart has left {', '.join(off)} off; run {remedy}")

    def _fail_down_nodes(self, snapshot: Snapshot) -> None:
        """Fail the nodes that are down, even if their turn has passed or not come. Raises Failure if too many are."""
        down = down_nodes(snapshot)
        for node in self.record.nodes:
            if node.name in down and node.status is not NodeUpdateStatus.FAILED:
                self._fail_node(node.name, f"{node.name} is down")
        self._require_few_failures()

    def _require_few_failures(self) -> None:
        failed = len(self.record.names(NodeUpdateStatus.FAILED))
        if failed > self._tolerated_failures:
            text = f"the update has failed on {count(failed, 'node')}, and the limit is {self._tolerated_failures}"
            raise Failure(Exit.FAILED, text, code=TOO_MANY_FAILED)

    async def _until_healthy(self, deadline_s: float) -> Snapshot:
        try:
            return await self._observer.until(
                lambda now: not _problems(now), "a healthy cluster", deadline_s, clients=True, obstacles=_obstacles
            )
        except Failure as error:
            snapshot = await self._observer.snapshot(retry=True)
            problems = _problems(snapshot)
            text = f"the cluster is not healthy: {health.summarize(problems, 3) or error.text}"
            witness = snapshot.definition.file_witness
            if witness is not None and health.NO_WITNESS_VOTE.text in problems:
                # The cluster retries a failed witness only after WitnessRestartInterval.
                name = shlex.quote(witness.resource_name)
                remedy = f"repair the witness, then run `hvc online {name} --kind resource`"
                raise Failure(Exit.REFUSED, text, remedy) from None
            raise Failure(Exit.REFUSED, text) from None

    async def _update_node(self, node: NodeDefinition) -> None:
        """Update a node or record its failure. Either way, try not to leave it paused."""
        try:
            await self._restart_with_retries(node)
            await self._fail_back(node.name)
        except Failure as error:
            self._fail_node(node.name, error.text)
            if error.code != "draining":  # otherwise someone else has paused it
                await self._resume_failed(node.name)
            if isinstance(error, _UpdateStopped):
                raise
        else:
            self._note(node.name, status=NodeUpdateStatus.SUCCEEDED)
            self._progress(f"{node.name}: resumed")

    async def _fail_back(self, name: str) -> None:
        self._note(name, status=NodeUpdateStatus.RESUMING)
        self._progress(f"{name}: failing back")
        try:
            await perform(self._observer, op.Resume(name, "immediate"))
        except Failure as error:
            raise error.reworded(f"it has restarted, but its failback has failed: {error.text}", error.remedy) from None

    async def _resume_failed(self, name: str) -> None:
        try:
            await perform(self._observer, op.Resume(name))
        except Failure as error:
            text = f"{name} may still be paused: {error.text}"
            raise Failure(Exit.FAILED, text, f"see `hvc status`; then `hvc resume {name}`") from None
        self._progress(f"{name}: resumed after its failure")

    async def _restart_with_retries(self, node: NodeDefinition) -> None:
        attempts = 1 + self._limits.max_retries_per_node
        for attempt in range(1, attempts + 1):
            self._note(node.name, status=NodeUpdateStatus.SUSPENDING, attempts=attempt)
            try:
                await self._drain_and_restart(node)
                return
            except Failure as error:
                # A role has gone down and left the node, so another drain would succeed and hide the outage.
                if attempt == attempts or isinstance(error, _UpdateStopped) or error.code == "arrival-failed":
                    raise
                self._progress(f"{node.name}: attempt {attempt} of {attempts} failed: {error.text}")
            await asyncio.sleep(self._observer.driver.definition.timing().looks_alive / US_PER_S)

    async def _drain_and_restart(self, node: NodeDefinition) -> None:
        observer = self._observer
        try:
            await perform(observer, op.Pause(node.name, drain=True), progress=self._progress)
        except Failure as error:
            if error.code == "draining":
                raise _UpdateStopped(error.status, error.text, error.remedy, code=error.code) from None
            # The run resumes the node after its last attempt.
            raise error.reworded(error.text.replace(f"; {left_paused(node.name)}", ""), error.remedy) from None
        self._progress(f"{node.name}: drained")

        # A drain can take minutes, in which another node may have failed or an operator may have resumed this one.
        before = await observer.poll_all()
        drained = before.node(node.id)
        if drained is None or node.name in down_nodes(before):
            raise Failure(Exit.FAILED, f"{node.name} is down")
        if drained.drain is not DrainStatus.COMPLETED:
            raise Failure(Exit.FAILED, f"{node.name} is no longer drained")
        if cut := _cut_links(before):
            raise Failure(Exit.FAILED, f"{node.name} was not restarted, because {cut}")
        _require_no_other_maintenance(before, node.name)
        _require_spare(before, node.name)

        for group in before.groups:
            if group.owner == node.id and not group.clustered and group.state is GroupState.ONLINE:
                self._unclustered[group.name] = node.name
                self.warnings.append(f"{group.name} is not clustered, and was down while {node.name} restarted")
                self._progress(f"{node.name}: {group.name} is not clustered, and stops for the restart")
        self._note(node.name, status=NodeUpdateStatus.RESTARTING)
        await injection.restart(observer, node.name)

        def rejoined(snapshot: Snapshot) -> bool:
            reply, row = snapshot.replies.get(node.id), snapshot.node(node.id)
            if reply is None or row is None:
                return False
            is_back = reply.incarnation > drained.incarnation and reply.service is ServiceState.UP
            return is_back and row.active

        await observer.until(rejoined, f"{node.name} to rejoin the cluster", REJOIN_S, obstacles=to_join(node.name))
        self._progress(f"{node.name}: restarted")

    def _fail_node(self, name: str, reason: str) -> None:
        self._note(name, status=NodeUpdateStatus.FAILED, error=reason)
        self._progress(f"{name}: failed: {reason}")

    def _fail(self, status: UpdateStatus, error: Failure) -> Failure:
        """Record the end of the run, and return its failure, which also says what became of the nodes."""
        failed = [node for node in self.record.nodes if node.error not in ("", error.text)]
        parts = [error.text, *(f"{node.name} failed: {node.error}" for node in failed)]
        if skipped := self.record.names(NodeUpdateStatus.WAITING):
            parts.append(f"not updated: {', '.join(skipped)}")
        elif len(self.record.names(NodeUpdateStatus.SUCCEEDED)) == len(self._nodes):
            parts.append("every node had been updated by then")
        text = "; ".join(parts)
        self._store(self.record.ended(status, text, error.reported_code))
        return error.reworded(text, error.remedy or _REMEDY)

    def _note(self, name: str, **changes: Any) -> None:
        nodes = list(self.record.nodes)
        at = [node.name for node in nodes].index(name)
        nodes[at] = replace(nodes[at], changed_us=wall_clock_us(), **changes)
        self._store(replace(self.record, nodes=tuple(nodes)))

    def _store(self, record: update_runs.UpdateRun) -> None:
        self.record = replace(record, changed_us=wall_clock_us())
        update_runs.store(self._observer.driver.host_data, self.record)
