"""The indexes that the cluster database keeps of its groups."""

from model.cluster.vocabulary import NO_NODE, GroupState, NodeId

from .records import Group


class GroupIndex:
    """Indexes of groups by owner and state, which avoid scanning thousands of groups after every change."""

    def __init__(self) -> None:
        self.owned: dict[NodeId, set[str]] = {}
        self.pending: dict[NodeId, set[str]] = {}
        self.running: dict[NodeId, int] = {}
        """The number of online or pending groups on each node."""
        self.memory_mb: dict[NodeId, int] = {}
        """The memory in use on each node. A moving group has memory reserved on its target until it starts."""
        self.watched: set[str] = set()
        """The groups that are not `Group.at_rest`."""

    def add(self, group: Group) -> None:
        name, owner = group.name, group.owner
        self.owned.setdefault(owner, set()).add(name)
        if group.state is GroupState.PENDING:
            self.pending.setdefault(owner, set()).add(name)
        if group.runs:
            self.running[owner] = self.running.get(owner, 0) + 1
        self._count_memory(group, 1)
        if not group.at_rest:
            self.watched.add(name)

    def remove(self, group: Group) -> None:
        """Undo `add` for the same record."""
        name, owner = group.name, group.owner
        self.owned[owner].discard(name)
        if group.state is GroupState.PENDING:
            self.pending[owner].discard(name)
        if group.runs:
            self.running[owner] -= 1
        self._count_memory(group, -1)
        self.watched.discard(name)

    def _count_memory(self, group: Group, sign: int) -> None:
        used, size = self.memory_mb, sign * group.definition.vm.memory_mb
        if group.runs:
            used[group.owner] = used.get(group.owner, 0) + size
        if group.moving_to != NO_NODE and (group.runs or group.arrives):
            used[group.moving_to] = used.get(group.moving_to, 0) + size
