"""Creating a cluster from bare hosts, and removing it."""

from functools import partial

import pytest

from model import operations as op
from model.cluster.definition import ClusterRecord
from model.cluster.vocabulary import NodeId
from model.history.facts import MEMBERSHIP_FACTS, FactKind
from model.lab.lab_file import LabInvalid, parse
from model.scenario.faults import HealLinks, PartitionNodes, StartProcess
from node.core.database.database import Database
from node.core.database.disks import Disks
from node.core.quorum.force_quorum import refusal
from sim.checkers.lab import CheckedWorld
from sim.faults.creation import MAX_EFFECT
from sim.faults.injector import FaultInjector
from sim.faults.labs import Plan, creation_plan
from sim.faults.run_seed import run_seed
from sim.world.interface import InvariantViolation
from tests.conftest import amount
from tests.sim.lab import group_of, leader, owners, running, since, votes, wait

from .creation import assert_healthy, awaited, code_of, submit


def lab_text(hosts: int, profile: str = "ws2016") -> str:
    """Return a bare lab in which LUN 1 is too small for a witness, and LUN 3 is the next smallest."""
    text = f'[cluster]\nname = "LAB"\nbare = true\nprofile = "{profile}"\n'
    for number in range(1, hosts + 1):
        text += f'[[node]]\nname = "H{number}"\n'
    for lun, size in enumerate(("511 MiB", "2 GiB", "512 MiB"), 1):
        text += f'[[lun]]\nid = {lun}\nsize = "{size}"\n'
    return text


def bare(hosts: int, profile: str = "ws2016") -> CheckedWorld:
    lab = parse(lab_text(hosts, profile))
    world = CheckedWorld(lab.definition("sim"), 1)
    world.lun_sizes = {lun.id: lun.blocks for lun in lab.luns}
    world.start()
    wait(world, 15)
    return world


@pytest.mark.parametrize(
    ("hosts", "profile", "no_storage", "witness", "available"),
    [
        (2, "ws2016", False, 3, (1, 2)),
        (3, "ws2016", False, 3, (1, 2)),
        (3, "ws2008r2", False, None, (1, 2, 3)),
        (1, "ws2016", False, None, (1, 2, 3)),
        (2, "ws2016", True, None, ()),
    ],
)
def test_new_cluster_takes_the_unused_luns_and_chooses_its_witness(
    hosts: int, profile: str, no_storage: bool, witness: int | None, available: tuple[int, ...]
) -> None:
    world = bare(hosts, profile)
    assert code_of(world, op.NewCluster("One", no_storage=no_storage)) == "ok"
    assert_healthy(world, "One")
    assert (world.definition.witness_lun, world.definition.available_disks) == (witness, available)


def test_bare_hosts_run_their_own_vms_but_refuse_and_log_nothing_of_a_cluster() -> None:
    world = bare(2)
    for operation in (op.AddVm("D1", "2"), op.Pause("H1"), op.AddNode("H1"), op.AddDisk("1"), op.RemoveCluster()):
        assert code_of(world, operation) == "no-cluster"
    assert code_of(world, op.AddVm("D1", "2", node="H2", clustered=False)) == "ok"
    assert code_of(world, op.NewCluster("One", ("H1",))) == "in-use"
    assert code_of(world, op.NewCluster("h1")) == "in-use"
    assert not {fact.kind for fact in world.facts} & MEMBERSHIP_FACTS
    assert refusal(NodeId(1), world.machines[NodeId(1)].saved) is not None
    assert code_of(world, op.NewCluster("One")) == "ok"
    assert (owners(world), world.definition.available_disks) == ({"D1": 2}, (1,))


def test_cluster_without_the_leading_host_needs_only_its_own_node() -> None:
    world = bare(3)
    node = next(machine for machine in world.machines.values() if machine is not leader(world))
    assert code_of(world, op.NewCluster("One", (node.name,))) == "ok"
    assert_healthy(world, "One")
    assert votes(world) == ({node.node}, False)
    assert not since(world, 0, FactKind.NODE_DOWN)


@pytest.mark.search
@pytest.mark.parametrize("kills_leader", [True, False])
@pytest.mark.parametrize("hosts", [2, 3])
def test_host_that_dies_at_any_step_leaves_one_cluster_after_a_repeat(hosts: int, kills_leader: bool) -> None:
    codes = set()
    for effect in range(1, MAX_EFFECT + 1, amount(40, 1)):
        world = bare(hosts)
        victim = next(host for host in world.machines.values() if (host is leader(world)) == kills_leader)
        victim.crash_in = effect
        first = submit(world, op.NewCluster("One"), victim.name)
        wait(world, 2)
        victim.kill()
        wait(world, 15)
        FaultInjector(world).inject(StartProcess("all"))
        wait(world, 30)
        code = code_of(world, op.NewCluster("Two"))
        assert (awaited(world, first).code, code) != ("ok", "ok")
        assert_healthy(world, {"ok": "Two", "exists": "One"}[code])
        assert (world.definition.witness_lun, world.definition.available_disks) == (3, (1, 2))
        codes.add(code)
    assert codes == {"ok", "exists"}


def rivals(world: CheckedWorld) -> list[str]:
    """Ask for two clusters of disjoint hosts at once until both results are known, and return their codes."""
    create = partial(op.NewCluster, no_storage=True)
    polls = (
        submit(world, create("West", ("H1", "H2")), "H1", retry=True),
        submit(world, create("East", ("H3", "H4")), "H3", retry=True),
    )
    return [awaited(world, poll).code for poll in polls]


@pytest.mark.parametrize("partitioned_s", [None, 0, 30])
def test_only_one_of_two_requests_for_disjoint_hosts_succeeds(partitioned_s: int | None) -> None:
    world = bare(4)
    if partitioned_s is not None:
        FaultInjector(world).inject(PartitionNodes(side=("H1", "H2")))
        wait(world, partitioned_s)
    codes = rivals(world)
    assert codes.count("ok") == 1
    FaultInjector(world).inject(HealLinks())
    assert_healthy(world, ("West", "East")[codes.index("ok")])
    assert rivals(world) == ["exists", "exists"]


def test_checker_finds_two_clusters_if_the_leader_overlooks_uncommitted_entries(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    world = bare(4)
    monkeypatch.setattr(Database, "after", lambda database, _: database)
    submit(world, op.NewCluster("West", no_storage=True))
    submit(world, op.NewCluster("East", no_storage=True))
    with pytest.raises(InvariantViolation, match="there are two clusters"):
        wait(world, 1)


def test_checker_finds_disks_that_a_removal_leaves_behind(monkeypatch: pytest.MonkeyPatch) -> None:
    world = bare(2)
    assert code_of(world, op.NewCluster("One")) == "ok"
    monkeypatch.setattr(Disks, "forget_unused", lambda _: None)
    with pytest.raises(InvariantViolation, match="bare hosts still have Available Storage"):
        code_of(world, op.RemoveCluster())


def test_node_that_restarts_without_quorum_knows_its_cluster() -> None:
    world = bare(3)
    assert code_of(world, op.NewCluster("One", no_storage=True)) == "ok"
    for machine in world.machines.values():
        machine.kill()
    world.machines[NodeId(1)].start()
    assert world.machines[NodeId(1)].core.definition.name == "One"


def test_vms_keep_their_data_from_one_cluster_to_the_next() -> None:
    """The checkers verify the journals. D1 is on a shared volume, and D2 has its own LUN."""
    world = running(Plan(nodes=2, vms=2, volumes=1, on_volumes=1))
    tokens = {vm: group_of(world, vm).fencing_token for vm in ("D1", "D2")}
    assert code_of(world, op.RemoveCluster()) == "in-use"
    assert code_of(world, op.RemoveCluster(force=True)) == "ok"
    assert (world.definition.record, owners(world)) == (ClusterRecord(exists=False), {})
    assert leader(world).core.witness is None
    assert code_of(world, op.NewCluster("Two")) == "ok"
    for vm, token in tokens.items():
        assert [code_of(world, op.AddRole(vm)), code_of(world, op.Online(vm))] == ["ok", "ok"]
        assert group_of(world, vm).fencing_token > token
    assert_healthy(world, "Two")
    assert votes(world) == ({1, 2}, True)


def test_node_that_missed_the_removal_cannot_revive_the_cluster() -> None:
    world = running(Plan(nodes=3, vms=1))
    absent = world.machines[NodeId(3)]
    absent.kill()
    wait(world, 30)
    assert code_of(world, op.RemoveCluster(force=True)) == "ok"
    assert code_of(world, op.NewCluster("Two")) == "node-down"
    assert code_of(world, op.NewCluster("Two", ("1", "2"))) == "ok"
    FaultInjector(world).inject(PartitionNodes(side=(absent.name,)))
    absent.start()
    wait(world, 60)
    assert not absent.view().quorum
    FaultInjector(world).inject(HealLinks())
    assert code_of(world, op.AddNode(absent.name)) == "ok"
    assert_healthy(world, "Two")


@pytest.mark.search
def test_random_creations_and_removals_break_no_invariant() -> None:
    verdicts = [run_seed(creation_plan(seed, 1.5), seed) for seed in range(1, 5)]
    assert [verdict.broken for verdict in verdicts if not verdict.ok] == []
    assert sum(verdict.counts.get("CLUSTER_DESTROYED", 0) for verdict in verdicts)


@pytest.mark.parametrize(
    "table", ["[witness]\nlun = 1", '[[vm]]\nname = "D1"\nlun = 2', '[[node]]\nname = "H9"\noutside = true']
)
def test_bare_lab_file_with_a_part_of_a_cluster_is_invalid(table: str) -> None:
    with pytest.raises(LabInvalid, match="needs a cluster"):
        parse(lab_text(2) + table)
