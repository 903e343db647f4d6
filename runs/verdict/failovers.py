"""Follows which failovers a cluster owes, and how each of them ends.

A failover is owed while a group's host or that host's storage is lost, and the cluster has quorum and an array. The
debt ends when a client is served by another host, when the lost host returns, or when no failover is possible anymore.
"""

import math
from collections import defaultdict
from dataclasses import dataclass
from enum import Enum, auto
from typing import Final

from .gaps import ClientStats, Gap
from .records import HOSTS, ClusterObserved, GroupCondition

OBSTACLE_S: Final = 2.0
"""An obstacle that lasts this long is more than a step of a failover."""
NO_QUORUM: Final = "the cluster has lost quorum"
NO_GUEST_QUORUM: Final = "a guest cluster has lost quorum"
FROZEN: Final = "is frozen"
"""How `ClusterObserved.lost` describes a host whose VMs continue when it is thawed."""


class FailoverEnding(Enum):
    SERVED = auto()
    HOST_RETURNED = auto()
    LEFT_OFFLINE = auto()
    WAIVED = auto()


@dataclass(slots=True)
class OwedFailover:
    """One group's failover from `host`. A group is `displaced` if it ran elsewhere, and had to make room."""

    client: str
    host: str
    loss: str
    begin_s: float
    allowed_s: float
    stranded: str
    displaced: bool
    end_s: float = math.inf
    ending: FailoverEnding | None = None
    new_host: str = ""
    fencing_token: int = 0
    """The group's first token on another host."""
    moved_s: float = math.inf
    obstacle: str = ""
    last_obstacle: str = ""
    obstacle_since_s: float = math.inf

    @property
    def period(self) -> Gap:
        return Gap(self.begin_s, self.end_s)

    def down_s(self, stats: ClientStats) -> float:
        """Return for how long the client was unserved while the failover was owed."""
        return max((self.period.covered_s([gap]) for gap in stats.all_gaps), default=0.0)

    def impossible(self, now_s: float) -> str:
        """Return the cluster's own reason why the failover cannot happen, or ""."""
        was_thawed = self.loss.endswith(FROZEN) and self.ending is FailoverEnding.HOST_RETURNED
        if self.new_host or (was_thawed and not self.last_obstacle):  # the cluster never tried to move it
            return ""
        has_lasted = min(now_s, self.end_s) - self.obstacle_since_s >= OBSTACLE_S
        obstacle = self.obstacle if has_lasted else ""
        if self.ending is FailoverEnding.WAIVED:  # a later fault does not excuse what the cluster had already refused
            return "" if self.displaced else obstacle
        return self.stranded or obstacle


class FailoverTracker:
    """The failovers of one cluster. `blocked` has the periods in which none could help."""

    def __init__(self) -> None:
        self.conditions: dict[str, GroupCondition] = {}
        self.first_conditions: dict[str, GroupCondition] = {}
        self.longest_allowed_s: dict[str, float] = {}
        """For each client, the longest time that a failover was ever allowed. An operator may change the timing."""
        self.saving_s: dict[str, float] = {}
        """The `saving_s` of each client whose VM was saved, until it serves again."""
        self.used_luns: defaultdict[str, set[int]] = defaultdict(set)
        """For each client, the LUNs on which its group has had a disk."""
        self.failovers: list[OwedFailover] = []
        self.pending: dict[str, OwedFailover] = {}
        self.blocked: list[Gap] = []
        self.waivers: list[str] = []
        """Each reason for which no failover was owed for a time."""
        self.group_wait_s = 0.0
        self.quorum = True
        self.broken: set[str] = set()
        """The clients whose VMs have an injected fault of their own."""
        self._changes: defaultdict[str, list[tuple[float, GroupCondition]]] = defaultdict(list)
        self._frozen: dict[str, set[str]] = {}  # the clients whose groups each host had when it froze
        self._down_before: set[str] = set()
        """The clients whose groups could not start even while no host was lost. No failover would help them."""

    def frozen_owners(self, client: str) -> list[str]:
        """Return the hosts that are frozen now, and that had a client's group when they froze."""
        return [host for host, clients in self._frozen.items() if client in clients]

    def conditions_during(self, client: str, period: Gap) -> list[GroupCondition]:
        """Return the conditions that a client's group had in a period."""
        changes = self._changes[client]
        before = [condition for at_s, condition in changes if at_s <= period.begin_s]
        return before[-1:] + [condition for at_s, condition in changes if period.begin_s < at_s <= period.end_s]

    def served(self, client: str, at_s: float) -> None:
        """Process a successful request."""
        if client in self.conditions and not self.conditions[client].saving_s:
            self.saving_s.pop(client, None)
        if client in self.pending and self.pending[client].new_host:
            self._end(client, at_s, FailoverEnding.SERVED)

    def removed(self, client: str, at_s: float) -> None:
        """Forget a group that no longer exists."""
        self.conditions.pop(client, None)
        self._end(client, at_s, FailoverEnding.WAIVED)

    def broke(self, client: str, at_s: float) -> None:
        """Process the beginning of a VM's own fault. That, and no lost host, is then why the VM is down."""
        self.broken.add(client)
        if client in self.pending and self.pending[client].displaced:
            self._end(client, at_s, FailoverEnding.WAIVED)

    def observe(self, seen: ClusterObserved, *, must_keep_quorum: bool) -> None:
        """Process a change. With `must_keep_quorum`, losing quorum does not waive a failover."""
        # A node that loses quorum restarts its service, and so it also has no path to the array for a moment.
        is_blocked = bool(seen.blocked) if seen.quorum else not must_keep_quorum
        was_blocked = bool(self.blocked) and self.blocked[-1].end_s == math.inf
        if is_blocked and not was_blocked:
            self.blocked.append(Gap(seen.at_s, math.inf))
        elif was_blocked and not is_blocked:
            self.blocked[-1] = Gap(self.blocked[-1].begin_s, seen.at_s)
        waiver = seen.blocked or (NO_QUORUM if seen.cluster == HOSTS else NO_GUEST_QUORUM)
        if is_blocked and waiver not in self.waivers:
            self.waivers.append(waiver)
        self.group_wait_s = seen.group_wait_s
        self.quorum = seen.quorum
        self._follow_freezes(seen)
        for client, condition in seen.groups.items():
            self._changes[client].append((seen.at_s, condition))
            if condition.saving_s:
                self.saving_s[client] = condition.saving_s
        earlier = self.conditions
        self.conditions = earlier | seen.groups
        self.first_conditions = seen.groups | self.first_conditions
        for client, condition in self.conditions.items():
            before = earlier.get(client, condition)
            self.longest_allowed_s[client] = max(self.longest_allowed_s.get(client, 0.0), condition.allowed_s)
            self.used_luns[client].update(condition.luns)
            if before.wanted and before.stranded and before.host in seen.lost and not condition.wanted:
                # For a group that must not start by itself, it is the cluster that takes it offline.
                if client not in self.pending:
                    self._begin(client, seen, before, after_block=False)
                self._end(client, seen.at_s, FailoverEnding.LEFT_OFFLINE)
            if not condition.obstacle:
                self._down_before.discard(client)
            elif not seen.lost or client in self.broken:
                self._down_before.add(client)
            if is_blocked or not condition.wanted or condition.lacks_only_clients:
                self._end(client, seen.at_s, FailoverEnding.WAIVED)
                continue
            if client in self.pending and self.pending[client].new_host in seen.lost:
                self._end(client, seen.at_s, FailoverEnding.WAIVED)  # the next failover has its own time
            if client not in self.pending and client not in self._down_before:
                self._begin(client, seen, before, after_block=was_blocked)
            if client in self.pending:
                self._follow(self.pending[client], seen)

    def _follow_freezes(self, seen: ClusterObserved) -> None:
        earlier, self._frozen = self._frozen, {}
        for host, loss in seen.lost.items():
            if loss == FROZEN:
                owned = {client for client, condition in self.conditions.items() if condition.host == host}
                self._frozen[host] = earlier.get(host, owned)

    def _begin(self, client: str, seen: ClusterObserved, earlier: GroupCondition, *, after_block: bool) -> None:
        condition = self.conditions[client]
        # A quick failover is over before the next observation, so the earlier host counts too.
        own_host = next((host for host in (condition.host, earlier.host) if host in seen.lost), "")
        if not own_host and not (seen.lost and condition.obstacle):
            return
        host = own_host or next(iter(seen.lost))
        self.pending[client] = OwedFailover(
            client,
            host,
            loss=f"{host} {seen.lost[host]}",
            begin_s=seen.at_s,
            allowed_s=max(condition.allowed_s, earlier.allowed_s) + (seen.group_wait_s if after_block else 0.0),
            stranded=earlier.stranded if own_host and not after_block else "",
            displaced=not own_host,
        )
        self.failovers.append(self.pending[client])

    def _follow(self, failover: OwedFailover, seen: ClusterObserved) -> None:
        condition = self.conditions[failover.client]
        # An operator may have raised a period, or the VM may be saved on its way.
        failover.allowed_s = max(failover.allowed_s, condition.allowed_s + self.saving_s.get(failover.client, 0.0))
        # A guest node can fail, lose its group and return between two observations.
        has_left = bool(failover.new_host) or not (failover.displaced or condition.host in ("", failover.host))
        if failover.host not in seen.lost and not has_left:
            self._end(failover.client, seen.at_s, FailoverEnding.HOST_RETURNED)
            return
        failover.obstacle = condition.obstacle if seen.quorum else NO_QUORUM
        failover.obstacle_since_s = min(failover.obstacle_since_s, seen.at_s) if condition.obstacle else math.inf
        has_moved = condition.host != failover.host and not failover.obstacle
        failover.new_host = condition.host if has_moved else ""
        failover.fencing_token = (failover.fencing_token or condition.fencing_token) if has_moved else 0
        failover.moved_s = min(failover.moved_s, seen.at_s) if has_moved else math.inf
        failover.last_obstacle = failover.obstacle or failover.last_obstacle

    def _end(self, client: str, at_s: float, ending: FailoverEnding) -> None:
        if (failover := self.pending.pop(client, None)) is not None:
            failover.end_s = at_s
            failover.ending = ending
