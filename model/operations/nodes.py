"""Operations that pause, stop, add and evict nodes, and change their votes, places and hardware."""

from typing import Annotated, Literal, TypeAlias

from model.cluster.definition import COMPUTER_NAME, COMPUTER_NAME_RULE
from model.cluster.host_rules import MAX_PROCESSOR_GENERATION
from model.cluster.vocabulary import MAX_NODES
from model.formats.toml_cluster import MAX_MEMORY_MB, MAX_PROCESSORS

from .definition import MEASURED, Between, Cli, NodeName, Operation, Ref, Spec, usage

FailbackType: TypeAlias = Literal["none", "immediate", "policy"]


def left_paused(node: str) -> str:
    """Return the clause with which the reply to a failed drain gives the node's state."""
    return f"the drain left {node} paused"


class Pause(Operation):
    """Pause a node so that no new VMs are placed on it. It keeps its vote and, unless it is drained, its VMs.

    A drain ends when the roles have come online elsewhere. Unlike a rolling update, it waits for no health check.

    Raises:
        NOT_FOUND: The lab has no such node.
        REFUSED: The cluster has no quorum, `to` is not available, the node is already being drained, or a VM could
            not move or did not come online on its target. A node whose drain failed stays paused.
        USAGE: `force` or `to` was given without `drain`.
    """

    name: NodeName
    drain: Annotated[bool, "Move the node's VMs to other nodes."] = False
    force: Annotated[
        bool,
        "When draining, stop VMs that cannot move. One that boots on another node is turned off first. One that no "
        "node can take stays offline.",
    ] = False
    to: Annotated[str | None, Ref.NODE, "The preferred target node for the drain."] = None

    SPEC = Spec("node", "drain", {"name": "HyperV-2", "drain": True}, lasts=True)

    def _check_combination(self) -> None:
        if not self.drain and (self.force or self.to is not None):
            raise usage(f"--{'force' if self.force else 'to'} requires a drain", "add --drain")

    def arguments(self) -> list[str]:
        """Return the words for `hvc drain`, which drains by default."""
        return [word for word in super().arguments() if word != "--drain"] + ([] if self.drain else ["--pause-only"])


class Resume(Operation):
    """Let a paused node host VMs again.

    The result comes when any failback is complete.

    Raises:
        NOT_FOUND: The lab has no such node.
        REFUSED: The cluster has no quorum.
        FAILED: An immediate failback left a VM on another node. The node is resumed regardless.
    """

    name: NodeName
    failback: Annotated[
        FailbackType,
        "Whether drained VMs stay where they are, return immediately, or follow their failback policy. A VM that has "
        "moved again since the drain stays.",
    ] = "none"

    SPEC = Spec("node", "resume", {"name": "HyperV-2", "failback": "immediate"}, lasts=True)


class Stop(Operation):
    """Stop a node gracefully, after moving its VMs to other nodes.

    Raises:
        NOT_FOUND: The lab has no such node.
        REFUSED: The node is dead or frozen, or the cluster would lose quorum without it.
        TIMEOUT: The node has not stopped after 60 seconds.
    """

    name: NodeName

    SPEC = Spec("node", "stop", {"name": "HyperV-3"}, receiver="name", on_bare_hosts=True)


class Shutdown(Operation):
    """Shut down a host. Its VMs are migrated first, or saved if drain_on_shutdown is off.

    Raises:
        NOT_FOUND: The lab has no such node.
        REFUSED: The node is dead or frozen.
        TIMEOUT: The node has not stopped after 60 seconds.
    """

    name: NodeName
    service_only: Annotated[bool, MEASURED, "The host stays on, as when the whole cluster stops."] = False

    SPEC = Spec("node", "stop", {"name": "HyperV-3"}, flags=("--shutdown",), receiver="name", on_bare_hosts=True)


class ClearQuarantine(Operation):
    """Let a quarantined node rejoin, and reset its count of ungraceful exits.

    Raises:
        NOT_FOUND: The lab has no such node.
        REFUSED: The cluster has no quorum.
    """

    name: NodeName

    SPEC = Spec("node", "start", {"name": "HyperV-3"}, flags=("--clear-quarantine",))


class HangMigrations(Operation):
    """Make the live migrations from a node hang, as a faulty driver or backup agent does.

    The VM keeps running. Its migration fails after PendingTimeout without progress, unless it is cancelled first. Quick
    migrations still work. The fault ends when the node's cluster service restarts.

    Raises:
        NOT_FOUND: The lab has no such node.
        REFUSED: The node is down, or the cluster has no quorum.
    """

    name: NodeName
    hang: Annotated[bool, Cli("--off", help="End the fault."), "If false, end the fault. The migrations continue."] = (
        True
    )

    SPEC = Spec(
        "node",
        "break migration",
        {"name": "HyperV-2"},
        ("hvc break migration HyperV-2", "hvc break migration HyperV-2 --off"),
    )


class SetNode(Operation):
    """Change a node's vote, its fault domains or its hardware.

    The values mean the same as in the lab file's [[node]], and those that are left out stay. Either all of them change,
    or none. The node remains a member and keeps its VMs.

    Raises:
        NOT_FOUND: The lab has no such node.
        REFUSED: The cluster has no quorum or would lose it, a value is not allowed, or the host could no longer run
            one of its running VMs.
        USAGE: No value was given.
    """

    name: NodeName
    weight: Annotated[Literal[0, 1] | None, "NodeWeight: 1 for a vote, 0 for none."] = None
    site: Annotated[str | None, Ref.FAULT_DOMAIN, "The site, or an empty text for none."] = None
    rack: Annotated[str | None, Ref.FAULT_DOMAIN, "The rack within the site, or an empty text for none."] = None
    chassis: Annotated[str | None, Ref.FAULT_DOMAIN, "The chassis within the rack, or an empty text for none."] = None
    subnet: Annotated[str | None, "A label for the subnet. Different labels use the cross-subnet heartbeats."] = None
    memory_mb: Annotated[
        int | None, Between(0, MAX_MEMORY_MB), "The installed memory, including the reserve; 0 means unlimited."
    ] = None
    memory_reserve_mb: Annotated[
        int | None, Between(0, MAX_MEMORY_MB), "The part of the memory that the host keeps for itself."
    ] = None
    processors: Annotated[int | None, Between(0, MAX_PROCESSORS), "The logical processors; 0 means unlimited."] = None
    processor_vendor: Annotated[Literal["intel", "amd"] | None, "A running VM cannot migrate between vendors."] = None
    processor_generation: Annotated[
        int | None,
        Between(0, MAX_PROCESSOR_GENERATION),
        "A running VM can migrate to a lower generation only with processor compatibility.",
    ] = None

    SPEC = Spec(
        "node",
        "set node",
        {"name": "HyperV-3", "weight": 0},
        ("hvc set node HyperV-3 --weight 0", "hvc set node HyperV-3 --site Paris --rack R1 --memory-mb 65536"),
        on_bare_hosts=True,
    )

    def _check_combination(self) -> None:
        if self.values().keys() == {"name"}:
            raise usage("there is nothing to change", "give a value, such as the weight or the site")
        for text in (self.site, self.rack, self.chassis, self.subnet):
            if text and not text.isprintable():
                raise usage(f"{text[:80]!r} is not a valid name", "use printable characters")


class AddHost(Operation):
    """Make a new host known, with default values. It is outside the cluster, or bare if there is no cluster.

    Raises:
        REFUSED: Another host has the name or has had the id, or the cluster has no quorum.
    """

    name: Annotated[str, Ref.NEW, "The name of the host."]
    node_id: Annotated[int, Between(1, MAX_NODES), "The id of the host."]

    SPEC = Spec("node", "up", {"name": "HyperV-4", "node_id": 4}, on_bare_hosts=True, internal=True)

    def _check_combination(self) -> None:
        if not COMPUTER_NAME.fullmatch(self.name):
            raise usage(f"{self.name[:80]!r} is not a valid host name", f"use {COMPUTER_NAME_RULE}")


class RemoveHost(Operation):
    """Forget a host that is bare or outside the cluster. The result comes when it has left the other hosts.

    A name that no host has is not an error.

    Raises:
        REFUSED: The host is a member, a VM depends on it, or the cluster has no quorum.
    """

    name: Annotated[str, Ref.NEW, "The name of the host (case-insensitive)."]

    SPEC = Spec("node", "up", {"name": "HyperV-4"}, on_bare_hosts=True, internal=True)


class AddNode(Operation):
    """Add a node that was evicted or is marked `outside` in the lab file.

    The node's process is started if it is dead. The result comes when the node has joined and has its vote, unless the
    quorum rules give it none. For a new host, add it to the lab file and run `hvc up`.

    Raises:
        NOT_FOUND: The lab file has no such node.
        REFUSED: The cluster has no quorum, or the node is frozen or quarantined.
        TIMEOUT: The node was added, but has not joined.
    """

    name: NodeName

    SPEC = Spec("node", "add node", {"name": "HyperV-3"})


class RemoveNode(Operation):
    """Evict a node, whether it is up or down.

    The node loses its vote and cannot rejoin until it is added again. In a secure lab, it also loses its access to the
    other processes. The eviction is refused if the cluster would lose quorum, or if the node still runs VMs.

    Raises:
        NOT_FOUND: The lab has no such node.
        REFUSED: The cluster has no quorum or would lose it, or the node runs VMs and `force` is not set.
    """

    name: NodeName
    force: Annotated[bool, "Evict the node even if it owns VMs. The VMs are turned off and restart on other nodes."] = (
        False
    )

    SPEC = Spec("node", "remove node", {"name": "HyperV-3"}, ("hvc drain HyperV-3", "hvc remove node HyperV-3"))
