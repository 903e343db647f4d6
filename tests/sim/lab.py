"""Helpers for tests that drive a simulated lab: advance time, inspect the cluster, and send operator requests."""

from collections.abc import Iterable

from model import operations as op
from model.cluster.definition import initiator_name
from model.cluster.policy import Policy
from model.cluster.vocabulary import US_PER_S, GroupState, LunId, NodeId
from model.formats.canonical_json import dump
from model.formats.toml_groups import POLICY_KEYS, policy_values
from model.history.facts import Fact, FactKind
from model.values import replace
from node.core.database.records import Group, RequestsImage
from node.core.interface import events as ev
from node.core.interface.effects import Reply
from node.core.interface.requests import Request
from san.core import interface as array_io
from sim.checkers.lab import CheckedWorld
from sim.faults.labs import Plan
from sim.world.machine import Machine


def start_lab(world: CheckedWorld) -> None:
    """Start a lab and run it until it has been healthy for 5 s. With busy clients, every further second is costly."""
    world.start()
    wait(world, 15)
    while problems := world.checker.problems():
        assert world.now < 60 * US_PER_S, problems
        wait(world, 1)
    wait(world, 5)


def running(plan: Plan, *owners: int, seed: int = 1) -> CheckedWorld:
    """Start a lab and run it until it is healthy. `owners` gives the initial owner of each VM."""
    definition = plan.definition()
    if owners:
        groups = zip(definition.groups, owners, strict=True)
        definition = replace(definition, groups=tuple(replace(g, owner=NodeId(n)) for g, n in groups))
    world = CheckedWorld(definition, seed)
    world.start()
    wait(world, 60)
    assert world.checker.problems() == []
    return world


def wait(world: CheckedWorld, seconds: float) -> None:
    """Advance virtual time."""
    world.run_for(int(seconds * US_PER_S))


def leader(world: CheckedWorld) -> Machine:
    """Return the running leader with the highest term."""
    return max((m for m in world.machines.values() if m.alive and m.core.state.leads), key=lambda m: m.core.state.term)


def owners(world: CheckedWorld) -> dict[str, int]:
    """Return the owner of each online group."""
    groups = leader(world).core.replica.database.groups.values()
    return {group.name: group.owner for group in groups if group.state is GroupState.ONLINE}


def since(world: CheckedWorld, instant: int, kind: FactKind | None = None) -> list[Fact]:
    """Return the facts recorded after `instant`, optionally of one kind."""
    return [fact for fact in world.facts if fact.at > instant and kind in (None, fact.kind)]


def mask_lun(world: CheckedWorld, lun: int, *from_nodes: int) -> None:
    """Mask a LUN from the given nodes."""
    for node in from_nodes:
        world.array.feed(array_io.Mask(0, LunId(lun), initiator_name(world.definition.node_name(NodeId(node)))))


def send_request(
    world: CheckedWorld, request: op.Operation, *, node: NodeId | None = None, seconds: float = 60
) -> Reply:
    """Send a request to `node` (default: the leader), run for `seconds`, and return the reply."""
    machine = leader(world) if node is None else world.machines[node]
    machine.replies.pop(9, None)
    machine.deliver(requested(request))
    wait(world, seconds)
    assert 9 in machine.replies, f"no reply to {request} within {seconds} s"
    return machine.replies[9]


def requested(operation: op.Operation, ticket: int = 9) -> ev.Requested:
    """Return the event with which a node receives an operation."""
    return ev.Requested(ticket, Request(operation))


def perform(world: CheckedWorld, *operations: op.Operation) -> None:
    """Send each operation to the leader and wait up to 60 s for its reply, which must be a success."""
    for operation in operations:
        machine = leader(world)
        machine.replies.pop(9, None)
        machine.deliver(requested(operation))
        for _ in range(60):
            wait(world, 1)
            if 9 in machine.replies:
                break
        assert machine.replies[9].ok, machine.replies[9].text


def group_of(world: CheckedWorld, name: str) -> Group:
    """Return a group from the leader's database."""
    return leader(world).core.replica.database.groups[name]


def votes(world: CheckedWorld) -> tuple[set[int], bool]:
    """Return the ids of the voting nodes and whether the witness votes, according to the leader."""
    configuration = leader(world).core.state.log.configuration
    return {int(voter.node) for voter in configuration.voters}, configuration.witness


def database(world: CheckedWorld) -> bytes:
    """Return the leader's encoded cluster database, without the records of requests."""
    return dump(replace(leader(world).core.replica.database.image(), requests=RequestsImage()))


def boots(world: CheckedWorld, name: str) -> int:
    """Return how many times the running VM has booted."""
    (guest,) = (sim.core for m in world.machines.values() for sim in m.vms.values() if sim.group == name)
    return guest.boots


def set_group(name: str, policy: Policy, preferred: Iterable[int], possible: Iterable[int]) -> op.SetGroup:
    """Return the operation that gives a group exactly this policy and these owners."""
    owners = {"preferred": list(preferred), "possible": list(possible)}
    return op.SetGroup(name, {**dict.fromkeys(POLICY_KEYS, op.DEFAULT), **policy_values(policy), **owners})


def together(
    world: CheckedWorld, *requests: op.Operation | Request, via: Machine | None = None, seconds: float = 10
) -> list[Reply]:
    """Deliver requests to one node at the same instant, and return their replies."""
    machine = via or leader(world)
    machine.replies.clear()
    for ticket, request in enumerate(requests):
        machine.deliver(ev.Requested(ticket, request if isinstance(request, Request) else Request(request)))
    wait(world, seconds)
    return [machine.replies[ticket] for ticket in range(len(requests))]
