"""Tests for backing up and restoring cluster settings."""

from __future__ import annotations

from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from model import operations as op
from model.cluster.definition import FileWitnessKind, Role, VirtualDisk, WitnessResource
from model.cluster.policy import AffinityRule, GroupSet, Policy, Priority, RuleKind
from model.cluster.vm import Vm
from model.cluster.vocabulary import LunId, NodeId, ObjectId
from model.errors import Failure
from model.values import replace
from orchestrator.operate import backups
from orchestrator.operate.backups import Backup
from sim.checkers.lab import CheckedWorld
from sim.faults.labs import Plan
from tests.sim.groups.operations import BACK, perform
from tests.sim.lab import running

ONE, TWO, THREE = NodeId(1), NodeId(2), NodeId(3)
APART = AffinityRule("apart", RuleKind.DIFFERENT_NODE, ("D1", "D2"))
GROUPS = (
    Role("D1", VirtualDisk(LunId(2)), preferred=(ONE,)),
    Role("D2", VirtualDisk(LunId(3)), possible=(ONE, TWO), policy=Policy(priority=Priority.LOW)),
)
DISK = WitnessResource(LunId(1))
SAVED = Backup(
    "C", "c1", GROUPS, (APART,), (ONE, TWO, THREE), True, changes=(("auto_balancer_mode", 0),), witness_resource=DISK
)


def test_backup_round_trips_and_never_overwrites_a_file(tmp_path: Path) -> None:
    backups.save(tmp_path / "saved.json", SAVED)
    assert backups.load(tmp_path / "saved.json") == SAVED
    with pytest.raises(Failure, match="already exists"):
        backups.save(tmp_path / "saved.json", SAVED)


@pytest.mark.parametrize("text", ["", "{}", "[1]", "\0\0", '{"form": 5}'])
def test_invalid_or_missing_backup_is_rejected(text: str, tmp_path: Path) -> None:
    (tmp_path / "other").write_text(text)
    with pytest.raises(Failure, match="is not a cluster backup"):
        backups.load(tmp_path / "other")
    with pytest.raises(Failure, match="cannot read"):
        backups.load(tmp_path / "nowhere")


def test_backup_of_another_cluster_or_a_deleted_group_is_rejected() -> None:
    with pytest.raises(Failure, match="the backup is from cluster C"):
        backups.differences(SAVED, replace(SAVED, cluster_id="c2"))
    with pytest.raises(Failure, match="D2 is in the backup but no longer exists"):
        backups.differences(SAVED, replace(SAVED, groups=GROUPS[:1]))


def test_settings_of_a_removed_vm_are_not_given_to_a_new_vm_with_its_name() -> None:
    now = replace(SAVED, groups=(GROUPS[0], replace(GROUPS[1], id=ObjectId(7))))
    with pytest.raises(Failure, match="the current D2 is a new VM"):
        backups.differences(SAVED, now)


def settings_of(world: CheckedWorld) -> Backup:
    """Return a backup with the descriptions, networks, notes and services of a simulated lab."""
    cluster = world.definition
    return replace(
        SAVED,
        groups=cluster.groups,
        witness_resource=cluster.witness,
        settings=replace(cluster.settings, roles_version=0),
        disks=cluster.all_disks(),
    )


def test_restore_brings_back_descriptions_networks_notes_and_the_share_path() -> None:
    """The first restore removes what was added, and the second sets it again."""
    world = running(Plan(nodes=3, vms=1, file_witness=FileWitnessKind.CLOUD))
    initial = settings_of(world)
    perform(
        world, op.SetDescription("a"), op.SetDescription("b", "HyperV-1"), op.SetDescription("c", group="D1"),
        op.SetDescription("d", "HyperV-2", network=BACK), op.SetDescription("e", resource="Cluster Disk 2"),
        op.SetDescription("f", resource="Cluster Name"), op.SetDescription("g", network=BACK),
        op.SetParameter("BlockCacheSize", 512),
        op.SetNetwork(BACK, "Back", "cluster-and-client", 5, migration_rank=1),
        op.SetVm("D1", {"Notes": "notes", "IntegrationService.VSS": False}),
        op.SetQuorum("file-share", name=r"\\FS\Witness"), op.SetDescription("h", resource="File Share Witness"),
    )  # fmt: skip
    changed = settings_of(world)
    assert (changed.settings.share_path, changed.settings.witness_description) == (r"\\FS\Witness", "h")
    for saved in (initial, changed):
        perform(world, *(step.operation for step in backups.differences(saved, settings_of(world))))
        assert settings_of(world) == saved


def test_restore_orders_steps_and_adds_votes_before_removing_them() -> None:
    now = Backup(
        "C",
        "c1",
        (replace(GROUPS[0], policy=Policy(auto_failback=True)), GROUPS[1]),
        (AffinityRule("other", RuleKind.SAME_NODE, ("D1", "D2")),),
        (ONE,),
        False,
    )
    saved = replace(SAVED, voters=(TWO, THREE), offline=("D2",))
    assert [step.text for step in backups.differences(saved, now)] == [
        "set auto_balancer_mode to 0",
        "remove rule other",
        "restore rule apart",
        "restore the policy of D1",
        "set NodeWeight of node 2 to 1",
        "set NodeWeight of node 3 to 1",
        "use Cluster Disk 1 as the witness",
        "set NodeWeight of node 1 to 0",
        "take D2 offline",
    ]
    assert backups.differences(saved, saved) == []


groups = st.tuples(
    *(
        st.builds(
            Role,
            st.just(name),
            st.just(VirtualDisk(LunId(2))),
            policy=st.builds(Policy, priority=st.sampled_from(Priority), auto_failback=st.booleans()),
            preferred=st.lists(st.sampled_from((ONE, TWO)), unique=True).map(tuple),
            vm=st.sampled_from((Vm(), Vm(processors=2))),
        )
        for name in ("D1", "D2")
    )
)
settings = st.builds(
    Backup,
    st.just("C"),
    st.just("c1"),
    groups,
    st.sampled_from(((), (APART,), (replace(APART, soft=True),))),
    st.sets(st.sampled_from((ONE, TWO, THREE)), min_size=1).map(lambda nodes: tuple(sorted(nodes))),
    st.booleans(),
    st.just(backups.FORM),
    st.sampled_from((0, 1, 2)).map(lambda mode: (("auto_balancer_mode", mode),)),
    witness_resource=st.just(DISK),
    offline=st.sampled_from(((), ("D1",), ("D1", "D2"))),
)


@given(settings, settings)
def test_restore_has_a_step_exactly_for_each_difference(saved: Backup, now: Backup) -> None:
    differs = {restored.name for was, restored in zip(saved.groups, now.groups, strict=True) if was != restored}
    differs |= {f"node {node}" for node in set(saved.voters) ^ set(now.voters)}
    differs |= set(saved.offline) ^ set(now.offline)
    differs |= {"rule apart"} if saved.rules != now.rules else set()
    differs |= {"witness"} if saved.witness != now.witness else set()
    differs |= {"auto_balancer_mode"} if saved.changes != now.changes else set()
    text = " ".join(step.text for step in backups.differences(saved, now))
    for name in ("D1", "D2", "node 1", "node 2", "node 3", "rule apart", "witness", "auto_balancer_mode"):
        assert (name in text) == (name in differs), name


def test_disk_only_quorum_is_restored() -> None:
    only = replace(SAVED, disk_only=True)
    (step,) = backups.differences(only, SAVED)
    assert step.operation == op.SetQuorum("disk-only", "1")
    (step,) = backups.differences(SAVED, only)
    assert step.operation == op.SetQuorum("disk", "1")


def test_replaced_witness_is_restored() -> None:
    share = replace(SAVED, witness_resource=WitnessResource(None, FileWitnessKind.FILE_SHARE, "fs-w"))
    assert [step.operation for step in backups.differences(SAVED, share)] == [op.SetQuorum("disk", "1")]
    assert [step.operation for step in backups.differences(share, SAVED)] == [op.SetQuorum("file-share", name="fs-w")]


def test_group_sets_are_restored_without_forming_a_cycle() -> None:
    saved = replace(SAVED, sets=(GroupSet("a", ("D1",), ("b",)), GroupSet("b", ("D2",))))
    now = replace(SAVED, sets=(GroupSet("a", ("D2",)), GroupSet("b", ("D2",), ("a",)), GroupSet("c", ())))
    assert [step.operation for step in backups.differences(saved, now)] == [
        op.SetGroupSet("b", drop_providers=("a",)),
        op.RemoveGroupSet("c"),
        op.SetGroupSet("a", ("D1",), ("D2",), startup_delay_s=20, trigger="delay"),
        op.SetGroupSet("a", add_providers=("b",)),
    ]


def test_backup_of_an_older_format_names_the_format(tmp_path: Path) -> None:
    (tmp_path / "old").write_text('{"form": 1}')
    with pytest.raises(Failure, match="has backup format 1"):
        backups.load(tmp_path / "old")
