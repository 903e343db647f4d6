"""The steps and expectations of scenarios, which run in the simulator or on real processes.

Durations are in seconds at time_scale 1.0; the runner scales them.
"""

import math
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Final

from model.cluster.properties import Timing
from model.cluster.vocabulary import MigrationState
from model.history.fact_codes import FactCode
from model.history.facts import FactKind
from model.history.recorded import RecordedFact
from model.status.cluster_view import ClusterView
from model.status.health import LabState
from model.status.served import why_unserved
from model.status.view import GroupView, RunPhase, View
from model.values import replace

from .actions import Action, Submit

OK: Final = "ok"
"""The code of the reply to a request that succeeded."""
ANY_REPLY: Final = ("any",)
"""As a step's `reply`, this accepts every result. It is meant for generated scenarios."""
NO_WITNESS: Final = "none"
_SILENT: Final = "did not reply to the status query"
NO_LEADER: Final = "no node leads"
"""How the result of `unmet` begins if only a leader could tell."""
_LIVE_MIGRATION: Final = {
    MigrationState.SETUP: "starting",
    MigrationState.DATA_TRANSFER: "copying",
    MigrationState.MOVE: "paused",
    MigrationState.CANCELED: "cancelled",
    MigrationState.FAILURE: "failed",
}
_STARTED_BY: Final[dict[str, str]] = {FactCode.RESUMED: "live", FactCode.RESTORED: "quick", FactCode.BOOTED: "none"}
MIGRATIONS: Final = (*_LIVE_MIGRATION.values(), *_STARTED_BY.values())
"""The values of the expectation `migration`."""


class ScenarioError(ValueError):
    """The scenario file is invalid. `problems` is never empty; each has the form "LINE: problem; remedy"."""

    def __init__(self, file: str, problems: Iterable[str]) -> None:
        self.file = file
        self.problems = tuple(problems)
        count = len(self.problems)
        head = f"{file} has {count} problem{'s' if count > 1 else ''}; nothing was started"
        super().__init__("\n".join([head, *(f"{file}:{problem}" for problem in self.problems)]))


@dataclass(frozen=True, slots=True)
class Expectation:
    """Conditions that must become true within `within_s` or, if `hold` is set, stay true for that long.

    Lists of VMs may be ("all",). `stayed`, `moved`, `restarted`, `refused` and `logged` are relative to the last
    `remember` step.

    - `online`: VMs that are online and run on exactly one node.
    - `lun`: the LUN that holds the disks of the VMs in `online`.
    - `migration`, `storage_migration`: the stage or outcome of the latest such migration of the VMs in `online`.
    - `stayed`: VMs whose owner and fencing token have not changed.
    - `moved`, `restarted`: VMs that are online with a newer token, on another node or the same node respectively.
    - `down`: VMs that run on no node, and are Offline or Failed if the cluster has a leader.
    - `served`, `unserved`: VMs that are, or are not, served as `model.status.served` defines it.
    - `not_on`: nodes that own no online VM. `off`: nodes that run no VM.
    - `node`, `state`: a node's state in the cluster database.
    - `refused`: nodes from which the array has rejected a write.
    - `healthy`: `model.status.health` finds no problem.
    - `witness`: the cluster's witness in the form of `witness_label`. Unless it is NO_WITNESS, a node must hold it.
    - `answered`: every request of the steps so far has its reply.
    - `logged`: ids of events that a running node of the host cluster has logged.
    """

    within_s: float
    hold: bool = False
    online: tuple[str, ...] = ()
    stayed: tuple[str, ...] = ()
    moved: tuple[str, ...] = ()
    restarted: tuple[str, ...] = ()
    down: tuple[str, ...] = ()
    served: tuple[str, ...] = ()
    unserved: tuple[str, ...] = ()
    not_on: tuple[str, ...] = ()
    off: tuple[str, ...] = ()
    node: str = ""
    state: str = ""
    refused: tuple[str, ...] = ()
    healthy: bool = False
    lun: int | None = None
    migration: str = ""
    storage_migration: str = ""
    witness: str = ""
    answered: bool = False
    logged: tuple[int, ...] = ()

    def at_risk(self, *, of_loss: bool, of_return: bool, of_move: bool) -> Expectation:
        """Return only the conditions that say that such a change has not happened.

        A loss takes health and service away, and a return brings back a node or a VM. Either can also move groups.
        """
        kept = Expectation(self.within_s)
        if of_loss or of_return or of_move:
            kept = replace(kept, stayed=self.stayed, not_on=self.not_on, off=self.off)
        if of_loss:
            kept = replace(kept, healthy=self.healthy, served=self.served, online=self.online, witness=self.witness)
        if of_return:
            kept = replace(kept, down=self.down)
        if (of_loss and self.state == "UP") or (of_return and self.state in ("DOWN", "PAUSED")):
            kept = replace(kept, node=self.node, state=self.state)
        return kept


@dataclass(frozen=True, slots=True)
class ScenarioStep:
    """A step can inject a fault or submit an operation, wait, check an expectation, and `remember` the current state.

    `at_us` is the time since the lab started, or None if the step runs right after the previous one. `reply`
    lists the acceptable replies to the step's request; see `replies`.
    """

    action: Action | None = None
    at_us: int | None = None
    wait_s: float = 0.0
    expect: Expectation | None = None
    remember: bool = False
    reply: tuple[str, ...] = (OK,)


def accepting_any_reply(step: ScenarioStep) -> ScenarioStep:
    """Return the step with no expectation about the reply to its request, if it sends one."""
    return replace(step, reply=ANY_REPLY) if isinstance(step.action, Submit) else step


@dataclass(frozen=True, slots=True)
class GroupObservation:
    """A group's observed state, owner and fencing token. Migrations are observed only for expectations about them."""

    state: str
    owner: str
    fencing_token: int
    lun: int | None = field(default=None, compare=False)
    migration: str = field(default="", compare=False)
    storage_migration: str = field(default="", compare=False)
    key: str = field(default="", compare=False)
    """Tells a group from an earlier one of the same name; see `Role.key`."""
    storage_token: int = field(default=0, compare=False)
    """Tells a storage migration from an earlier one."""
    start_token: int = field(default=0, compare=False)
    """The fencing token of the latest instance that did not take over a running one, as in a live migration."""
    last_change: tuple[int, str] = field(default=(0, ""), compare=False)
    """When a resource of this role last changed its state, on the clock of `Observation.at_us`, and which one."""

    def __str__(self) -> str:
        return f"{self.state.lower()} on {self.owner} (fencing token {self.fencing_token})"


@dataclass(frozen=True, slots=True)
class Observation:
    """A snapshot of a lab. `running` maps each VM to the nodes that currently run it."""

    groups: Mapping[str, GroupObservation] = field(default_factory=dict)
    nodes: Mapping[str, str] = field(default_factory=dict)
    running: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    refused_at_us: Mapping[str, int] = field(default_factory=dict)
    """When the array last rejected a write of each node, on the clock of `at_us`. Only if an expectation asks."""
    why_unserved: Mapping[str, str] = field(default_factory=dict)
    """For every VM and role, why it is not served, or "" if it is. Empty if clients were not checked."""
    problems: tuple[str, ...] | None = None
    """The result of `model.status.health.reported_problems`; None if health was not checked."""
    silent: frozenset[str] = frozenset()
    """Running nodes that did not reply. `running` says nothing about them."""
    lacks_leader: bool = False
    """One of a lab's two clusters has no leader, so `groups` and `nodes` lack those of that cluster."""
    witness: str = ""
    """The host cluster's witness in the form of `witness_label`; "" without a leader."""
    witness_held: bool = False
    unanswered: tuple[int, ...] = ()
    """The numbers of the steps whose request has no reply yet."""
    at_us: int = 0
    logged_at_us: Mapping[int, int] = field(default_factory=dict)
    """When each event id was last logged, on the clock of `at_us`. Empty unless an expectation asks for events."""
    loss_shows_us: float = math.inf
    """How long a fault may take to cost health or service, if the lab's present timing is known."""
    incarnations: Mapping[str, int] = field(default_factory=dict)
    """The incarnation of each active member. It changes when the node joins again."""


OBSERVED_FACTS: Final = (FactKind.VM_ONLINE, FactKind.RESOURCE_CHANGED)


class _GroupHistory:
    """How each instance of a VM came online, and when the resources of roles changed their states."""

    def __init__(self, facts: Iterable[RecordedFact]) -> None:
        self.online_codes: dict[tuple[str, int], str] = {}  # by name and fencing token
        self.start_tokens: dict[str, int] = {}
        self._changed_at_us: dict[str, int] = {}  # by the resource's name, which is unique in a cluster
        for fact in facts:
            if fact.kind == FactKind.RESOURCE_CHANGED.name:
                resource = fact.about["resource"]
                self._changed_at_us[resource] = max(fact.wall_us, self._changed_at_us.get(resource, 0))
            elif fact.kind == FactKind.VM_ONLINE.name:
                name, token = fact.about["group"], fact.number("fencing_token")
                self.online_codes[name, token] = fact.code
                if fact.code in (FactCode.BOOTED, FactCode.RESTORED):
                    self.start_tokens[name] = max(token, self.start_tokens.get(name, 0))

    def last_change(self, group: GroupView) -> tuple[int, str]:
        changes = ((self._changed_at_us.get(resource.name, 0), resource.name) for resource in group.resources)
        return max(changes, default=(0, ""))


def observation_of(cluster: ClusterView, facts: Iterable[RecordedFact]) -> Observation:
    """Return the part of an observation that the nodes report.

    The `facts` of the kinds in `OBSERVED_FACTS` tell what the cluster database does not record: whether a VM really
    kept its memory, and when a role's resource last changed its state.
    """
    groups, running = {}, dict[str, tuple[str, ...]]()
    keys = {role.name: role.key for role in cluster.definition.groups}
    roles = {role.name for role in cluster.definition.groups if role.resources}
    past = _GroupHistory(facts)
    for group in cluster.groups if cluster.quorum else ():  # without quorum, the last known states may be stale
        migration = ""
        if (own := cluster.on_owner(group)) is not None:
            started = past.online_codes.get((own.name, own.fencing_token), "")
            migration = _LIVE_MIGRATION.get(own.migration) or _STARTED_BY.get(started, "")
        # The owner may still report the previous storage migration.
        storage = "" if group.storage_move is None else group.storage_move.state.value
        groups[group.name] = GroupObservation(
            group.state.name,
            cluster.node_name(group.owner),
            group.fencing_token,
            group.lun,
            migration,
            storage,
            key=keys.get(group.name, ""),
            storage_token=0 if group.storage_move is None else group.storage_move.token,
            start_token=group.fencing_token if group.name in roles else past.start_tokens.get(group.name, 0),
            last_change=past.last_change(group),
        )
    for node, view in sorted(cluster.replies.items()):
        for name in {run.group for run in view.runs if run.phase in (RunPhase.RUNNING, RunPhase.PAUSED)}:
            running[name] = (*running.get(name, ()), cluster.node_name(node))
    return Observation(
        groups,
        {node.name: node.state.name for node in cluster.nodes if cluster.quorum},
        dict(sorted(running.items())),
        witness="" if cluster.best is None else witness_label(cluster.best),
        witness_held=cluster.witness_holder is not None,
        loss_shows_us=_loss_shows_us(cluster.definition.timing()),
        incarnations={node.name: node.incarnation for node in cluster.nodes if cluster.quorum and node.active},
    )


def _loss_shows_us(timing: Timing) -> int:
    """Allow for two of the longest timeouts in a row, such as that of a path and then that of the VM's disk."""
    storage_us = max(timing.link_down + timing.path_grace, timing.scsi, timing.guest_disk, timing.looks_alive)
    return 2 * max(timing.longest_quorum_loss, storage_us)


def with_events(seen: Observation, at_us: int, events: Iterable[tuple[int, int]]) -> Observation:
    """Add the time of an observation, and the time and id of each event so far."""
    return replace(seen, at_us=at_us, logged_at_us={event_id: logged_us for logged_us, event_id in sorted(events)})


def with_clients(seen: Observation, lab: LabState) -> Observation:
    """Add what clients get to an observation. `lab` must have the result of a client check."""
    names = [group.name for group in lab.cluster.definition.groups]
    return replace(seen, why_unserved={name: why_unserved(lab.cluster, lab.client_errors, name) for name in names})


def witness_label(view: View) -> str:
    """Name the witness as an expectation does."""
    if view.witness == "disk":
        return f"disk-only:{view.witness_lun}" if view.disk_only else f"disk:{view.witness_lun}"
    return f"{view.witness}:{view.witness_name}" if view.witness_name else view.witness or NO_WITNESS


def unmet(expect: Expectation, seen: Observation, remembered: Observation) -> str:
    """Return why an observation does not meet an expectation, or "" if it does."""
    if expect.healthy and seen.problems != ():
        return "; ".join(seen.problems or ["health was not checked"])
    if expect.answered and seen.unanswered:
        return f"the request of step {seen.unanswered[0]} has no reply yet"
    return (
        _missing_evidence(expect, seen, remembered)
        or _identity_problem(expect, seen, remembered)
        or _online_problem(expect, seen)
        or _change_problem(expect, seen, remembered)
        or _down_problem(expect, seen)
        or _client_problem(expect, seen)
        or _node_problem(expect, seen)
        or _witness_problem(expect, seen)
        or _event_problem(expect, seen, remembered)
    )


def is_unknown(missing: str) -> bool:
    """Return True if a result of `unmet` says only that the cluster has given no answer."""
    return missing.startswith(NO_LEADER) or missing.endswith(_SILENT)


def unmet_without_leader(expect: Expectation, seen: Observation, last_met: Observation) -> str:
    """Return what `unmet` does, for only those conditions that the nodes themselves can refute.

    `last_met` is from before the election, and tells which groups "all" means.
    """
    for name in _names(expect.online, last_met):
        if len(nodes := seen.running.get(name, ())) != 1:
            return f"{name} runs on {_join(nodes)}"
    own = Expectation(0.0, down=expect.down, served=expect.served, unserved=expect.unserved, off=expect.off)
    return _down_problem(own, seen) or _client_problem(own, seen) or _node_problem(own, seen)


def _missing_evidence(expect: Expectation, seen: Observation, remembered: Observation) -> str:
    is_relative = bool(expect.stayed or expect.moved or expect.restarted)
    if unknown := sorted(seen.silent & _nodes_needed(expect, seen)):
        return f"{', '.join(unknown)} {_SILENT}"
    if (is_relative or expect.online or expect.not_on or expect.node or expect.witness) and not seen.nodes:
        return NO_LEADER
    is_all_compared = ("all",) in (expect.stayed, expect.moved, expect.restarted)
    if seen.lacks_leader and (is_all_compared or expect.online == ("all",)):
        return f"{NO_LEADER} one of the two clusters"
    if (is_relative and not remembered.groups) or (is_all_compared and remembered.lacks_leader):
        return "nothing was remembered; add `remember = true` to an earlier step that has a leader"
    return ""


def _identity_problem(expect: Expectation, seen: Observation, remembered: Observation) -> str:
    """Name a group of an expectation that does not exist, or that is not the remembered one."""
    compared = [*_names(expect.stayed, remembered), *_names(expect.moved, remembered)]
    compared += _names(expect.restarted, remembered)
    unknown = [name for name in (*_names(expect.online, seen), *compared) if name not in seen.groups]
    unknown += [node for node in expect.not_on if node not in seen.nodes]
    if unknown and seen.lacks_leader:
        return f"{NO_LEADER} the cluster of {unknown[0]}"
    for name in (*_names(expect.online, seen), *_names(expect.down, seen), *compared):
        if seen.nodes and not seen.lacks_leader and name not in seen.groups:
            return f"no VM or role has the name {name} now"
    for name in compared:
        if name not in remembered.groups:
            return f"{name} did not exist at the last `remember`"
        if seen.groups[name].key != remembered.groups[name].key:
            return f"another VM or role had the name {name} at the last `remember`"
    return ""


def _online_problem(expect: Expectation, seen: Observation) -> str:
    for name in _names(expect.online, seen):
        group = seen.groups[name]
        if group.state != "ONLINE" or seen.running.get(name) != (group.owner,):
            return _whereabouts(name, seen)
        if expect.lun not in (None, group.lun):
            return f"the disk of {name} is on LUN {group.lun}"
        if expect.migration not in ("", group.migration):
            return f"the migration of {name} is {group.migration or 'unknown'!r}"
        if expect.storage_migration not in ("", group.storage_migration):
            return f"the storage migration of {name} is {group.storage_migration or 'none'!r}"
    return ""


def _change_problem(expect: Expectation, seen: Observation, remembered: Observation) -> str:
    """Return why `stayed`, `moved` or `restarted` is not met, or ""."""
    for name in _names(expect.stayed, remembered):
        if seen.groups[name] != remembered.groups[name]:
            return f"{name} was {remembered.groups[name]} and is {seen.groups[name]}"
    for names, elsewhere in ((expect.moved, True), (expect.restarted, False)):
        for name in _names(names, remembered):
            group = seen.groups[name]
            before = remembered.groups[name]
            if group.state != "ONLINE":
                return f"{name} is {group}"
            if group.fencing_token <= before.fencing_token or (group.owner != before.owner) is not elsewhere:
                return f"{name} has not {'moved' if elsewhere else 'restarted'}: it was {before} and is {group}"
            if seen.running.get(name) != (group.owner,):
                return _whereabouts(name, seen)
    return ""


def _down_problem(expect: Expectation, seen: Observation) -> str:
    for name in (*seen.groups, *seen.running) if expect.down == ("all",) else expect.down:
        group = seen.groups.get(name)  # without a leader, its state is unknown
        if group is None and seen.running.get(name):
            return f"{name} runs on {_join(seen.running[name])}"
        if group is not None and (seen.running.get(name) or group.state not in ("OFFLINE", "FAILED")):
            return f"{_whereabouts(name, seen)}; `down` means Offline or Failed"
    return ""


def _node_problem(expect: Expectation, seen: Observation) -> str:
    """Return why `not_on`, `off` or `state` is not met, or ""."""
    for node in expect.not_on:
        if owned := [name for name, group in seen.groups.items() if group.owner == node and group.state == "ONLINE"]:
            return f"{', '.join(owned)} on {node}"
    for node in expect.off:
        if running := [name for name, nodes in seen.running.items() if node in nodes]:
            return f"{node} still runs {', '.join(running)}"
    if expect.node and seen.nodes.get(expect.node) != expect.state:
        return f"{expect.node} is {seen.nodes.get(expect.node, 'unknown to every leader')}, not {expect.state}"
    return ""


def _witness_problem(expect: Expectation, seen: Observation) -> str:
    if expect.witness not in ("", seen.witness):
        return f"the witness is {seen.witness!r}"
    if expect.witness not in ("", NO_WITNESS) and not seen.witness_held:
        return f"no node holds the witness {seen.witness!r}"
    return ""


def _event_problem(expect: Expectation, seen: Observation, remembered: Observation) -> str:
    """Return why `refused` or `logged` is not met, or ""."""
    for node in expect.refused:
        if seen.refused_at_us.get(node, 0) <= remembered.at_us:
            return f"the array has not rejected any write from {node} since the last `remember`"
    for event_id in expect.logged:
        if seen.logged_at_us.get(event_id, 0) <= remembered.at_us:
            return f"no running host has logged event {event_id}"
    return ""


def _client_problem(expect: Expectation, seen: Observation) -> str:
    """Return why `served` or `unserved` is not met, or "". Neither depends on a leader."""
    for names, should_serve in ((expect.served, True), (expect.unserved, False)):
        for name in seen.why_unserved if names == ("all",) else names:
            reason = seen.why_unserved.get(name)
            if reason is None:
                return f"the lab has no VM or role {name}"
            if reason and should_serve:
                return f"the clients of {name} are not served: {reason}"
            if not reason and not should_serve:
                return f"the clients of {name} are served"
    return ""


def _nodes_needed(expect: Expectation, seen: Observation) -> set[str]:
    """Return the nodes whose own reports decide whether the expectation is met."""
    lists = (expect.online, expect.moved, expect.restarted, expect.down, expect.served, expect.unserved)
    if not seen.nodes and (any(lists) or expect.stayed or expect.not_on or expect.node):
        return set(seen.silent)  # any of them may be the leader, and may run any VM
    groups = (seen.groups.get(name) for names in lists for name in _names(names, seen))
    return {*expect.off, *(group.owner for group in groups if group is not None)}


def _names(names: tuple[str, ...], seen: Observation) -> tuple[str, ...]:
    return tuple(seen.groups) if names == ("all",) else names


def _whereabouts(name: str, seen: Observation) -> str:
    return f"{name} is {seen.groups[name]} and runs on {_join(seen.running.get(name, ()))}"


def _join(nodes: tuple[str, ...]) -> str:
    return ", ".join(nodes) or "no node"
