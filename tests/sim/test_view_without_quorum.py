"""What a node shows once its service has restarted for lack of quorum, and has no leader to tell what is committed."""

from model import operations as op
from model.cluster.vocabulary import NodeId, ServiceState
from sim.faults.labs import Plan
from tests.sim.lab import running, send_request, wait


def test_last_node_shows_the_groups_that_the_cluster_had_when_quorum_was_lost() -> None:
    world = running(Plan(nodes=3, vms=2), 1, 1)
    kept, removed = (group.name for group in world.definition.groups)
    survivor = world.machines[NodeId(3)]
    send_request(world, op.Move(kept, survivor.name))
    send_request(world, op.RemoveVm(removed, force=True))
    for node in (1, 2):
        world.machines[NodeId(node)].kill()
    survivor.kill()
    survivor.start()
    wait(world, 30)

    view = survivor.view()
    assert (view.service, view.quorum) == (ServiceState.JOINING, False)
    assert [(group.name, group.owner) for group in view.groups] == [(kept, survivor.node)]
    assert [group.name for group in survivor.core.last_known_layout.groups] == [kept]
    assert removed in survivor.core.replica.database.groups, "decisions still rest on committed entries alone"
