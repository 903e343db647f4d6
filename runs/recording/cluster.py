"""Records the changes in one cluster's condition."""

from collections.abc import Callable, Sequence

from model.cluster.resources import ResourceDefinition
from model.cluster.vocabulary import US_PER_S
from model.links.table import LinkRule
from model.status.cluster_view import ClusterView
from model.status.health import LabState
from model.status.view import GroupView, RunView
from runs.clock import Clock
from runs.verdict import records as rec
from runs.verdict.history import RunHistory

from .conditions import GroupConditions, lost_hosts, onset_s, why_blocked
from .groups import FollowedGroups


class RecordedCluster:
    """One cluster of a run.

    Attributes:
        conditions: The latest condition of each client's group.
        onset_s: How long a fault may take to affect a VM, at the cluster's latest timing.
    """

    def __init__(self, number: int, clients: FollowedGroups, history: RunHistory, clock: Clock) -> None:
        self.number = number
        self.clients = clients
        self.conditions: dict[str, rec.GroupCondition] = {}
        self.onset_s = 0.0
        self._view: ClusterView | None = None
        self._history = history
        self._clock = clock
        self._recorded: tuple[bool, dict[str, str], str] | None = None

    def view_of(self, name: str) -> GroupView | None:
        """Return a group as it was at the latest poll."""
        return None if self._view is None else self._view.group(name)

    def run_of(self, name: str) -> RunView | None:
        """Return the instance of a group that its owner reported at the latest poll."""
        if self._view is None or (group := self._view.group(name)) is None:
            return None
        return self._view.run(group)

    def check_interval_s(self, resource: ResourceDefinition) -> float:
        """Return how long a failure of a resource can go unnoticed."""
        assert self._view is not None, "a group has a client only after a poll"
        return self._view.definition.timing().of_ms(resource.check_interval_ms) / US_PER_S

    def _record_condition(
        self, lab: LabState, link_faults: Sequence[LinkRule], extra_s: Callable[[str], float]
    ) -> None:
        """Record what has changed. `extra_s` gives the time that a group needs besides the cluster's timers."""
        cluster = lab.cluster
        self.onset_s = onset_s(cluster.definition)
        self._view = cluster
        changed = {}
        if cluster.quorum:  # otherwise the database may be outdated
            conditions = GroupConditions(cluster, link_faults)
            for followed in self.clients.groups.values():
                group = cluster.group(followed.role.name)
                if group is None:
                    continue
                condition = conditions.of(followed, group, extra_s=extra_s(group.name))
                if condition != self.conditions.get(followed.client):
                    changed[followed.client] = condition
        self.conditions |= changed
        state = (cluster.quorum, lost_hosts(lab, link_faults), why_blocked(lab, link_faults))
        if changed or state != self._recorded:
            self._recorded = state
            group_wait_s = cluster.definition.timing().group_wait / US_PER_S
            observed = rec.ClusterObserved(self.number, *state, group_wait_s, changed, at_s=self._clock.now_s())
            self._history.add(observed)
