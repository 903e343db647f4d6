"""Checks roles that consist of resources.

All disks must come online first, dependencies must be respected, and one fencing token may be active at a time. The
checks use resource calls, the resource monitors and the cluster database, never a node's own view. A node must follow
the resources in its copy of the database while it runs the role. One that is stopping a role keeps those that it had.

No reservation fences a role without a disk. It may get a new owner while it still runs only if the cluster has given
up on the old owner. `ClusterChecker.cut_off` checks that such a node stops it.

A node may apply several entries in one event, and act on each. Its calls are seen before those entries are, so a call
that does not fit the last entry waits until it can be compared with the others.
"""

from collections.abc import Iterable
from typing import TYPE_CHECKING, NamedTuple

from model.cluster.definition import Role
from model.cluster.dependencies import is_satisfied, resource_names
from model.cluster.force_epochs import epoch_of
from model.cluster.resources import SERVICES, EntryPoint, ResourceDefinition
from model.cluster.vocabulary import FencingToken, GroupState, NodeId, ResourceState
from model.history.facts import Fact

from .exemptions import ExcusingWorld, Exemption

if TYPE_CHECKING:
    from node.core.database.database import Database, Group
    from node.core.interface.commands import ReportGroup
    from node.core.interface.effects import CallResource
    from sim.world.interface import NodeProcess


def _disks(role: Role) -> set[str]:
    """Return the providers that are not among a role's resources. The database checker proves them its disks."""
    providers: set[str] = set()
    for resource in role.resources:
        providers.update(resource_names(resource.needs()))
    return providers - {resource.name for resource in role.resources}


def _stranded(role: Role, provider: str, running: Iterable[str]) -> str:
    """Return a running resource of a role that cannot do without `provider`, or ""."""
    online = {*_disks(role), *running}
    left = online - {provider}
    for other in role.resources:
        needs = other.needs()
        if other.name in left and is_satisfied(needs, online) and not is_satisfied(needs, left):
            return other.name
    return ""


class _OnlineCall(NamedTuple):
    """An Online call, and what it met. `earlier_entries` are those before the last that its event applied."""

    call: CallResource
    description: str
    online: frozenset[str]
    reserved: frozenset[int]  # the LUNs
    epoch: int
    earlier_entries: range


class ResourceChecker:
    """Checks all roles that consist of resources."""

    def __init__(self, world: ExcusingWorld, counts: dict[str, int]) -> None:
        self._world = world
        self._violation = world.violation
        self._counts = counts
        # each definition that a role has had, by its name and fencing token
        self._definitions: dict[tuple[str, FencingToken], list[Role]] = {}
        self._started: dict[tuple[NodeId, str, str], ResourceDefinition] = {}  # by node, group and resource
        self._reserved: dict[tuple[str, FencingToken, NodeId], set[int]] = {}  # the LUNs
        # by group, fencing token and revision
        self._reports: dict[tuple[str, FencingToken, int], dict[str, ResourceState]] = {}
        self._new: set[str] = set()  # groups with a report applied during this event
        self._roles_after: dict[tuple[int, int], dict[str, Group]] = {}  # by force epoch and index
        self._waiting: list[_OnlineCall] = []
        self.applied: dict[NodeId, int] = {}
        """The index that each node had applied before its present event."""

    def committed(self, database: Database, epoch: int, index: int) -> None:
        """Note the roles after a committed entry, and check the calls that have waited for that entry."""
        roles = {name: group for name, group in database.groups.items() if group.resources}
        self._roles_after[epoch, index] = roles
        before = self._roles_after.get((epoch, index - 1), {})
        for group in roles.values():
            if not group.definition.has_disk and group.name in before:
                self._check_handover(database, before[group.name], group)
            known = self._definitions.setdefault((group.name, group.fencing_token), [])
            if not known or known[-1] is not group.definition:
                known.append(group.definition)
        self._check_waiting_calls()

    def _check_handover(self, database: Database, old: Group, new: Group) -> None:
        """Check that a role without a disk leaves a member only after all its resources have stopped there."""
        if new.fencing_token == old.fencing_token or new.owner == old.owner or not old.runs:
            return
        member = database.members[old.owner]
        running = self._world.machines[old.owner].monitor.online(old.name)
        if member.up and not member.isolated and old.fencing_token in running.values():
            raise self._violation(
                f"{old.name} has no disk, and is given to node {new.owner} while it runs on the member {old.owner}"
            )

    def disk_online(self, fact: Fact) -> None:
        name = str(fact.get("group"))
        group = self._world.machines[fact.node].core.replica.database.groups.get(name)
        if group is not None and group.resources:
            instance = (name, FencingToken(int(fact.get("fencing_token") or 0)), fact.node)
            self._reserved.setdefault(instance, set()).add(int(fact.get("lun") or 0))

    def _has_reserved(self, group: str, fencing_token: FencingToken, node: NodeId) -> bool:
        """Return True if a node has reserved every disk of a role with this fencing token."""
        known = self._definitions[group, fencing_token]
        return self._reserved.get((group, fencing_token, node), set()).issuperset(known[-1].luns)

    def _candidates(self, group: Group | None, call: CallResource) -> list[Role]:
        """Return the definitions of a role of which a node that knows `group` must be following one, newest last."""
        if group is None or group.fencing_token != call.fencing_token:
            # The call of a node that is the first to apply an entry is seen before that entry.
            return self._definitions.get((call.group, call.fencing_token), [])
        earlier = self._definitions.get((call.group, call.fencing_token), []) if group.leaves else []
        return [*earlier, group.definition]

    def has_disk(self, group: str, fencing_token: FencingToken) -> bool:
        """Return True if all of a role's disks were reserved with this fencing token. It cannot be Online otherwise."""
        if (group, fencing_token) not in self._definitions:
            return False
        return any(self._has_reserved(group, fencing_token, node) for node in self._world.machines)

    def called(self, machine: NodeProcess, call: CallResource, others: dict[str, FencingToken]) -> None:
        """Check a call to a resource entry point. `others` are the group's resources that are online on that node."""
        self._counts[f"calls {call.entry.name}"] = self._counts.get(f"calls {call.entry.name}", 0) + 1
        match call.entry:
            case EntryPoint.ONLINE:
                self._goes_online(machine, call, others)
            case EntryPoint.OFFLINE:
                self._goes_offline(machine, call, others)
            case EntryPoint.TERMINATE | EntryPoint.LOOKS_ALIVE | EntryPoint.IS_ALIVE:
                pass

    def _describe(self, machine: NodeProcess, call: CallResource) -> str:
        return f"{call.resource.name} of {call.group}, fencing token {call.fencing_token}, on node {machine.node}"

    def _goes_online(self, machine: NodeProcess, call: CallResource, others: dict[str, FencingToken]) -> None:
        resource = self._describe(machine, call)
        old = [name for name, fencing_token in others.items() if fencing_token != call.fencing_token]
        if old:
            raise self._violation(f"{resource} goes online while {old[0]} is online with another fencing token")
        replica = machine.core.replica
        earlier_entries = range(self.applied.get(machine.node, 0) + 1, replica.applied)
        reserved = frozenset(self._reserved.get((call.group, call.fencing_token, machine.node), ()))
        epoch = epoch_of(machine.core.state.term)
        start = _OnlineCall(call, resource, frozenset(others), reserved, epoch, earlier_entries)
        if (role := self._role_with(replica.database.groups.get(call.group), call)) is not None:
            self._check_dependencies(start, role)
        else:
            self._waiting.append(start)
            self._check_waiting_calls()
        for name in others.keys() - {call.resource.name} if call.resource.type in SERVICES else ():
            if self._started[machine.node, call.group, name].type in SERVICES:
                raise self._violation(f"{resource} goes online while {name} uses the same disk")
        self._started[machine.node, call.group, call.resource.name] = call.resource

    def _role_with(self, group: Group | None, call: CallResource) -> Role | None:
        """Return a definition that has the called resource, and that a node which knows `group` may follow."""
        candidates = self._candidates(group, call)
        if not candidates:
            return None
        *earlier, newest = candidates
        if call.resource in newest.resources:
            return newest
        matching = [role for role in earlier if call.resource in role.resources]
        return matching[0] if self._world.excuses(Exemption.STOPPING_ROLE, when=bool(matching)) else None

    def _check_waiting_calls(self) -> None:
        """Check each call whose entries have all been seen. Another node may apply them if the caller has died."""
        for start in tuple(self._waiting):
            entries = start.earlier_entries
            if not entries or (start.epoch, entries[-1]) in self._roles_after:
                self._waiting.remove(start)
                self._check_against_earlier_entries(start)

    def _check_against_earlier_entries(self, start: _OnlineCall) -> None:
        for index in start.earlier_entries:
            group = self._roles_after.get((start.epoch, index), {}).get(start.call.group)
            if group is not None and (role := self._role_with(group, start.call)) is not None:
                self._check_dependencies(start, role)
                return
        raise self._violation(f"{start.description} goes online, but an operator has removed or changed it")

    def _check_dependencies(self, start: _OnlineCall, role: Role) -> None:
        if not start.reserved.issuperset(role.luns):
            raise self._violation(f"{start.description} goes online before the disk of its group is reserved")
        resource = start.call.resource
        if not is_satisfied(resource.needs(), {*_disks(role), *start.online}):
            raise self._violation(
                f"{start.description} goes online, but its dependency {resource.depends} is not satisfied"
            )

    def _goes_offline(self, machine: NodeProcess, call: CallResource, others: dict[str, FencingToken]) -> None:
        group = machine.core.replica.database.groups.get(call.group)
        dependents = [_stranded(role, call.resource.name, others) for role in self._candidates(group, call)]
        if dependents[-1] and not self._world.excuses(Exemption.STOPPING_ROLE, when=not all(dependents)):
            raise self._violation(
                f"{self._describe(machine, call)} goes offline before {dependents[-1]}, which needs it"
            )

    # Resource states in the database

    def reported(self, command: ReportGroup) -> None:
        """Record a committed report from a role's owner. The database may have ignored the report."""
        if command.revision:
            self._reports[command.group, command.seen, command.revision] = dict(command.resources)
            self._new.add(command.group)

    def compare(self, database: Database) -> None:
        """Check that the database holds the resource states of the newest report, regardless of arrival order."""
        while self._new:
            group = database.groups.get(self._new.pop())
            if group is None or not group.runs:
                continue
            # Until the owner has followed a change, a resource may be a new one with the name of a reported one.
            is_earlier = group.reported_edition < group.edition
            reported = self._reports.get((group.name, group.fencing_token, group.revision), {})
            for resource in group.resources:
                differs = reported.get(resource.name, resource.state) is not resource.state
                if differs and not self._world.excuses(Exemption.REPORT_OF_EARLIER_EDITION, when=is_earlier):
                    text = f"the database has {resource.name} as {resource.state.name}, and report {group.revision} of "
                    raise self._violation(
                        f"{group.name}: {text}the owner with token {group.fencing_token} "
                        f"has {reported[resource.name].name}"
                    )

    # Liveness

    def problems(self, group: Group) -> list[str]:
        """Describe how a role differs from its desired state after it has had time to recover."""
        found: list[str] = []
        where = {m.node: m.monitor.online(group.name) for m in self._world.machines.values()}
        for node, online in where.items():
            if online and node != group.owner:
                found.append(f"{group.name}: {', '.join(online)} runs on node {node}, the owner is {group.owner}")
        if group.state is not GroupState.ONLINE:
            return [*found, f"{group.name}: {group.state.name}, owner {group.owner}"]
        here = where.get(group.owner, {})
        known = {resource.name: resource.state for resource in group.resources}
        found.extend(f"{group.name}: {name} was removed, but is online" for name in sorted(here.keys() - known.keys()))
        if group.reported_edition != group.edition:
            found.append(f"{group.name}: node {group.owner} has not followed the last change of its resources")
        for definition in group.definition.resources:
            found.extend(self._differs(group, definition, known[definition.name], here))
        return found

    def _differs(
        self, group: Group, definition: ResourceDefinition, state: ResourceState, here: dict[str, FencingToken]
    ) -> list[str]:
        name, online = definition.name, definition.name in here
        wanted = next(resource.wanted for resource in group.resources if resource.name == name)
        text = f"{group.name}: the database has {name} as {state.name}, and on node {group.owner} it is "
        if state not in (ResourceState.ONLINE, ResourceState.OFFLINE, ResourceState.FAILED):
            return [f"{group.name}: {name} is still {state.name}"]
        if (state is ResourceState.ONLINE) is not online:
            return [text + ("online" if online else "offline")]
        if online and not definition.runs_like(self._started[group.owner, group.name, name]):
            return [f"{group.name}: {name} was changed, but has not been restarted"]
        online_now = {*_disks(group.definition), *here}
        if state is ResourceState.OFFLINE and wanted and is_satisfied(definition.needs(), online_now):
            return [f"{group.name}: {name} stays offline, although all its dependencies are online"]
        return []
