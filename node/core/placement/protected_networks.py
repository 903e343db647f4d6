"""Protected networks: when a VM leaves a host that has no link to its network, and where it may go.

Reads which node has which link, and returns planned moves; `placement` chooses among the nodes. What the leader has
seen is not saved: a new leader begins anew.
"""

from __future__ import annotations

from collections.abc import Callable

from model.cluster.properties import Timing
from model.cluster.vocabulary import Generation, Instant, MoveKind
from model.history.facts import FactKind
from node.core.database.database import Group
from node.core.interface.commands import BeginMove
from node.core.interface.outbox import Outbox
from node.core.membership.node_status import NodeStatus

from .arrangement import Arrangement
from .placement import Why, choose, lacks_network, ranked


class VmNetworks:
    """What this leader has seen of the links that VMs need. A link is given one LooksAlive interval to return."""

    __slots__ = ("_next", "_node_status", "_out", "_poll", "_said")

    def __init__(self, node_status: NodeStatus, timing: Timing, out: Outbox) -> None:
        self._node_status = node_status
        self._poll = timing.looks_alive
        self._out = out
        self._said: dict[str, tuple[Generation, str]] = {}
        self._next: dict[str, tuple[Generation, Instant]] = {}  # a move was begun: when to try again if it fails

    def start(self) -> None:
        """We lead a new term."""
        self._said.clear()
        self._next.clear()

    def away(self, now: Instant, group: Group, plan: Arrangement, wait: Callable[[Instant], None]) -> BeginMove | None:
        """The live migration of a VM that is online on a node without its link, to one that has it."""
        if not lacks_network(group.definition, group.owner, plan.nodes):
            self._said.pop(group.name, None)
            self._next.pop(group.name, None)
            return None
        network = group.definition.network
        since = self._node_status.unlinked_since(group.owner, network)
        assert since is not None, "it lacks it"
        due = Instant(since + self._poll)
        tried = self._next.get(group.name)
        if tried is not None and tried[0] == group.generation:
            due = max(due, tried[1])
        if now < due:
            wait(due)
            return None
        cause = f"network {network!r} has no link on node {group.owner}"
        if group.definition.policy.locked_from_moving:
            self._say(group, f"{cause}; the VM is locked from moving, and stays")
            return None
        choice = choose(group.definition, group.owner, Why.MOVE, plan.nodes, leave=True)
        others = () if choice else ranked(group.definition, group.owner, Why.MOVE, plan.nodes, leave=True)
        target = choice.owner if choice else plan.lead(group, others)
        if target is None:
            self._say(group, f"{cause}; no other node that may take the VM has that link, so it stays")
            return None
        self._say(group, f"{cause}; the VM is live-migrated to node {target}")
        self._next[group.name] = group.generation, Instant(now + self._poll)
        return BeginMove(group.name, group.generation, target, cause, kind=MoveKind.LIVE)

    def _say(self, group: Group, reason: str) -> None:
        if self._said.get(group.name) != (group.generation, reason):
            self._said[group.name] = group.generation, reason
            self._out.fact(FactKind.NETWORK_CRITICAL, reason, group=group.name, generation=group.generation)
