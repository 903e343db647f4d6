"""Operations that pause, stop, add and evict nodes, and set their votes."""

from __future__ import annotations

from typing import Annotated, Literal, TypeAlias

from .definition import MEASURED, Cli, NodeName, Operation, Ref, Spec, usage

FailbackType: TypeAlias = Literal["none", "immediate", "policy"]


class Pause(Operation):
    """Pause a node so that no new VMs are placed on it. It keeps its vote and, unless it is drained, its VMs.

    Raises:
        NOT_FOUND: The lab has no such node.
        REFUSED: The cluster has no quorum, `to` is not available, or no other node can take a VM. A node whose drain
            failed stays paused.
        USAGE: `force` or `to` was given without `drain`.
    """

    name: NodeName
    drain: Annotated[bool, "Move the node's VMs to other nodes."] = False
    force: Annotated[bool, "When draining, turn off VMs that no other node can take."] = False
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
        "Whether drained VMs stay where they are, return immediately, or follow their failback policy.",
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


class SetNode(Operation):
    """Grant or remove a node's vote.

    The node remains a member and keeps its VMs.

    Raises:
        NOT_FOUND: The lab has no such node.
        REFUSED: The cluster has no quorum, or would lose it.
    """

    name: NodeName
    weight: Annotated[Literal[0, 1], Cli("--weight"), "NodeWeight: 1 for a vote, 0 for none."]

    SPEC = Spec("node", "set node", {"name": "HyperV-3", "weight": 0})


class AddNode(Operation):
    """Add a node that was evicted or is marked `outside` in the lab file.

    The node's process is started if it is dead.

    Raises:
        NOT_FOUND: The lab file has no such node.
        REFUSED: The cluster has no quorum.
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
