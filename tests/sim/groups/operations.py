"""Labs and requests for the tests of operations on groups."""

from model import operations as op
from model.cluster.definition import ClusterDefinition
from model.cluster.policy import AffinityRule, GroupSet, Policy
from model.cluster.vocabulary import NodeId
from model.values import replace
from node.core.interface import events as ev
from node.core.interface.requests import Request
from sim.checkers.lab import CheckedWorld
from sim.faults.labs import Plan
from tests.sim.lab import leader, send_request, wait

TICKET = 9


def submit(world: CheckedWorld, *requests: op.Operation) -> None:
    for number, request in enumerate(requests):
        leader(world).deliver(ev.Requested(TICKET + number, Request(request)))


def lab(
    *owners: int,
    nodes: int = 3,
    rules: tuple[AffinityRule, ...] = (),
    sets: tuple[GroupSet, ...] = (),
    preferred: tuple[int, ...] = (),
    **policies: Policy,
) -> CheckedWorld:
    """Start a healthy lab. `owners` gives each VM's initial owner, and `policies` maps VM names to policies."""
    definition = Plan(nodes=nodes, vms=len(owners)).definition()
    groups = tuple(
        replace(g, owner=NodeId(n), policy=policies.get(g.name, Policy()), preferred=tuple(map(NodeId, preferred)))
        for g, n in zip(definition.groups, owners, strict=True)
    )
    world = CheckedWorld(replace(definition, groups=groups, rules=rules, sets=sets), 1)
    world.start()
    wait(world, 60)
    return world


FRONT, BACK = "Cluster Network A", "Cluster Network B"


def perform(world: CheckedWorld, *operations: op.Operation) -> ClusterDefinition:
    for operation in operations:
        reply = send_request(world, operation, seconds=1)
        assert reply.ok, reply.text
    return world.definition
