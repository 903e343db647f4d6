"""Live migration in a whole cluster, as seen by operators, clients and the event log.

Cases that a scenario file can express are in `tests/scenarios/`.
"""

import pytest

from model import operations as op
from model.cluster.properties import defaults
from model.cluster.vocabulary import MigrationState, NodeId
from model.history.facts import FactKind
from model.links.table import LinkKind
from model.scenario.faults import DegradeLinks
from model.values import replace
from sim.checkers.lab import CheckedWorld
from sim.faults.labs import Plan
from tests.sim.groups.operations import TICKET, submit
from tests.sim.lab import leader, owners, since, start_lab, wait
from tests.sim.slow_links import degrade

ONE, TWO, THREE = NodeId(1), NodeId(2), NodeId(3)


def lab(*first: int, profile: str = "ws2012r2") -> CheckedWorld:
    """Start a healthy three-node lab whose clients write 20 times per second."""
    definition = Plan(nodes=3, vms=len(first)).definition()
    both = zip(definition.groups, first, strict=True)
    groups = tuple(replace(g, owner=NodeId(n), vm=replace(g.vm, active_mb=128)) for g, n in both)
    maximum = defaults(profile).maximum_parallel_migrations
    properties = replace(definition.properties, profile=profile, maximum_parallel_migrations=maximum)
    world = CheckedWorld(replace(definition, groups=groups, properties=properties), 1, append_every_us=50_000)
    start_lab(world)
    return world


def kinds(world: CheckedWorld, kind: FactKind, began: int) -> list[str]:
    return [str(fact.get("group")) for fact in since(world, began) if fact.kind is kind]


@pytest.mark.conforms("live-migration")
def test_live_migration_causes_no_reboot_and_no_failed_request() -> None:
    world = lab(1)
    boots = world.machines[ONE].vms["D1"].core.boots
    began, requested, acknowledged = world.now, world.clients.request_count, world.clients.acknowledged_count
    submit(world, op.Move("D1", "HyperV-2"))
    wait(world, 10)
    assert leader(world).replies[TICKET].ok
    assert owners(world) == {"D1": TWO}
    assert world.machines[TWO].vms["D1"].core.boots == boots
    sent, completed = world.clients.request_count - requested, world.clients.acknowledged_count - acknowledged
    assert sent > 100
    assert sent - completed <= 1  # one may still be in flight
    paused = next(f.at for f in since(world, began) if f.kind is FactKind.MIGRATION_PAUSED)
    online = next(f.at for f in since(world, began) if f.kind is FactKind.VM_ONLINE)
    assert online - paused < 200_000


def test_move_by_shutdown_reboots_vm() -> None:
    world = lab(1)
    boots = world.machines[ONE].vms["D1"].core.boots
    submit(world, op.Move("D1", "HyperV-2", type="shutdown"))
    wait(world, 20)
    assert owners(world) == {"D1": TWO}
    assert world.machines[TWO].vms["D1"].core.boots == boots + 1


@pytest.mark.conforms("live-migration")
def test_failed_live_migration_leaves_vm_running_on_source() -> None:
    """The owner is unchanged and MigrationState is 5."""
    world = lab(1)
    began = world.now
    submit(world, op.Move("D1", "HyperV-2"))
    wait(world, 0.3)
    world.link_table.cut(ONE, LinkKind.PEERS, (TWO,))
    wait(world, 5)
    group = leader(world).core.replica.database.groups["D1"]
    assert (group.owner, group.fencing_token, group.migration) == (ONE, 1, MigrationState.FAILURE)
    assert kinds(world, FactKind.MIGRATION_ENDED, began) == ["D1"]
    assert not leader(world).replies[TICKET].ok
    world.link_table.heal()
    wait(world, 10)
    submit(world, op.Move("D1", "HyperV-2"))
    wait(world, 10)
    assert owners(world) == {"D1": TWO}


def test_live_migration_completes_on_slow_network() -> None:
    world = lab(1)
    degrade(world, DegradeLinks(links=("peers",), delay="5ms", rate="20MiB/s"))
    events = world.events
    submit(world, op.Move("D1", "HyperV-2"))
    wait(world, 60)
    assert owners(world) == {"D1": TWO}
    assert world.events - events < 60 * 1000


@pytest.mark.conforms("concurrent-migration", "parallel-migrations")
@pytest.mark.parametrize(("profile", "limit"), [("ws2012r2", 2), ("ws2022", 1)])
def test_excess_migrations_are_queued(profile: str, limit: int) -> None:
    """The limit is two per host. Since 2022 a cluster-wide limit of one takes precedence."""
    world = lab(1, 1, 1, profile=profile)
    began = world.now
    submit(world, *(op.Move(f"D{n}", "HyperV-2") for n in (1, 2, 3)))
    wait(world, 0.3)
    assert len(kinds(world, FactKind.MIGRATION_STARTED, began)) == limit
    wait(world, 20)
    assert owners(world) == {"D1": TWO, "D2": TWO, "D3": TWO}
    running = maximum = 0
    for fact in since(world, began):
        running += (fact.kind is FactKind.MIGRATION_STARTED) - (fact.kind is FactKind.GROUP_ASSIGNED)
        maximum = max(maximum, running)
    assert maximum == limit


def test_drain_live_migrates_vms() -> None:
    world = lab(1, 1)
    boots = {name: sim.core.boots for name, sim in world.machines[ONE].vms.items()}
    submit(world, op.Pause("HyperV-1", drain=True))
    wait(world, 20)
    where = owners(world)
    assert ONE not in where.values()
    assert {name: world.machines[NodeId(node)].vms[name].core.boots for name, node in where.items()} == boots


@pytest.mark.conforms("compressed-migration")
@pytest.mark.parametrize(("option", "mib"), [(0, 128), (1, 64)])
def test_compression_halves_memory_copy_time(option: int, mib: int) -> None:
    """Compression is a transport option since 2012 R2."""
    world = lab(1)
    properties = replace(world.definition.properties, virtual_machine_migration_performance_option=option)
    world = CheckedWorld(replace(world.definition, properties=properties), 1)
    start_lab(world)
    began = world.now
    submit(world, op.Move("D1", "HyperV-2"))
    wait(world, 10)
    assert owners(world) == {"D1": TWO}
    started = next(f.at for f in since(world, began) if f.kind is FactKind.MIGRATION_STARTED)
    paused = next(f.at for f in since(world, began) if f.kind is FactKind.MIGRATION_PAUSED)
    assert mib / 100 <= (paused - started) / 1_000_000 < 1.25 * mib / 100
