"""The shapes of what `--json` prints and the HTTP API answers.

Scripts rely on the names and shapes: keys are added, never renamed or given another meaning. Names are those of nodes
and groups; `null` means nobody, or that nobody could be asked.
"""

from __future__ import annotations

from typing_extensions import TypedDict  # pydantic reads no other one before Python 3.12


class Waiting(TypedDict):
    """Why a group or resource is not online. `retry_in_s`: 0 as soon as that changes, null not by itself."""

    name: str
    reason: str
    retry_in_s: float | None
    try_now: str


class Quorum(TypedDict):
    """The votes, and the witness. `needed` of `votes` have to be there; `forced`: they do not count for now."""

    held: bool
    mode: str
    votes: int
    needed: int
    witness_lun: int | None
    witness: str | None
    witness_vote: int
    witness_holder: str | None
    forced: bool


class Node(TypedDict):
    """A node. `state` is the cluster's word, `service` its own; `vote` counts now, `weight` is what it may have."""

    id: int
    name: str
    state: str | None
    status: str | None
    outside: bool | None
    vote: int | None
    needs_prevent_quorum: bool | None
    weight: int
    incarnation: int | None
    service: str | None
    routes_down: list[str]
    paths_down: list[str]
    vms: list[str]


class Resource(TypedDict):
    """A resource of a group, and what it depends on."""

    name: str
    type: str
    state: str
    depends: str


class Group(TypedDict):
    """A VM or role: who owns it, since which generation and why. `address` is where its clients connect."""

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
    """A key on a LUN: whose it is, over which path, and what it means to the cluster."""

    initiator: str
    path: str
    key: str
    meaning: str


class Lun(TypedDict):
    """A disk of the array, and who may write to it. A block has 512 bytes."""

    lun: int
    blocks: int
    use: str
    reservation_type: int | None
    holder: str | None
    holder_key: str | None
    registrations: list[Registration]


class Process(TypedDict):
    """A process of the lab: running, frozen or dead. `reason` explains an exit that the process recorded."""

    name: str
    role: str
    state: str
    pid: int | None
    reason: str | None


class Status(TypedDict):
    """A whole lab at one moment. `missing`: what keeps it from being healthy. `luns`: null when the array is silent."""

    cluster: str
    cluster_id: str
    healthy: bool
    missing: list[str]
    problems: list[Waiting]
    quorum: Quorum | None
    leader: str | None
    term: int | None
    paxos_tag: str | None
    nodes: list[Node]
    groups: list[Group]
    luns: list[Lun] | None
    processes: list[Process]


class Fact(TypedDict):
    """One recorded change. `wall_us`: microseconds since 1970; `event_id`: 0 where the product writes no event."""

    node: str
    sequence: int
    wall_us: int
    monotonic_us: int
    kind: str
    event_id: int
    reason: str
    about: dict[str, str]


class Event(TypedDict):
    """One event of the product's event log; `time` is GMT, `fact` the kind of what was recorded."""

    time: str
    id: int
    level: str
    provider: str
    channel: str
    computer: str
    message: str
    fact: str
    sequence: int
    about: dict[str, str]


class Step(TypedDict):
    """One fact of an account, `after_us` microseconds after the first recorded cause."""

    after_us: int
    node: str
    phase: str
    fact: str
    event_id: int | None
    reason: str
    about: dict[str, str]


class Account(TypedDict):
    """Why a group is where it is, from the first recorded cause on. `now`: its state now, and the cause."""

    group: str
    now: str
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
    steps: list[Step]
    unknown: list[str]
