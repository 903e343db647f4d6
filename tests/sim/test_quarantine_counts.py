"""Which departures count toward a quarantine, and for how long."""

from model import operations as op
from model.cluster.vocabulary import NodeId
from model.history.facts import FactKind
from sim.checkers.lab import CheckedWorld
from sim.faults.labs import Plan
from tests.sim.lab import leader, perform, running, send_request, since, wait

THREE = NodeId(3)
WINDOW_S = 600


def after_departures(departures: int, threshold: int) -> CheckedWorld:
    """Return a healthy lab in which HyperV-3 has been killed several times. The first time, it is isolated."""
    properties = (("quarantine_threshold", threshold), ("quarantine_window_ms", WINDOW_S * 1000))
    world = running(Plan(nodes=3, vms=1, profile="ws2016", properties=properties), 3)
    for _ in range(departures):
        kill_and_start(world, THREE)
    assert not was_quarantined(world)
    return world


def kill_and_start(world: CheckedWorld, *nodes: NodeId) -> None:
    for node in nodes:
        world.machines[node].kill()
    wait(world, 30)
    for node in nodes:
        world.machines[node].start()
    wait(world, 30)


def was_quarantined(world: CheckedWorld) -> bool:
    return bool(since(world, 0, FactKind.NODE_QUARANTINED))


def test_orderly_stop_does_not_quarantine_a_node_that_was_let_back_in() -> None:
    world = after_departures(3, threshold=5)
    perform(world, op.SetCluster({"quarantine_threshold": 3}))
    send_request(world, op.Stop("HyperV-3"), node=THREE)
    wait(world, 60)
    assert not leader(world).core.replica.database.members[THREE].up
    assert not was_quarantined(world)


def test_next_failure_quarantines_a_node_that_was_let_back_in() -> None:
    world = after_departures(3, threshold=5)
    perform(world, op.SetCluster({"quarantine_threshold": 3}))
    kill_and_start(world, THREE)
    assert was_quarantined(world)


def test_isolation_does_not_count_while_quarantine_is_off() -> None:
    world = after_departures(1, threshold=0)
    assert since(world, 0, FactKind.NODE_ISOLATED)
    perform(world, op.SetCluster({"quarantine_threshold": 2}))
    kill_and_start(world, THREE)
    assert not was_quarantined(world)


def test_departures_do_not_outlast_a_stop_of_the_whole_cluster() -> None:
    world = after_departures(2, threshold=3)
    kill_and_start(world, *world.machines)
    assert [member.losses for member in leader(world).core.replica.database.members.values()] == [0, 0, 0]


def test_departures_of_the_leader_expire() -> None:
    world = after_departures(2, threshold=3)
    perform(world, op.Move("Cluster Group", "HyperV-3"))
    wait(world, WINDOW_S)
    assert leader(world).node == THREE
    assert leader(world).core.replica.database.members[THREE].losses == 0
