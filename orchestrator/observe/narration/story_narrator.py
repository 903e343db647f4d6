"""The default narrator of `hvc demo`, which tells only the main events, in plain sentences."""

import contextlib
from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import NodeId
from model.history.brief import with_node_names
from model.history.facts import FactKind
from model.history.recorded import RecordedFact

from .terminal_narrator import TerminalNarrator

MAX_WIDTH: Final = 100


def sentence(fact: RecordedFact, cluster: ClusterDefinition) -> str | None:
    """Return what the fact's node did, as a sentence without its subject, or None if the story omits the fact."""
    group = fact.about.get("group")

    def node(attribute: str) -> str:
        return cluster.node_name(NodeId(fact.number(attribute)))

    match FactKind[fact.kind]:
        case FactKind.NODE_UNREACHABLE:
            return f"can no longer reach {node('peer')}"
        case FactKind.LEADER_ELECTED:
            return "is elected leader"
        case FactKind.GROUP_ASSIGNED if fact.number("owner"):
            return f"assigns {group} to {node('owner')}"
        case FactKind.DISK_PREEMPTED:
            return f"preempts the old key on LUN {fact.number('lun')}, so the array rejects late writes"
        case FactKind.VM_ONLINE:
            return f"brings {group} online"
        case FactKind.QUORUM_LOST:
            return "loses quorum"
        case FactKind.VM_STOPPED | FactKind.GROUP_FAILED | FactKind.GROUP_NOT_ONLINE | FactKind.GROUP_WAITING:
            return f"reports that {group} is down: {with_node_names(fact.reason, cluster)}"
        case _:
            return None


class StoryNarrator(TerminalNarrator):
    """Leaves out the cluster log, the expectations and all details. It prints every failed check."""

    def __init__(self) -> None:
        super().__init__()
        self.width = min(self.width, MAX_WIDTH)
        self._in_details = False

    @contextlib.contextmanager
    def details(self) -> Iterator[None]:
        """Print nothing but failed checks while the block runs."""
        before = self._in_details
        self._in_details = True
        try:
            yield
        finally:
            self._in_details = before

    def announce(self, does: str, expect: str) -> None:
        self.note(does)

    def note(self, text: str) -> None:
        if not self._in_details:
            super().note(text)

    def check_result(self, passed: bool, text: str) -> None:
        if not passed or not self._in_details:
            super().check_result(passed, text)

    def fact(self, fact: RecordedFact, cluster: ClusterDefinition) -> None:
        text = sentence(fact, cluster)
        if text is not None and not self._in_details:
            self._timed(fact.monotonic_us, cluster.node_name(fact.node), text, fact.kind)

    def action(self, text: str) -> None:
        if not self._in_details:
            super().action(text)

    def downtime(self, parts: Mapping[str, float], explained: Mapping[str, str]) -> None:
        self.note(", ".join(f"{name} {seconds * 1000:.0f} ms" for name, seconds in parts.items()))

    def journal(self, lines: Iterable[str]) -> None:
        if not self._in_details:
            super().journal(lines)
