"""The simulated path to the array delivers commands in order, even when a fault delays them.

This covers only the simulator's links. Other tests cover how the cores handle a delayed path.
"""

import pytest

from model.cluster.vocabulary import LunId, NodeId, PathName
from model.storage.scsi import ReadCapacity
from san.core.interface import CommandReceived, Event
from sim.faults.labs import Plan
from tests.sim.lab import running, wait

ABSENT = 900
"""First of several nonexistent LUNs. Commands to them reach the array but change nothing."""


@pytest.mark.parametrize("logins", [True, False])
@pytest.mark.parametrize("second_s", [1, 5, 9])
def test_held_path_delivers_commands_in_order(second_s: int, logins: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    """A second, shorter hold must not let commands overtake those delayed by the first."""
    world = running(Plan(nodes=2, vms=1))
    link = world.machines[NodeId(2)].links[PathName("A")]
    arrived: list[int] = []
    feed = world.array.feed

    def seen(event: Event) -> None:
        if isinstance(event, CommandReceived) and event.lun >= ABSENT:
            arrived.append(event.lun)
        feed(event)

    monkeypatch.setattr(world.array, "feed", seen)
    sent = iter(range(ABSENT, ABSENT + 4))

    def send() -> None:
        link.submit(None, 0, LunId(next(sent)), ReadCapacity())
        link.sent()

    link.hold(6_000_000, logins=logins)
    send()
    wait(world, 1)
    link.hold(second_s * 1_000_000, logins=logins)
    send()
    wait(world, 1)
    send()
    assert arrived == []
    wait(world, 9)
    send()
    wait(world, 1)
    assert arrived == [ABSENT, ABSENT + 1, ABSENT + 2, ABSENT + 3]
