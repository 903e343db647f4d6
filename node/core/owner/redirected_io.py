"""Redirected I/O: reach the Cluster Shared Volumes through another node, the carrier, when all direct paths are down.

An operator can also request it for a volume.

This module chooses the carrier. Other modules treat a redirected path like any other: this node registers its own key
on the path, so the node is fenced in the same way (decision 0019).

Source of the behaviour: Microsoft Learn, "Use Cluster Shared Volumes in a failover cluster".
"""

from collections.abc import Callable
from typing import Final

from model.cluster.networks import NetworkOrder
from model.cluster.vocabulary import NO_NODE, Instant, NodeId, PathName
from model.history.facts import FactKind
from model.storage.scsi import RELAY_PREFIX
from node.core.database.context import NodeContext
from node.core.database.database import Database
from node.core.interface.effects import CloseRedirection, OpenRedirection
from node.core.membership.heartbeats import Heartbeats
from node.core.membership.node_status import NodeStatusTracker

TIMEOUT_DELAYS: Final = 3
"""How many heartbeat intervals to wait for a direct path after startup, and for a carrier to open a path."""
REGISTRATION_FACTOR: Final = 10
"""The factor by which the timeout grows once the carrier's path is up, to allow time for registering our key."""
CARRIERS_TRIED: Final = 2
"""How many carriers to try before telling the leader that none works. The leader then fails over the VMs."""


def path_through(carrier: NodeId) -> PathName:
    """Return the name of the path through `carrier`. The array sees the same name."""
    return PathName(f"{RELAY_PREFIX}{carrier}")


def is_redirected(path: PathName) -> bool:
    """Return True if a path goes through another node."""
    return path.startswith(RELAY_PREFIX)


class Redirection:
    """This node's redirected path. There is at most one."""

    def __init__(
        self,
        context: NodeContext,
        *,
        node_status: NodeStatusTracker,
        beats: Heartbeats,
        direct: Callable[[], tuple[PathName, ...]],
        settled: Callable[[], bool],
        carries: Callable[[], bool],
        closed: Callable[[PathName], None],
    ) -> None:
        self._me = context.me
        self._database = context.database
        self._node_status = node_status
        self._direct = direct
        self._timing = context.timing
        self._out = context.out
        self._beats = beats
        self._carrier = NO_NODE
        self._network = ""  # that of the open path, or "" while the path is closed
        self._order = NetworkOrder()  # the order of the networks when the path was opened
        self._chosen_at = Instant(0)  # when the carrier was chosen or was last seen working
        self._lost_at = Instant(0)  # since when no carrier has been working
        self._waits_until = Instant(0)
        self.up = False
        self._settled = settled  # whether all volumes are reachable directly
        self._carries = carries  # whether our key is registered on a volume through the redirected path
        self._closed = closed  # called with each path that is closed

    @property
    def _timeout_us(self) -> int:
        return TIMEOUT_DELAYS * self._timing.delay

    def start(self, now: Instant) -> None:
        """Give the direct paths time to come up after the service starts."""
        self._waits_until = Instant(now + self._timeout_us)

    @property
    def paths(self) -> tuple[PathName, ...]:
        """The redirected path, if it is up."""
        return (path_through(self._carrier),) if self.up else ()

    def changed(self, path: PathName, up: bool) -> bool:
        """Record that the redirected path is up or down. Return False if `path` is one that was already closed."""
        if not self._network or path != path_through(self._carrier):
            return False
        self.up = up
        return True

    def update(self, now: Instant) -> None:
        """Open, switch or close the redirected path as needed."""
        if not self._database().volumes and self._carrier == NO_NODE:
            return
        if self.up and self._carries():
            self._chosen_at = self._lost_at = now
        carrier = self._wanted(now)
        if carrier != self._carrier:
            self._change(now, carrier)
        elif carrier != NO_NODE and not self._network:
            self._open(now)
        elif carrier != NO_NODE and self._must_change_network():
            # The next update opens it again. The path keeps its name, so its users must first learn that it was down.
            self._close("cluster traffic has moved to another network")
        still_trying = now - self._lost_at < CARRIERS_TRIED * self._timeout_us
        self._node_status.redirected = self._carrier != NO_NODE and (self.up or still_trying)

    def _must_change_network(self) -> bool:
        """Return True if the path's network is failing or the metrics have changed. Each change pauses the volumes."""
        if self._network == self._beats.network_to(self._carrier):
            return False
        has_new_order = self._order != self._database().settings.network_order()
        return has_new_order or not self._beats.is_timely(self._carrier, self._network)

    def _change(self, now: Instant, carrier: NodeId) -> None:
        if self._carrier == NO_NODE:
            self._lost_at = now
        elif carrier == NO_NODE:
            self._close("the redirected path is no longer needed")
        else:
            self._close("redirecting I/O through a different node")
        self._carrier = carrier
        if carrier != NO_NODE:
            self._open(now)

    def _open(self, now: Instant) -> None:
        self._chosen_at = now
        self._network = self._beats.network_to(self._carrier)
        self._order = self._database().settings.network_order()
        self._out.add(OpenRedirection(path_through(self._carrier), self._carrier, self._network))

    def _close(self, reason: str) -> None:
        path = path_through(self._carrier)
        if self.up:
            self._out.fact(FactKind.PATH_DOWN, reason, path=path)
        self.up = False
        self._network = ""
        self._out.add(CloseRedirection(path))
        self._closed(path)

    def _wanted(self, now: Instant) -> NodeId:
        database = self._database()
        member = database.members.get(self._me)
        if member is None or not self._node_status.is_alive(member):
            return NO_NODE
        direct = self._direct()
        requested = self._requested_carrier(database) if direct else NO_NODE
        if requested != NO_NODE:
            return requested
        if direct and self._settled():
            return NO_NODE
        able = self._carriers(database)
        kept = self._carrier if self._carrier in able else NO_NODE
        if direct:
            return kept
        if now < self._waits_until or not able:
            return NO_NODE
        if kept == NO_NODE:
            return able[0]
        late = now - self._chosen_at >= self._timeout_us * (REGISTRATION_FACTOR if self.up else 1)
        return able[(able.index(kept) + late) % len(able)]

    def _requested_carrier(self, database: Database) -> NodeId:
        """Return the first usable coordinator of a volume that is redirected on request, or NO_NODE."""
        for volume in database.volumes.values():
            if volume.redirected and volume.coordinator in self._carriers(database):
                return volume.coordinator
        return NO_NODE

    def _carriers(self, database: Database) -> list[NodeId]:
        """Return the members that can reach the array: coordinators first, then by id, starting after this node."""
        reachable = [
            m.id
            for m in database.members.values()
            if m.id != self._me
            and self._node_status.is_alive(m)
            and self._beats.network_to(m.id)
            and not m.isolated
            and self._node_status.storage_of(m.id)[0]
        ]
        coordinate = {volume.coordinator for volume in database.volumes.values()}
        return sorted(reachable, key=lambda node: (node not in coordinate, node <= self._me, node))
