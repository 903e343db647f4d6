"""The outbox, which collects the effects and facts of one event in order.

All changes to saved state are merged into one Save, which comes first. No message or disk command can therefore leave
the node before the state it depends on is durable.
"""

from collections.abc import Mapping, Sequence

from model.cluster.vocabulary import Incarnation, Instant, NodeId, StoreId
from model.history.facts import MEMBERSHIP_FACTS, Fact, FactKind, FactValue

from .effects import CancelTimer, Effect, RecordFact, Save, Send, SetTimer
from .messages import Entry, Message
from .saved_state import RaftSnapshot


class Outbox:
    """The pending effects of a core. `take` empties the outbox after each event."""

    def __init__(self, node: NodeId, names: Mapping[NodeId, str] | None = None) -> None:
        self._node = node
        self._names = dict(names or {})
        self.now = Instant(0)
        self.bare_hosts: frozenset[NodeId] = frozenset()
        """The hosts that have never been in the current cluster, or all if there is none."""
        self._effects: list[Effect] = []
        self._clear_save()

    def _clear_save(self) -> None:
        self._unsaved = False
        self._identity: tuple[StoreId, Incarnation] | None = None
        self._vote: tuple[int, NodeId] | None = None
        self._snapshot: RaftSnapshot | None = None
        self._reset = False
        self._truncate: int | None = None
        self._append: list[Entry] = []
        self._guarantee_us: int | None = None

    def name(self, node: NodeId) -> str:
        """Return a node's name for use in fact reasons and replies."""
        return self._names.get(node) or f"node {node}"

    def add_names(self, names: Mapping[NodeId, str]) -> None:
        """Learn the names of hosts. Those of removed hosts are kept."""
        self._names.update(names)

    def add(self, effect: Effect) -> None:
        """Queue an effect. For Save, use the `save_*` methods instead."""
        self._effects.append(effect)

    def send(self, to: NodeId, message: Message) -> None:
        self._effects.append(Send(to, message))

    def timer(self, name: str, at: int) -> None:
        self._effects.append(SetTimer(name, Instant(at)))

    def cancel(self, name: str) -> None:
        self._effects.append(CancelTimer(name))

    def fact(self, kind: FactKind, reason: str, **about: FactValue) -> None:
        """Record a fact with its reason. The attributes are recorded in the order given.

        The attribute `code` is a `FactCode`, and is left out if it is NONE.
        """
        if code := about.pop("code", ""):
            about["code"] = str(code)
        is_of_bare_host = self._node in self.bare_hosts or about.get("peer") in self.bare_hosts
        hidden = is_of_bare_host and kind in MEMBERSHIP_FACTS
        self._effects.append(RecordFact(Fact(kind, self.now, self._node, reason, tuple(about.items()), hidden)))

    def save_identity(self, store: StoreId, incarnation: Incarnation) -> None:
        self._identity = (store, incarnation)
        self._unsaved = True

    def save_vote(self, term: int, voted_for: NodeId) -> None:
        self._vote = (term, voted_for)
        self._unsaved = True

    def save_guarantee(self, guarantee_us: int) -> None:
        self._guarantee_us = guarantee_us
        self._unsaved = True

    def save_append(self, entries: Sequence[Entry]) -> None:
        if entries:
            self._append.extend(entries)
            self._unsaved = True

    def is_unsaved(self, index: int) -> bool:
        """Return True if the entry at `index` was appended during this event and is not durable yet."""
        return any(entry.index == index for entry in self._append)

    def save_truncate(self, index: int) -> None:
        self._append = [entry for entry in self._append if entry.index < index]
        self._truncate = index if self._truncate is None else min(index, self._truncate)
        self._unsaved = True

    def save_snapshot(self, snapshot: RaftSnapshot | None, *, reset_log: bool) -> None:
        if reset_log:
            self._append = []
            self._truncate = None
            self._reset = True
        elif snapshot is not None:
            self._append = [entry for entry in self._append if entry.index > snapshot.index]
        self._snapshot = snapshot
        self._unsaved = True

    def take(self) -> list[Effect]:
        """Remove and return the pending effects, with the Save first."""
        effects = self._effects
        if not effects and not self._unsaved:
            return effects
        self._effects = []
        if self._unsaved:
            save = Save(
                self._identity,
                self._vote,
                self._snapshot,
                self._reset,
                self._truncate,
                tuple(self._append),
                self._guarantee_us,
            )
            effects.insert(0, save)
            self._clear_save()
        return effects


class Unrecorded(Outbox):
    """Drops the facts of fencing for an order or a mount, which would read as a new instance of a VM."""

    def __init__(self, out: Outbox) -> None:
        self._real = out
        self._names = {}

    @property
    def now(self) -> Instant:  # type: ignore[override]
        return self._real.now

    def fact(self, kind: FactKind, reason: str, **about: FactValue) -> None:
        pass
