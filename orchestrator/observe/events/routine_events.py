"""The Windows events of normal operation, which only the event log shows.

They are derived here because the kind of a fact does not always determine them, and because the console and `hvc why`
present every fact with an event id as news.
"""

from collections.abc import Iterable, Iterator
from typing import Final

from model.cluster.vocabulary import NodeId
from model.history.fact_codes import FactCode
from model.history.recorded import RecordedFact
from model.values import replace

_BY_KIND: Final = {
    "NODE_ADDED": 1007,
    "CLUSTER_CREATED": 1061,
    "CLUSTER_FORMED": 1061,
    "HEARTBEATS_MISSED": 1650,
    "LINK_UP": 1651,
    "LINK_DOWN": 1651,
    "VOLUME_DIRECT": 5122,
    "MIGRATION_STARTED": 21300,
}


def with_event_ids(facts: Iterable[RecordedFact]) -> Iterator[tuple[RecordedFact, int]]:
    """Yield each fact that is an event, with the event's id. The facts of all nodes must be in time order."""
    joining = dict[int, RecordedFact]()
    handed = set[tuple[NodeId, str, int]]()
    for fact in facts:
        instance = (fact.node, fact.about.get("group", ""), fact.number("fencing_token"))
        event_id = fact.event_id or _BY_KIND.get(fact.kind, 0)
        match fact.kind:
            case "ROUTE_UP" | "ROUTE_DOWN":
                event_id = 1650
            case "VM_ONLINE" if fact.code != FactCode.RESUMED:
                event_id = 21119
            case "SERVICE_STARTED":
                joining[fact.node] = fact
            case "CLUSTER_FORMED":
                joining.pop(fact.node, None)
            case "NODE_UP" if start := joining.pop(fact.number("peer"), None):
                # The leader records the admission, but the event belongs to the log of the node that joined.
                yield replace(start, wall_us=fact.wall_us, reason=fact.reason), 1062
            case "MIGRATION_HANDED":
                handed.add(instance)
            case "MIGRATION_RESUMED" | "VM_STOPPED" if instance in handed:
                handed.remove(instance)
                event_id = 21301 if fact.code == FactCode.REASSIGNED else 0
        if event_id:
            yield fact, event_id
