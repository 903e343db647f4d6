"""Opens a way to the shared volumes for a node that has lost every path of its own: through another node, the carrier.

Chooses the carrier, and decides when there is none. Everything else treats a redirected path like any other path: this
node registers there under its own key, so what fences it on other paths fences it there (decision 0019).
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from model.cluster.properties import Timing
from model.cluster.vocabulary import NO_NODE, Instant, NodeId, PathName
from model.history.facts import FactKind
from node.core.database.database import Database
from node.core.interface.effects import CloseRedirection, OpenRedirection
from node.core.interface.outbox import Outbox
from node.core.membership.node_status import NodeStatus

PATIENCE_DELAYS: Final = 3
"""How long a new life waits for a path of its own, and a carrier may take to have one up, in SameSubnetDelays."""
SLOW: Final = 10
"""How many times longer a carrier may take once it has let this node in, for this node's key has to be brought there
first."""
CARRIERS_TRIED: Final = 2
"""How many nodes are asked before the leader is told that nobody carries, and gives the VMs to others."""
_PREFIX: Final = "via-"


def path_through(carrier: NodeId) -> PathName:
    """What the path through a node is called, at the array as well."""
    return PathName(f"{_PREFIX}{carrier}")


def is_redirected(path: PathName) -> bool:
    """Whether a path goes through another node."""
    return path.startswith(_PREFIX)


class Redirection:
    """This node's path through another one; there is one at most."""

    __slots__ = (
        "_asked",
        "_carrier",
        "_carries",
        "_closed",
        "_database",
        "_direct",
        "_lost_at",
        "_me",
        "_node_status",
        "_out",
        "_patience",
        "_settled",
        "_used",
        "_waits_until",
        "up",
    )  # fmt: skip

    def __init__(
        self,
        me: NodeId,
        has_volumes: bool,
        database: Callable[[], Database],
        node_status: NodeStatus,
        direct: Callable[[], tuple[PathName, ...]],
        timing: Timing,
        out: Outbox,
    ) -> None:
        self._me = me
        self._used = has_volumes
        self._database = database
        self._node_status = node_status
        self._direct = direct
        self._patience = PATIENCE_DELAYS * timing.delay
        self._out = out
        self._carrier = NO_NODE
        self._asked = Instant(0)  # when the carrier was asked, or was last seen to carry
        self._lost_at = Instant(0)  # since when nobody carries
        self._waits_until = Instant(0)
        self.up = False
        self._settled: Callable[[], bool] = lambda: True
        self._carries: Callable[[], bool] = lambda: False
        self._closed: Callable[[PathName], None] = lambda _: None

    def join(
        self, settled: Callable[[], bool], carries: Callable[[], bool], closed: Callable[[PathName], None]
    ) -> None:
        """`settled`: whether every volume can be reached directly. `carries`: whether one has its key on the redirected
        path. `closed`: told of a path that is given up.
        """
        self._settled, self._carries, self._closed = settled, carries, closed

    def start(self, now: Instant) -> None:
        """The service starts: its own paths come up in a moment."""
        self._waits_until = Instant(now + self._patience)

    @property
    def paths(self) -> tuple[PathName, ...]:
        """The redirected path, while it is up."""
        return (path_through(self._carrier),) if self.up else ()

    def changed(self, path: PathName, up: bool) -> bool:
        """The redirected path has come up or gone down; False for one that was given up before."""
        if self._carrier == NO_NODE or path != path_through(self._carrier):
            return False
        self.up = up
        return True

    def look(self, now: Instant) -> None:
        """Ask a node to carry what this one sends, or end that, if it is time."""
        if not self._used:
            return
        if self.up and self._carries():
            self._asked = self._lost_at = now
        carrier = self._wanted(now)
        if carrier != self._carrier:
            self._change(now, carrier)
        hopes = now - self._lost_at < CARRIERS_TRIED * self._patience
        self._node_status.redirected = self._carrier != NO_NODE and (self.up or hopes)

    def _change(self, now: Instant, carrier: NodeId) -> None:
        before, self._carrier = self._carrier, carrier
        if self.up:
            reason = "another node is asked to carry" if carrier != NO_NODE else "it is not needed any more"
            self._out.fact(FactKind.PATH_DOWN, reason, path=path_through(before))
        if before == NO_NODE:
            self._lost_at = now
        self.up = False
        if before != NO_NODE:
            self._out.add(CloseRedirection(path_through(before)))
            self._closed(path_through(before))
        if carrier != NO_NODE:
            self._asked = now
            self._out.add(OpenRedirection(path_through(carrier), carrier))

    def _wanted(self, now: Instant) -> NodeId:
        database = self._database()
        member = database.members.get(self._me)
        if member is None or not self._node_status.is_alive(member):
            return NO_NODE
        direct = self._direct()
        if direct and self._settled():
            return NO_NODE
        able = self._able(database)
        kept = self._carrier if self._carrier in able else NO_NODE
        if direct:
            return kept
        if now < self._waits_until or not able:
            return NO_NODE
        if kept == NO_NODE:
            return able[0]
        late = now - self._asked >= self._patience * (SLOW if self.up else 1)
        return able[(able.index(kept) + late) % len(able)]

    def _able(self, database: Database) -> list[NodeId]:
        """Who could carry it: members that see the array; coordinators of volumes first, then in order from here on."""
        heard = [
            m.id
            for m in database.members.values()
            if m.id != self._me
            and self._node_status.is_alive(m)
            and not m.isolated
            and self._node_status.storage_of(m.id)[0]
        ]
        coordinate = {volume.coordinator for volume in database.volumes.values()}
        return sorted(heard, key=lambda node: (node not in coordinate, node <= self._me, node))
