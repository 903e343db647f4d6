"""One table of network faults, whose outcomes must be the same in the simulator, on processes and in containers.

The lab has three nodes and the default networks. A fault that pulls cables does so at the third node.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass
from typing import Literal, NamedTuple

from model.status.cluster_view import ClusterView
from orchestrator.observe.events import records
from orchestrator.observe.observer import Observer
from tests.support.timing import DETECTION_S, TIMEOUT_S


class Outcome(NamedTuple):
    """The nodes that have quorum, and for the networks A and B: the state of each interface, and then its own."""

    members: str
    on_a: str
    on_b: str


@dataclass(frozen=True)
class NetworkFault:
    """`events` are those from 1125 to 1130 during the fault. Without `repair_events`, the repair's are not checked."""

    verb: Literal["pull", "kill", "freeze"]
    buses: str
    outcome: Outcome
    events: list[int]
    repair_events: list[int] | None = None

    def __str__(self) -> str:
        return f"{self.verb} {self.buses}"


UP = "Up Up Up: Up"
DOWN = "Failed Failed Failed: Down"
ONE_FAILED = "Up Up Failed: Up"
HEALTHY = Outcome("1 2 3", UP, UP)
NETWORK_FAULTS = (
    NetworkFault("pull", "B", Outcome("1 2 3", UP, ONE_FAILED), [1127], [1125]),
    NetworkFault("kill", "B", Outcome("1 2 3", UP, DOWN), [1127, 1127, 1127, 1130], [1125, 1125, 1125, 1128]),
    NetworkFault("freeze", "A", Outcome("1 2 3", DOWN, UP), [1127, 1127, 1127, 1130], [1125, 1125, 1125, 1128]),
    NetworkFault("pull", "AB", Outcome("1 2", ONE_FAILED, ONE_FAILED), []),
    NetworkFault("kill", "AB", Outcome("", DOWN, DOWN), []),
)


def outcome_of(cluster: ClusterView) -> Outcome:
    """Return what a user sees of a cluster's members and networks."""
    members = [str(node) for node, view in sorted(cluster.replies.items()) if view.quorum]
    networks = []
    for bus in "AB":
        interfaces = " ".join(state.value for state in cluster.interface_states(bus).values())
        networks.append(f"{interfaces}: {cluster.network_state(bus).value}")
    return Outcome(" ".join(members), *networks)


def network_events(event_ids: Iterable[int]) -> list[int]:
    return [event for event in event_ids if 1125 <= event <= 1130]


async def check_running_lab(
    observer: Observer,
    fault: NetworkFault,
    inject: Callable[[str], Awaitable[object]],
    repair: Callable[[str], Awaitable[object]],
) -> None:
    """Inject a fault on each of its networks and repair it. Assert the outcomes of both."""
    await observer.until_healthy(TIMEOUT_S)
    await asyncio.sleep(2 * DETECTION_S)  # until the leader has recorded the end of any earlier fault
    before = await observer.poll_all()
    await _expect(observer, map(inject, fault.buses), fault.outcome, fault.events)
    await _expect(observer, map(repair, fault.buses), HEALTHY, fault.repair_events)
    after = await observer.until_healthy(TIMEOUT_S)
    if fault.outcome.members == HEALTHY.members:
        assert [node.incarnation for node in after.nodes] == [node.incarnation for node in before.nodes]
        assert [group.fencing_token for group in after.groups] == [group.fencing_token for group in before.groups]


async def _expect(
    observer: Observer, changes: Iterable[Awaitable[object]], outcome: Outcome, events: list[int] | None
) -> None:
    earlier = len(await _events(observer))
    for change in changes:
        await change
    loop = asyncio.get_running_loop()
    deadline = loop.time() + TIMEOUT_S
    while True:
        seen = outcome_of(await observer.poll_all())
        logged = None if events is None else (await _events(observer))[earlier:]
        if (seen, logged) == (outcome, events) or loop.time() > deadline:
            break
        await asyncio.sleep(0.2)
    assert (seen, logged) == (outcome, events)


async def _events(observer: Observer) -> list[int]:
    return network_events(fact.event_id for fact in (await records.read(observer)).facts)
