"""What a handler sees of the cluster, and the decision that it returns.

A handler is a function that is registered with `decide` for one operation. It sees the database with every uncommitted
entry applied, which is exactly the state in which its commands will be applied. Most results are therefore known when
the operation is decided. The others name a `Wait`, and the function registered with `result_of` gives the result later.
"""

from collections.abc import Callable, Mapping
from functools import singledispatch

from model.cluster.definition import OBJECT_NAME, ClusterDefinition, WitnessResource
from model.cluster.properties import Properties, with_changes
from model.cluster.vocabulary import NO_NODE, Instant, NodeId
from model.errors import Exit, Failure
from model.operations import Operation
from model.reply_codes import ReplyNote
from model.values import Value, replace
from node.core.database.database import Database, Group, Member
from node.core.interface.commands import SingleCommand
from node.core.interface.outbox import Outbox
from node.core.interface.requests import GroupRef, Outcome, Request, Wait
from node.core.placement.placement import Candidates

from .votes import Votes


class Cluster(Value):
    """The cluster as the leader sees it.

    Attributes:
        blocked: The groups for which the leader's plan has no node, each with the reason.
        request: The request that is being decided.
        probed: For the witness of a `ProbeWitness`, why it is unusable, or "" if it is usable.
    """

    now: Instant
    leader: NodeId
    database: Database
    initial: ClusterDefinition
    candidates_in: Callable[[Database], Candidates]
    blocked: Mapping[str, str]
    votes: Votes
    out: Outbox
    request: Request
    probed: Mapping[WitnessResource, str]

    @property
    def definition(self) -> ClusterDefinition:
        """The current definition."""
        return self.database.layout.apply_to(self.initial)

    @property
    def properties(self) -> Properties:
        """The current cluster properties."""
        return with_changes(self.initial.properties, self.database.changes)

    def after(self, *commands: SingleCommand) -> Database:
        """Return the database as it will be after `commands`."""
        return self.database.after(commands)

    def assuming(self, *commands: SingleCommand) -> Cluster:
        """Return the cluster as it will be after `commands`, to decide the next step of the same operation."""
        return replace(self, database=self.after(*commands))

    def candidates(self, *after: SingleCommand) -> Candidates:
        """Return the nodes that can take groups, once the commands in `after` are applied."""
        return self.candidates_in(self.after(*after))

    def member(self, name: str) -> Member:
        """Return the node with a name that `names.resolved` has returned."""
        return next(member for member in self.database.members.values() if member.name == name)

    def node_id(self, name: str | None) -> NodeId:
        """Return the id of an optional node, or NO_NODE."""
        return NO_NODE if name is None else self.member(name).id

    def name_of(self, node: NodeId) -> str:
        """Return a node's name for messages."""
        members = self.database.members
        return members[node].name if node in members else "no node"

    def ref(self, group: Group) -> GroupRef:
        """Return what a wait must remember of a group."""
        return GroupRef(group.name, self.database.disks.created(group.name), group.fencing_token)

    def group(self, ref: GroupRef) -> Group:
        """Return the group of a wait. Raises Failure if it has been removed, even if its name is in use again."""
        group = self.database.disk_user(ref.name)
        if group is None or self.database.disks.created(ref.name) != ref.created:
            text = f"{ref.name} was removed" if OBJECT_NAME.fullmatch(ref.name) else "the disk was removed or attached"
            raise Failure(Exit.REFUSED, text, code="failed")
        return group


class Decision(Value):
    """The commands for one log entry, and the operation's result or what it waits for."""

    result: Outcome | Wait
    commands: tuple[SingleCommand, ...] = ()


class ProbeWitness(Value):
    """Tells the leader to read a witness, and then to call the handler again."""

    witness: WitnessResource


@singledispatch
def decide(operation: Operation, cluster: Cluster) -> Decision | ProbeWitness:
    """Decide on an operation whose names are resolved. A handler may also refuse it by raising Failure."""
    return refused("refused", f"the leader does not execute {operation.NAME}")


@singledispatch
def result_of(wait: Wait, cluster: Cluster) -> Outcome | None:
    """Return the result of a lasting operation, or None while it continues. May raise Failure instead."""
    raise AssertionError(f"no function is registered for {wait}")


def succeeded(text: str, *notes: str) -> Outcome:
    """Return the reply to an operation that took effect. `notes` are values of `ReplyNote`."""
    return Outcome(True, "ok", text, notes=notes)


def failed(text: str, code: str = "failed", *, remedy: str = "", notes: tuple[str, ...] = ()) -> Outcome:
    """Return the reply to an operation that did not have the intended result."""
    return Outcome(False, code, f"{text}; {remedy}" if remedy else text, remedy, notes)


def refused(code: str, text: str, remedy: str = "", *, notes: tuple[str, ...] = ()) -> Decision:
    """Return a decision that rejects the operation and changes nothing. `code` is one of `reply_codes.CODES`."""
    return Decision(failed(text, code, remedy=remedy, notes=notes))


def unchanged(text: str) -> Decision:
    """Return the decision for an operation that finds the cluster as it asks. `text` describes that state."""
    return Decision(succeeded(f"{text} already", ReplyNote.UNCHANGED))


def done(text: str, *commands: SingleCommand) -> Decision:
    """Return the decision for an operation that is complete when `commands` are committed."""
    return Decision(succeeded(text), commands)


def ensured(text: str, command: SingleCommand, *, holds: bool) -> Decision:
    """Return the decision to make `text` true with `command`, unless it `holds` already."""
    return unchanged(text) if holds else done(text, command)


def begun(cluster: Cluster, wait: Wait, *commands: SingleCommand) -> Decision:
    """Return the decision to start a lasting operation, unless the cluster already is as it asks."""
    result = result_of(wait, cluster)
    return unchanged(result.text) if result is not None and result.ok else Decision(wait, commands)


def state_of(group: Group) -> str:
    """Return a group's state in lower case, for messages."""
    return "failed" if group.cannot_start else group.state.name.lower().replace("_", " ")


def refuse_unmonitored(cluster: Cluster, group: Group) -> Decision | None:
    """Return a refusal if the group runs on an isolated node, which cannot act on a request. Otherwise return None."""
    problem = unmonitored_problem(cluster, group)
    return refused("refused", problem) if problem else None


def unmonitored_problem(cluster: Cluster, group: Group) -> str:
    """Return the text for `refuse_unmonitored`, or ""."""
    if not (group.runs and cluster.database.members[group.owner].isolated):
        return ""
    owner = cluster.name_of(group.owner)
    remedy = f"try again when {owner} has rejoined or {group.name} has failed over"
    return f"{group.name} is unmonitored: its owner, {owner}, is isolated; {remedy}"


def without_node(cluster: Cluster, group: Group) -> Outcome | None:
    """Return the failure for a group that must start, if the leader's plan has no node for it."""
    if group.runs or group.name not in cluster.blocked:
        return None
    text = f"{group.name} cannot be brought online: {cluster.blocked[group.name]}"
    return failed(f"{text}; it starts as soon as a node can take it", "no-candidate")
