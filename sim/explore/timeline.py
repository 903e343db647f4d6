"""Formats a history as a readable timeline of faults and cluster decisions."""

from collections.abc import Iterable, Iterator

from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import US_PER_S
from model.history.facts import Fact, FactKind
from model.scenario.actions import describe_action
from sim.faults.schedule import ScheduledAction

ROUTINE_FACTS = {
    FactKind.ROUTE_UP, FactKind.ROUTE_DOWN, FactKind.PATH_UP, FactKind.PATH_DOWN, FactKind.PRE_VOTE_STARTED,
    FactKind.SERVICE_STARTED, FactKind.DISK_ARBITRATING, FactKind.VM_STARTING, FactKind.SNAPSHOT_TAKEN,
    FactKind.GROUP_REPORTED,
}  # fmt: skip


def timeline(
    cluster: ClusterDefinition, schedule: Iterable[ScheduledAction], facts: Iterable[Fact], ending: str
) -> Iterator[str]:
    """Yield the faults and operations (marked with a star) and notable facts in time order, followed by `ending`."""
    lines = [(scheduled.at_us, 0, f"* {describe_action(scheduled.action)}") for scheduled in schedule]
    lines += [
        (fact.at, 1, f"  {cluster.node_name(fact.node)}: {fact.line()}")
        for fact in facts
        if fact.kind not in ROUTINE_FACTS
    ]
    for at, _, text in sorted(lines, key=lambda line: line[:2]):
        yield f"{at / US_PER_S:11.6f} s {text}"
    yield ending
