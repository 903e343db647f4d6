"""Every call of hvcluster's HTTP API. Written by `make client`; changes are lost."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Awaitable, Mapping, Sequence
from typing import Any, Literal, TypedDict, cast
from urllib.parse import quote


def _quoted(text: str) -> str:
    """Text as a part of a path."""
    return quote(text, safe="")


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


class Cluster(TypedDict):
    """A whole lab at one moment, with the cluster's properties as they are now."""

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
    properties: dict[str, int | float | bool | str]


class OwnedResource(TypedDict):
    """A resource with the group that it belongs to, and the node that has it."""

    name: str
    type: str
    state: str
    depends: str
    group: str
    owner: str | None


class Network(TypedDict):
    """A heartbeat network: Up, Partitioned, Down or Unavailable."""

    name: str
    state: str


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


class Answer(TypedDict):
    """What was done. `then` and `command`: what people do next, and how."""

    text: str
    then: str
    command: str


class Calls(ABC):
    """Every call, for a program that waits for the answer. Each raises Problem."""

    @abstractmethod
    def _send(
        self, method: str, path: str, *, query: Mapping[str, Any] | None = None, body: Mapping[str, Any] | None = None
    ) -> Any:
        """Send a call, and read its answer. Raises Problem."""

    def cluster(self) -> Cluster:
        """The whole lab: nodes, groups, disks, quorum, and what keeps it from being healthy."""
        return cast("Cluster", self._send("GET", "/cluster"))

    def nodes(self) -> list[Node]:
        """Nodes: their state, their votes, and the wires that do not work."""
        return cast("list[Node]", self._send("GET", "/nodes"))

    def groups(self) -> list[Group]:
        """VMs and roles: where they are, and why."""
        return cast("list[Group]", self._send("GET", "/groups"))

    def resources(self) -> list[OwnedResource]:
        """The resources of all groups."""
        return cast("list[OwnedResource]", self._send("GET", "/resources"))

    def disks(self) -> list[Lun]:
        """The array's LUNs: what each is for, who is registered, and who holds the reservation."""
        return cast("list[Lun]", self._send("GET", "/disks"))

    def quorum(self) -> Quorum:
        """The votes and the witness."""
        return cast("Quorum", self._send("GET", "/quorum"))

    def networks(self) -> list[Network]:
        """The heartbeat networks."""
        return cast("list[Network]", self._send("GET", "/networks"))

    def why(self, group: str, *, generation: int = 0) -> Account:
        """Why a group is where it is: from its assignment back to the first cause, and on to its VM.

        `generation`: An earlier assignment; 0: the newest.
        """
        return cast("Account", self._send("GET", f"/why/{_quoted(group)}", query={"generation": generation}))

    def events(self, node: str | None = None, *, id: int | None = None, last: int = 1000) -> list[Event]:
        """The event log: every recorded fact that the product has an event id for, oldest first.

        `node`: Only this node.
        `id`: Only this event id of the product.
        `last`: The newest so many.
        """
        return cast("list[Event]", self._send("GET", "/events", query={"node": node, "id": id, "last": last}))

    def log(self, node: str) -> str:
        """The cluster log of one node, in the product's form.

        `node`: Whose log.
        """
        return cast("str", self._send("GET", "/log", query={"node": node}))

    def facts(
        self, node: str | None = None, *, kind: Sequence[str] = (), since: int = 0, last: int = 1000
    ) -> list[Fact]:
        """Everything that nodes have recorded, in order of time.

        With `follow`, each fact is an event of its own, whose id is its `wall_us`: a client that comes back
        with `since` misses nothing.

        `node`: Only this node.
        `kind`: Only these kinds, such as GROUP_ASSIGNED.
        `since`: Only what was recorded after that, in us since 1970.
        `last`: The newest so many.
        """
        return cast(
            "list[Fact]", self._send("GET", "/facts", query={"node": node, "kind": kind, "since": since, "last": last})
        )

    def kill(self, name: str) -> Answer:
        """Kill a process at once, as a power cut would (SIGKILL).

        `name`: A node (its name or number), san, witness, bus-A, bus-B or switch; any case.
        """
        return cast("Answer", self._send("POST", "/kill", body={"name": name}))

    def start(
        self,
        name: str,
        *,
        how: Literal["normal", "rejoin-empty", "force-quorum", "prevent-quorum", "ignore-persistent-state"] = "normal",
    ) -> Answer:
        """Start a dead process again, and return when it serves.

        `name`: A node (its name or number), san, witness, bus-A, bus-B or switch; any case.
        """
        return cast("Answer", self._send("POST", "/start", body={"name": name, "how": how}))

    def freeze(self, name: str) -> Answer:
        """Freeze a process in its tracks, as a stalled machine would be (SIGSTOP).

        `name`: A node (its name or number), san, witness, bus-A, bus-B or switch; any case.
        """
        return cast("Answer", self._send("POST", "/freeze", body={"name": name}))

    def thaw(self, name: str) -> Answer:
        """Let a frozen process go on (SIGCONT).

        `name`: A node (its name or number), san, witness, bus-A, bus-B or switch; any case.
        """
        return cast("Answer", self._send("POST", "/thaw", body={"name": name}))

    def stop(self, name: str) -> Answer:
        """Stop a node politely: its VMs move to other nodes first.

        `name`: A node: its name in any case, or its number.
        """
        return cast("Answer", self._send("POST", "/stop", body={"name": name}))

    def shutdown(self, name: str) -> Answer:
        """Shut a host down: its VMs are migrated first or, without drain_on_shutdown, saved; then its process
        ends.

        `name`: A node: its name in any case, or its number.
        """
        return cast("Answer", self._send("POST", "/shutdown", body={"name": name}))

    def wipe(self, name: str) -> Answer:
        """Empty the disk of a dead node: its saved state is gone, and it joins as a new one.

        `name`: A node: its name in any case, or its number.
        """
        return cast("Answer", self._send("POST", "/wipe", body={"name": name}))

    def cut(self, name: str, *, wires: Sequence[str], way: Literal["both", "out", "in"] = "both") -> Answer:
        """Cut a node from wires. `out` loses what it sends, `in` what is sent to it.

        `name`: A node: its name in any case, or its number.
        `wires`: Of bus, bus:A, peers, peers:NODE, array, array:PATH, network, network:NAME and witness.
        """
        return cast("Answer", self._send("POST", "/cut", body={"name": name, "wires": wires, "way": way}))

    def heal(self, name: str, *, wires: Sequence[str] = ()) -> Answer:
        """Heal wires of a node; all of them when none is named.

        `name`: A node: its name in any case, or its number.
        `wires`: Of bus, bus:A, peers, peers:NODE, array, array:PATH, network, network:NAME and witness.
        """
        return cast("Answer", self._send("POST", "/heal", body={"name": name, "wires": wires}))

    def clear_quarantine(
        self,
        name: str,
        *,
        how: Literal["normal", "rejoin-empty", "force-quorum", "prevent-quorum", "ignore-persistent-state"] = "normal",
    ) -> Answer:
        """Let a quarantined node join the cluster; it is started if it is dead.

        `name`: A node: its name in any case, or its number.
        """
        return cast("Answer", self._send("POST", "/clear-quarantine", body={"name": name, "how": how}))

    def pause(
        self, name: str, *, drain: bool = False, force: bool = False, to: str | None = None, wait_s: float | None = None
    ) -> Answer:
        """Let a node take no VM until it is resumed. It keeps its vote, and the VMs it has unless it is drained.

        `name`: A node: its name in any case, or its number.
        `drain`: Move away the VMs it has.
        `force`: With `drain`: turn off what no other node can take.
        `to`: With `drain`: who gets whatever it can take.
        `wait_s`: Seconds after which the answer comes, done or not; 0: as soon as it is under way; null: when
        done.
        """
        return cast(
            "Answer",
            self._send(
                "POST", "/pause", body={"name": name, "drain": drain, "force": force, "to": to, "wait_s": wait_s}
            ),
        )

    def resume(
        self, name: str, *, failback: Literal["none", "immediate", "policy"] = "none", wait_s: float | None = None
    ) -> Answer:
        """Let a paused node take VMs again, and wait for the failback, if there is one.

        Fails if an immediate failback leaves a VM on another node; the node is resumed all the same.

        `name`: A node: its name in any case, or its number.
        `failback`: What a drain moved away: stays, returns at once, or as its policy says.
        `wait_s`: Seconds after which the answer comes, done or not; 0: as soon as it is under way; null: when
        done.
        """
        return cast(
            "Answer", self._send("POST", "/resume", body={"name": name, "failback": failback, "wait_s": wait_s})
        )

    def set_node(self, name: str, *, weight: int) -> Answer:
        """Give a node a vote (NodeWeight 1) or take it away (0); it stays a member and keeps its VMs.

        `name`: A node: its name in any case, or its number.
        """
        return cast("Answer", self._send("POST", "/set-node", body={"name": name, "weight": weight}))

    def add_node(self, name: str) -> Answer:
        """Let a node into the cluster that was evicted or never in it, and start its process if it is dead.

        `name`: A node: its name in any case, or its number.
        """
        return cast("Answer", self._send("POST", "/add-node", body={"name": name}))

    def remove_node(self, name: str, *, force: bool = False) -> Answer:
        """Take a node out of the cluster, whether it is up or not: it has no vote, and does not join until it is
        added.

        Refused where quorum would be lost, and while it has VMs: drain it first.

        `name`: A node: its name in any case, or its number.
        `force`: Although it has VMs: they are turned off, and start on the others.
        """
        return cast("Answer", self._send("POST", "/remove-node", body={"name": name, "force": force}))

    def clear_node(self, name: str, *, force: bool = False) -> Answer:
        """Remove the cluster's configuration from a node that was evicted; it waits with an empty disk to be
        added.

        `name`: A node: its name in any case, or its number.
        `force`: Although nobody can say whether it was evicted.
        """
        return cast("Answer", self._send("POST", "/clear-node", body={"name": name, "force": force}))

    def break_vm(self, vm: str, *, how: str = "crash") -> Answer:
        """Break a VM; its policy says what the cluster makes of it.

        A restart of the VM mends it, unless it is on its disk (`os-corruption`, `app-corruption`, `virus`):
        that goes with it to every node, and only a restored disk mends it. `service:NAME`: that service in it
        fails.

        `vm`: A VM, in any case.
        `how`: crash, hang, application, disk-full, os-corruption, app-corruption, virus or service:NAME.
        """
        return cast("Answer", self._send("POST", "/break-vm", body={"vm": vm, "how": how}))

    def move(
        self,
        vm: str,
        *,
        to: str | None = None,
        type: Literal["live", "quick", "shutdown", "shutdown-force", "turn-off", "offline-action"] = "live",
        ignore_locked: bool = False,
        wait_s: float | None = None,
    ) -> Answer:
        """Move a VM to another node, the best if none is named.

        live: its memory travels while it runs; quick: it is saved and goes on there; after the others it boots.
        offline-action: as its policy says. VMs that an affinity rule keeps with it go along, and the answer
        names them.

        `vm`: A VM or another group, in any case.
        `wait_s`: Seconds after which the answer comes, done or not; 0: as soon as it is under way; null: when
        done.
        """
        return cast(
            "Answer",
            self._send(
                "POST",
                "/move",
                body={"vm": vm, "to": to, "type": type, "ignore_locked": ignore_locked, "wait_s": wait_s},
            ),
        )

    def cancel_move(self, vm: str) -> Answer:
        """End a live migration that is under way or queued; the VM stays where it is.

        `vm`: A VM, in any case.
        """
        return cast("Answer", self._send("POST", "/cancel-move", body={"vm": vm}))

    def online(
        self, name: str, *, kind: Literal["group", "resource"] | None = None, wait_s: float | None = None
    ) -> Answer:
        """Bring a VM, a group or a resource online again that an operator took offline.

        A resource brings along what it depends on. `kind`: what has that name; whichever does, if left out.

        `name`: A VM or another group, in any case.
        `wait_s`: Seconds after which the answer comes, done or not; 0: as soon as it is under way; null: when
        done.
        """
        return cast("Answer", self._send("POST", "/online", body={"name": name, "kind": kind, "wait_s": wait_s}))

    def offline(
        self, name: str, *, kind: Literal["group", "resource"] | None = None, wait_s: float | None = None
    ) -> Answer:
        """Take a VM offline as its offline_action says (saved, usually), or a group or a resource.

        Only `online` brings it back. A resource takes along what depends on it.

        `name`: A VM or another group, in any case.
        `wait_s`: Seconds after which the answer comes, done or not; 0: as soon as it is under way; null: when
        done.
        """
        return cast("Answer", self._send("POST", "/offline", body={"name": name, "kind": kind, "wait_s": wait_s}))

    def set_group(self, name: str, *, settings: Mapping[str, Any]) -> Answer:
        """Change the policy of a VM, its preferred or its possible owners; what is not named stays.

        `name`: A VM or another group, in any case.
        `settings`: Keys and values of [[vm]] in a lab file, `preferred` and `possible` too; `default` takes
        back.
        """
        return cast("Answer", self._send("POST", "/set-group", body={"name": name, "settings": settings}))

    def fail_resource(self, resource: str) -> Answer:
        """Have a resource of a role fail (Test-ClusterResourceFailure); its policies say what follows."""
        return cast("Answer", self._send("POST", "/fail-resource", body={"resource": resource}))

    def move_csv(self, volume: str, *, to: str | None = None) -> Answer:
        """Let another node coordinate a shared volume, the best if none is named; its VMs notice nothing."""
        return cast("Answer", self._send("POST", "/move-csv", body={"volume": volume, "to": to}))

    def set_cluster(self, settings: Mapping[str, int | bool]) -> Answer:
        """Change properties of the cluster that may change while it runs.

        `settings`: Properties and their new values.
        """
        return cast("Answer", self._send("POST", "/set-cluster", body={"settings": settings}))

    def set_quorum(
        self, witness: Literal["none", "disk", "disk-only", "file-share", "cloud"], *, disk: str | None = None
    ) -> Answer:
        """Give up the witness that the lab file names (none), or use it again; votes follow one at a time.

        disk-only: the disk has the only vote: as long as one node has it there is quorum, and no longer.

        `disk`: The disk witness, by its LUN; the one of the lab, if left out.
        """
        return cast("Answer", self._send("POST", "/set-quorum", body={"witness": witness, "disk": disk}))

    def set_affinity_rule(
        self,
        name: str,
        *,
        kind: Literal["same-node", "different-node", "same-fault-domain", "different-fault-domain"] | None = None,
        level: Literal["site", "rack", "chassis"] | None = None,
        add: Sequence[str] = (),
        drop: Sequence[str] = (),
        soft: bool | None = None,
    ) -> Answer:
        """Make an affinity rule or change one. It binds placements to come, and moves nothing by itself.

        `kind`: What it asks for; a new one needs it.
        `level`: Of fault domains; a site where nothing is said.
        `add`: These groups as well.
        `drop`: These groups no more.
        `soft`: Whether it gives way where no node fits.
        """
        return cast(
            "Answer",
            self._send(
                "POST",
                "/set-affinity-rule",
                body={"name": name, "kind": kind, "level": level, "add": add, "drop": drop, "soft": soft},
            ),
        )

    def remove_affinity_rule(self, name: str) -> Answer:
        """Remove an affinity rule; it binds nobody any more."""
        return cast("Answer", self._send("POST", "/remove-affinity-rule", body={"name": name}))

    def clear_disk_reservation(self, disks: Sequence[str], *, node: str | None = None) -> Answer:
        """Remove from disks what hosts outside the cluster have registered there: their keys and their
        reservation.

        The cluster's own keys stay, and a VM that runs keeps its disk. Whatever was cleared cannot write there
        any more.

        `disks`: Disks by their LUNs: `2`, `LUN2` or `Cluster Disk 2`.
        `node`: Which node does it; its owner if left out, or the leader.
        """
        return cast("Answer", self._send("POST", "/clear-disk-reservation", body={"disks": disks, "node": node}))

    def update(self, nodes: Sequence[str] = ()) -> Answer:
        """Go round the nodes: drain one, restart it as a patch would, resume it and give it its VMs back; then the
        next.

        Those with the fewest VMs are first and the leader is last, unless nodes are named. Stops at the first
        step that is refused or not done in time (raises Failure).

        `nodes`: In this order; all, if none is named.
        """
        return cast("Answer", self._send("POST", "/update", body={"nodes": nodes}))


class AsyncCalls(ABC):
    """Every call, for a program that awaits the answer. Each raises Problem."""

    @abstractmethod
    def _send(
        self, method: str, path: str, *, query: Mapping[str, Any] | None = None, body: Mapping[str, Any] | None = None
    ) -> Awaitable[Any]:
        """Send a call, and read its answer. Raises Problem."""

    async def cluster(self) -> Cluster:
        """The whole lab: nodes, groups, disks, quorum, and what keeps it from being healthy."""
        return cast("Cluster", await self._send("GET", "/cluster"))

    async def nodes(self) -> list[Node]:
        """Nodes: their state, their votes, and the wires that do not work."""
        return cast("list[Node]", await self._send("GET", "/nodes"))

    async def groups(self) -> list[Group]:
        """VMs and roles: where they are, and why."""
        return cast("list[Group]", await self._send("GET", "/groups"))

    async def resources(self) -> list[OwnedResource]:
        """The resources of all groups."""
        return cast("list[OwnedResource]", await self._send("GET", "/resources"))

    async def disks(self) -> list[Lun]:
        """The array's LUNs: what each is for, who is registered, and who holds the reservation."""
        return cast("list[Lun]", await self._send("GET", "/disks"))

    async def quorum(self) -> Quorum:
        """The votes and the witness."""
        return cast("Quorum", await self._send("GET", "/quorum"))

    async def networks(self) -> list[Network]:
        """The heartbeat networks."""
        return cast("list[Network]", await self._send("GET", "/networks"))

    async def why(self, group: str, *, generation: int = 0) -> Account:
        """Why a group is where it is: from its assignment back to the first cause, and on to its VM.

        `generation`: An earlier assignment; 0: the newest.
        """
        return cast("Account", await self._send("GET", f"/why/{_quoted(group)}", query={"generation": generation}))

    async def events(self, node: str | None = None, *, id: int | None = None, last: int = 1000) -> list[Event]:
        """The event log: every recorded fact that the product has an event id for, oldest first.

        `node`: Only this node.
        `id`: Only this event id of the product.
        `last`: The newest so many.
        """
        return cast("list[Event]", await self._send("GET", "/events", query={"node": node, "id": id, "last": last}))

    async def log(self, node: str) -> str:
        """The cluster log of one node, in the product's form.

        `node`: Whose log.
        """
        return cast("str", await self._send("GET", "/log", query={"node": node}))

    async def facts(
        self, node: str | None = None, *, kind: Sequence[str] = (), since: int = 0, last: int = 1000
    ) -> list[Fact]:
        """Everything that nodes have recorded, in order of time.

        With `follow`, each fact is an event of its own, whose id is its `wall_us`: a client that comes back
        with `since` misses nothing.

        `node`: Only this node.
        `kind`: Only these kinds, such as GROUP_ASSIGNED.
        `since`: Only what was recorded after that, in us since 1970.
        `last`: The newest so many.
        """
        return cast(
            "list[Fact]",
            await self._send("GET", "/facts", query={"node": node, "kind": kind, "since": since, "last": last}),
        )

    async def kill(self, name: str) -> Answer:
        """Kill a process at once, as a power cut would (SIGKILL).

        `name`: A node (its name or number), san, witness, bus-A, bus-B or switch; any case.
        """
        return cast("Answer", await self._send("POST", "/kill", body={"name": name}))

    async def start(
        self,
        name: str,
        *,
        how: Literal["normal", "rejoin-empty", "force-quorum", "prevent-quorum", "ignore-persistent-state"] = "normal",
    ) -> Answer:
        """Start a dead process again, and return when it serves.

        `name`: A node (its name or number), san, witness, bus-A, bus-B or switch; any case.
        """
        return cast("Answer", await self._send("POST", "/start", body={"name": name, "how": how}))

    async def freeze(self, name: str) -> Answer:
        """Freeze a process in its tracks, as a stalled machine would be (SIGSTOP).

        `name`: A node (its name or number), san, witness, bus-A, bus-B or switch; any case.
        """
        return cast("Answer", await self._send("POST", "/freeze", body={"name": name}))

    async def thaw(self, name: str) -> Answer:
        """Let a frozen process go on (SIGCONT).

        `name`: A node (its name or number), san, witness, bus-A, bus-B or switch; any case.
        """
        return cast("Answer", await self._send("POST", "/thaw", body={"name": name}))

    async def stop(self, name: str) -> Answer:
        """Stop a node politely: its VMs move to other nodes first.

        `name`: A node: its name in any case, or its number.
        """
        return cast("Answer", await self._send("POST", "/stop", body={"name": name}))

    async def shutdown(self, name: str) -> Answer:
        """Shut a host down: its VMs are migrated first or, without drain_on_shutdown, saved; then its process
        ends.

        `name`: A node: its name in any case, or its number.
        """
        return cast("Answer", await self._send("POST", "/shutdown", body={"name": name}))

    async def wipe(self, name: str) -> Answer:
        """Empty the disk of a dead node: its saved state is gone, and it joins as a new one.

        `name`: A node: its name in any case, or its number.
        """
        return cast("Answer", await self._send("POST", "/wipe", body={"name": name}))

    async def cut(self, name: str, *, wires: Sequence[str], way: Literal["both", "out", "in"] = "both") -> Answer:
        """Cut a node from wires. `out` loses what it sends, `in` what is sent to it.

        `name`: A node: its name in any case, or its number.
        `wires`: Of bus, bus:A, peers, peers:NODE, array, array:PATH, network, network:NAME and witness.
        """
        return cast("Answer", await self._send("POST", "/cut", body={"name": name, "wires": wires, "way": way}))

    async def heal(self, name: str, *, wires: Sequence[str] = ()) -> Answer:
        """Heal wires of a node; all of them when none is named.

        `name`: A node: its name in any case, or its number.
        `wires`: Of bus, bus:A, peers, peers:NODE, array, array:PATH, network, network:NAME and witness.
        """
        return cast("Answer", await self._send("POST", "/heal", body={"name": name, "wires": wires}))

    async def clear_quarantine(
        self,
        name: str,
        *,
        how: Literal["normal", "rejoin-empty", "force-quorum", "prevent-quorum", "ignore-persistent-state"] = "normal",
    ) -> Answer:
        """Let a quarantined node join the cluster; it is started if it is dead.

        `name`: A node: its name in any case, or its number.
        """
        return cast("Answer", await self._send("POST", "/clear-quarantine", body={"name": name, "how": how}))

    async def pause(
        self, name: str, *, drain: bool = False, force: bool = False, to: str | None = None, wait_s: float | None = None
    ) -> Answer:
        """Let a node take no VM until it is resumed. It keeps its vote, and the VMs it has unless it is drained.

        `name`: A node: its name in any case, or its number.
        `drain`: Move away the VMs it has.
        `force`: With `drain`: turn off what no other node can take.
        `to`: With `drain`: who gets whatever it can take.
        `wait_s`: Seconds after which the answer comes, done or not; 0: as soon as it is under way; null: when
        done.
        """
        return cast(
            "Answer",
            await self._send(
                "POST", "/pause", body={"name": name, "drain": drain, "force": force, "to": to, "wait_s": wait_s}
            ),
        )

    async def resume(
        self, name: str, *, failback: Literal["none", "immediate", "policy"] = "none", wait_s: float | None = None
    ) -> Answer:
        """Let a paused node take VMs again, and wait for the failback, if there is one.

        Fails if an immediate failback leaves a VM on another node; the node is resumed all the same.

        `name`: A node: its name in any case, or its number.
        `failback`: What a drain moved away: stays, returns at once, or as its policy says.
        `wait_s`: Seconds after which the answer comes, done or not; 0: as soon as it is under way; null: when
        done.
        """
        return cast(
            "Answer", await self._send("POST", "/resume", body={"name": name, "failback": failback, "wait_s": wait_s})
        )

    async def set_node(self, name: str, *, weight: int) -> Answer:
        """Give a node a vote (NodeWeight 1) or take it away (0); it stays a member and keeps its VMs.

        `name`: A node: its name in any case, or its number.
        """
        return cast("Answer", await self._send("POST", "/set-node", body={"name": name, "weight": weight}))

    async def add_node(self, name: str) -> Answer:
        """Let a node into the cluster that was evicted or never in it, and start its process if it is dead.

        `name`: A node: its name in any case, or its number.
        """
        return cast("Answer", await self._send("POST", "/add-node", body={"name": name}))

    async def remove_node(self, name: str, *, force: bool = False) -> Answer:
        """Take a node out of the cluster, whether it is up or not: it has no vote, and does not join until it is
        added.

        Refused where quorum would be lost, and while it has VMs: drain it first.

        `name`: A node: its name in any case, or its number.
        `force`: Although it has VMs: they are turned off, and start on the others.
        """
        return cast("Answer", await self._send("POST", "/remove-node", body={"name": name, "force": force}))

    async def clear_node(self, name: str, *, force: bool = False) -> Answer:
        """Remove the cluster's configuration from a node that was evicted; it waits with an empty disk to be
        added.

        `name`: A node: its name in any case, or its number.
        `force`: Although nobody can say whether it was evicted.
        """
        return cast("Answer", await self._send("POST", "/clear-node", body={"name": name, "force": force}))

    async def break_vm(self, vm: str, *, how: str = "crash") -> Answer:
        """Break a VM; its policy says what the cluster makes of it.

        A restart of the VM mends it, unless it is on its disk (`os-corruption`, `app-corruption`, `virus`):
        that goes with it to every node, and only a restored disk mends it. `service:NAME`: that service in it
        fails.

        `vm`: A VM, in any case.
        `how`: crash, hang, application, disk-full, os-corruption, app-corruption, virus or service:NAME.
        """
        return cast("Answer", await self._send("POST", "/break-vm", body={"vm": vm, "how": how}))

    async def move(
        self,
        vm: str,
        *,
        to: str | None = None,
        type: Literal["live", "quick", "shutdown", "shutdown-force", "turn-off", "offline-action"] = "live",
        ignore_locked: bool = False,
        wait_s: float | None = None,
    ) -> Answer:
        """Move a VM to another node, the best if none is named.

        live: its memory travels while it runs; quick: it is saved and goes on there; after the others it boots.
        offline-action: as its policy says. VMs that an affinity rule keeps with it go along, and the answer
        names them.

        `vm`: A VM or another group, in any case.
        `wait_s`: Seconds after which the answer comes, done or not; 0: as soon as it is under way; null: when
        done.
        """
        return cast(
            "Answer",
            await self._send(
                "POST",
                "/move",
                body={"vm": vm, "to": to, "type": type, "ignore_locked": ignore_locked, "wait_s": wait_s},
            ),
        )

    async def cancel_move(self, vm: str) -> Answer:
        """End a live migration that is under way or queued; the VM stays where it is.

        `vm`: A VM, in any case.
        """
        return cast("Answer", await self._send("POST", "/cancel-move", body={"vm": vm}))

    async def online(
        self, name: str, *, kind: Literal["group", "resource"] | None = None, wait_s: float | None = None
    ) -> Answer:
        """Bring a VM, a group or a resource online again that an operator took offline.

        A resource brings along what it depends on. `kind`: what has that name; whichever does, if left out.

        `name`: A VM or another group, in any case.
        `wait_s`: Seconds after which the answer comes, done or not; 0: as soon as it is under way; null: when
        done.
        """
        return cast("Answer", await self._send("POST", "/online", body={"name": name, "kind": kind, "wait_s": wait_s}))

    async def offline(
        self, name: str, *, kind: Literal["group", "resource"] | None = None, wait_s: float | None = None
    ) -> Answer:
        """Take a VM offline as its offline_action says (saved, usually), or a group or a resource.

        Only `online` brings it back. A resource takes along what depends on it.

        `name`: A VM or another group, in any case.
        `wait_s`: Seconds after which the answer comes, done or not; 0: as soon as it is under way; null: when
        done.
        """
        return cast("Answer", await self._send("POST", "/offline", body={"name": name, "kind": kind, "wait_s": wait_s}))

    async def set_group(self, name: str, *, settings: Mapping[str, Any]) -> Answer:
        """Change the policy of a VM, its preferred or its possible owners; what is not named stays.

        `name`: A VM or another group, in any case.
        `settings`: Keys and values of [[vm]] in a lab file, `preferred` and `possible` too; `default` takes
        back.
        """
        return cast("Answer", await self._send("POST", "/set-group", body={"name": name, "settings": settings}))

    async def fail_resource(self, resource: str) -> Answer:
        """Have a resource of a role fail (Test-ClusterResourceFailure); its policies say what follows."""
        return cast("Answer", await self._send("POST", "/fail-resource", body={"resource": resource}))

    async def move_csv(self, volume: str, *, to: str | None = None) -> Answer:
        """Let another node coordinate a shared volume, the best if none is named; its VMs notice nothing."""
        return cast("Answer", await self._send("POST", "/move-csv", body={"volume": volume, "to": to}))

    async def set_cluster(self, settings: Mapping[str, int | bool]) -> Answer:
        """Change properties of the cluster that may change while it runs.

        `settings`: Properties and their new values.
        """
        return cast("Answer", await self._send("POST", "/set-cluster", body={"settings": settings}))

    async def set_quorum(
        self, witness: Literal["none", "disk", "disk-only", "file-share", "cloud"], *, disk: str | None = None
    ) -> Answer:
        """Give up the witness that the lab file names (none), or use it again; votes follow one at a time.

        disk-only: the disk has the only vote: as long as one node has it there is quorum, and no longer.

        `disk`: The disk witness, by its LUN; the one of the lab, if left out.
        """
        return cast("Answer", await self._send("POST", "/set-quorum", body={"witness": witness, "disk": disk}))

    async def set_affinity_rule(
        self,
        name: str,
        *,
        kind: Literal["same-node", "different-node", "same-fault-domain", "different-fault-domain"] | None = None,
        level: Literal["site", "rack", "chassis"] | None = None,
        add: Sequence[str] = (),
        drop: Sequence[str] = (),
        soft: bool | None = None,
    ) -> Answer:
        """Make an affinity rule or change one. It binds placements to come, and moves nothing by itself.

        `kind`: What it asks for; a new one needs it.
        `level`: Of fault domains; a site where nothing is said.
        `add`: These groups as well.
        `drop`: These groups no more.
        `soft`: Whether it gives way where no node fits.
        """
        return cast(
            "Answer",
            await self._send(
                "POST",
                "/set-affinity-rule",
                body={"name": name, "kind": kind, "level": level, "add": add, "drop": drop, "soft": soft},
            ),
        )

    async def remove_affinity_rule(self, name: str) -> Answer:
        """Remove an affinity rule; it binds nobody any more."""
        return cast("Answer", await self._send("POST", "/remove-affinity-rule", body={"name": name}))

    async def clear_disk_reservation(self, disks: Sequence[str], *, node: str | None = None) -> Answer:
        """Remove from disks what hosts outside the cluster have registered there: their keys and their
        reservation.

        The cluster's own keys stay, and a VM that runs keeps its disk. Whatever was cleared cannot write there
        any more.

        `disks`: Disks by their LUNs: `2`, `LUN2` or `Cluster Disk 2`.
        `node`: Which node does it; its owner if left out, or the leader.
        """
        return cast("Answer", await self._send("POST", "/clear-disk-reservation", body={"disks": disks, "node": node}))

    async def update(self, nodes: Sequence[str] = ()) -> Answer:
        """Go round the nodes: drain one, restart it as a patch would, resume it and give it its VMs back; then the
        next.

        Those with the fewest VMs are first and the leader is last, unless nodes are named. Stops at the first
        step that is refused or not done in time (raises Failure).

        `nodes`: In this order; all, if none is named.
        """
        return cast("Answer", await self._send("POST", "/update", body={"nodes": nodes}))
