"""The JSON documents that `--json` prints and the HTTP API returns. The client's classes are generated from them.

Scripts depend on these keys: add new ones, but do not rename them or change their meaning. Nodes and groups are
identified by name. `null` means "none", or "unknown" if the process that has the value did not reply.
"""

from __future__ import annotations

from typing_extensions import TypedDict  # pydantic requires this TypedDict before Python 3.12


class Waiting(TypedDict):
    """A group or resource that should be online but is not.

    `retry_in_s` is the number of seconds until the cluster retries: 0 if it retries as soon as the cause is gone, or
    null if it does not retry. `remedy` is the command that retries immediately.
    """

    name: str
    reason: str
    retry_in_s: float | None
    remedy: str


class Quorum(TypedDict):
    """The votes and the witness. Unless quorum is `forced`, the cluster needs `votes_needed` out of `votes` votes."""

    held: bool
    mode: str
    votes: int
    votes_needed: int
    witness_lun: int | None
    witness: str | None
    witness_vote: int
    witness_holder: str | None
    forced: bool


class Node(TypedDict):
    """A cluster node.

    `state` comes from the cluster database, `service` and `vms` from the node itself. `weight` is NodeWeight and `vote`
    is DynamicWeight. `evicted` is also true for a node that was never added.
    """

    id: int
    name: str
    state: str | None
    status: str | None
    evicted: bool | None
    vote: int | None
    needs_prevent_quorum: bool | None
    weight: int
    incarnation: int | None
    service: str | None
    routes_down: list[str]
    paths_down: list[str]
    vms: list[str]


class Resource(TypedDict):
    """A resource of a group. `depends` is its dependency expression."""

    name: str
    type: str
    state: str
    depends: str


class Group(TypedDict):
    """A VM or another clustered role.

    `generation` is the fencing token, which increases with every assignment. `reason` explains the latest assignment.
    Clients connect to `address` (host:port), which does not change on failover.
    """

    name: str
    state: str
    unmonitored: bool
    owner: str | None
    generation: int
    lun: int
    desired_online: bool
    moving_to: str | None
    move_type: str | None
    migration: str
    queued: bool
    address: str | None
    reason: str
    resources: list[Resource]


class Registration(TypedDict):
    """A persistent reservation key on a LUN. `node` is the host that uses `initiator`; `meaning` is the decoded key."""

    node: str
    initiator: str
    path: str
    key: str
    meaning: str


class Lun(TypedDict):
    """A disk of the SAN array, with its size in 512-byte blocks. `holder` is the node that holds the reservation."""

    lun: int
    blocks: int
    use: str
    reservation_type: int | None
    holder: str | None
    holder_key: str | None
    registrations: list[Registration]


class Process(TypedDict):
    """A process of the lab: running, frozen or dead. `reason` says why the process exited, if that is known."""

    name: str
    role: str
    state: str
    pid: int | None
    reason: str | None


class Status(TypedDict):
    """A snapshot of a lab. `problems` is empty if the lab is healthy. `luns` is null if the array did not reply."""

    cluster: str
    cluster_id: str
    healthy: bool
    problems: list[str]
    waiting: list[Waiting]
    quorum: Quorum | None
    leader: str | None
    term: int | None
    paxos_tag: str | None
    nodes: list[Node]
    groups: list[Group]
    luns: list[Lun] | None
    processes: list[Process]


class Fact(TypedDict):
    """A state change that a node recorded.

    `wall_us` is in microseconds since 1970. `event_id` is 0 if Windows Server logs no event for the change.
    """

    node: str
    sequence: int
    wall_us: int
    monotonic_us: int
    kind: str
    event_id: int
    reason: str
    attributes: dict[str, str]


class Event(TypedDict):
    """An entry of the Windows event log. `time` is in UTC; `fact` is the kind of the underlying fact."""

    time: str
    id: int
    level: str
    provider: str
    channel: str
    computer: str
    message: str
    fact: str
    sequence: int
    attributes: dict[str, str]


class ExplanationStep(TypedDict):
    """One fact in an explanation, `after_us` microseconds after the first recorded cause."""

    after_us: int
    node: str
    phase: str
    fact: str
    event_id: int | None
    reason: str
    attributes: dict[str, str]


class Explanation(TypedDict):
    """The chain of events that placed a group on its current node. `unknown` lists the gaps in the evidence."""

    group: str
    current_state: str
    generation: int
    owner: str
    previous_owner: str | None
    trigger: str
    summary: str
    reason: str
    rule: str
    candidates: list[str]
    decided_by: str
    first_cause_wall_us: int
    online_after_us: int | None
    steps: list[ExplanationStep]
    unknown: list[str]
