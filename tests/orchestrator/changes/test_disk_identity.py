"""An entry keeps its disk, consent is for one disk, and a reverted edit is undone."""

import asyncio
import json
import os
import re
from pathlib import Path

import pytest

from model import operations as op
from model.changes.states import ClustersChanging, PendingWork, ProcessesRestarting
from model.cluster.policy import Priority
from model.errors import Failure
from model.values import replace
from orchestrator.changes import backups, lost_edits
from orchestrator.changes.steps import RefusedPlan
from orchestrator.driver import applied as records
from tests.orchestrator.images.disk_files import MIB, bootable_vhd
from tests.sim.lab import leader

from .simulated import SimulatedLab, SimulatedRehearsal
from .small_lab import HEAD, LAB, MAIL, WEB, refusal, with_web

TWO_DISKS = """disk = [
  {{ name = "scratch.vhdx", volume = "Volume1", size = "{} MiB" }},
  {{ name = "data.vhdx", volume = "Volume1", size = "{} MiB" }},
]"""
UNNAMED = '{ volume = "Volume1" }'
REAL = f'{HEAD}[[vm]]\nname = "DB"\nvolume = "Volume1"\nimage = "db.vhd"\n'


def disks(lab: SimulatedLab, vm: str) -> list[int]:
    return [disk.id for disk in lab.group(vm).disks]


def rename(lab: SimulatedLab, vm: str, name: str) -> None:
    lab.perform(op.PowerVm(vm, "turn-off"))
    lab.perform(op.RenameVm(vm, name))


def test_refusal_lists_every_disk_and_consent_erases_only_the_named_one() -> None:
    lab = SimulatedLab(with_web(TWO_DISKS.format(8, 20)))
    first, scratch, data = disks(lab, "Web")
    typo = with_web(TWO_DISKS.format(4, 2))
    for erase, named in (([], ["scratch.vhdx", "data.vhdx"]), (["scratch.vhdx"], ["data.vhdx"])):
        with pytest.raises(RefusedPlan) as refused:
            lab.apply(typo, erase)
        assert re.findall(r"--erase Volume1/Web/(\S+)`", str(refused.value)) == named
    with pytest.raises(Failure, match="not one disk"):
        lab.apply(typo, ["Web"])
    lab.apply(with_web(TWO_DISKS.format(4, 20)), ["scratch.vhdx"])
    assert set(disks(lab, "Web")) & {first, scratch, data} == {first, data}


def test_erasing_a_first_disk_does_not_take_the_checkpoints_of_the_others() -> None:
    text = with_web(f"disk = [{UNNAMED}]")
    lab = SimulatedLab(text)
    lab.perform(op.TakeCheckpoint("Web"))
    with pytest.raises(RefusedPlan, match="lose its 1 checkpoint"):
        lab.apply(text.replace('"4 MiB"', '"2 MiB"'), ["Web.vhd"])


@pytest.mark.parametrize("table_leaves_after", range(3))
def test_vm_that_an_operator_has_renamed_and_removed_is_known_by_its_last_name(table_leaves_after: int) -> None:
    lab = SimulatedLab(LAB)
    before = disks(lab, "Web")
    lab.perform(op.PowerVm("Web", "turn-off"))
    operations = (op.RenameVm("Web", "Old"), op.RenameVm("Old", "Shop"), op.RemoveVm("Shop", keep_disks=True))
    for position, operation in enumerate(operations):
        lab.perform(operation)
        if position == table_leaves_after:
            lab.apply(HEAD + MAIL)
    shop = LAB.replace("Web", "Shop")
    assert "--disk Shop=Volume1/Web/Web.vhd" in refusal(lab, shop)[1].error.remedy
    lab.apply(shop, answers=["Shop=Volume1/Web/Web.vhd"])
    assert disks(lab, "Shop") == before


def test_vm_that_an_operator_has_built_on_a_kept_disk_and_removed_is_known_by_its_name() -> None:
    lab = SimulatedLab(LAB)
    lab.apply(HEAD + MAIL)
    lab.perform(op.AddVm("Shop", "C:/ClusterStorage/Volume1/Web/Web.vhd"))
    lab.perform(op.RemoveVm("Shop", force=True, keep_disks=True))
    assert "--disk Shop=Volume1/Web/Web.vhd" in refusal(lab, LAB.replace("Web", "Shop"))[1].error.remedy
    assert lab.apply(LAB.replace("Web", "Other")) == ["add Other", "start Other"]


def replace_web(lab: SimulatedLab, *, keep_disks: bool) -> None:
    """Give Web another disk, where an import would put it."""
    path = "C:/ClusterStorage/Volume1/Web/Virtual Hard Disks/Web.vhd"
    lab.perform(op.RemoveVm("Web", force=True, keep_disks=keep_disks))
    lab.perform(op.AddVhd(path, "4 MiB"))
    lab.perform(op.AddVm("Web", path))
    lab.settle()


@pytest.mark.parametrize("table_leaves", [False, True])
def test_entry_asks_if_its_vm_has_had_another_disk_since_the_last_edit(table_leaves: bool) -> None:
    lab = SimulatedLab(LAB)
    replace_web(lab, keep_disks=True)
    newer = disks(lab, "Web")
    lab.perform(op.RemoveVm("Web", force=True, keep_disks=True))
    if table_leaves:
        lab.apply(HEAD + MAIL)
    edited = with_web("processors = 2")
    offered = re.findall(r"--disk '?Web=([^`']*)", refusal(lab, edited)[1].error.remedy)
    assert sorted(offered) == ["Volume1/Web/Virtual Hard Disks/Web.vhd", "Volume1/Web/Web.vhd", "new"]
    lab.apply(edited, answers=[f"Web={min(offered)}"], stop_after=0)
    lab.apply(edited)
    assert disks(lab, "Web") == newer


def test_entry_gets_no_empty_disk_if_its_restored_vm_was_renamed() -> None:
    lab = SimulatedLab(LAB)
    replace_web(lab, keep_disks=False)
    rename(lab, "Web", "Shop")
    assert 'write name = "Shop"' in refusal(lab, with_web("processors = 2"))[1].error.remedy


def test_saved_vm_is_not_removed() -> None:
    lab = SimulatedLab(LAB)
    lab.perform(op.PowerVm("Web", "save"))
    assert "discard-saved-state" in refusal(lab, HEAD + MAIL)[1].error.remedy


def test_renamed_vm_returns_with_its_disks_and_its_old_name_is_a_new_vm() -> None:
    text = with_web(f"disk = [{UNNAMED}]")
    lab = SimulatedLab(text)
    before = disks(lab, "Web")
    rename(lab, "Web", "Shop")
    assert 'write name = "Shop"' in refusal(lab, with_web("processors = 2"))[1].error.remedy
    renamed = text.replace("Web", "Shop")
    for version in (renamed, HEAD + MAIL, renamed, renamed + WEB):
        lab.apply(version)
    assert disks(lab, "Shop") == before
    assert lab.group("Web").disk.id not in before


def test_new_name_in_the_file_is_a_question_and_its_answer_keeps_the_checkpoints() -> None:
    lab = SimulatedLab(LAB)
    lab.perform(op.TakeCheckpoint("Web"))
    renamed = LAB.replace("Web", "Shop")
    offers = re.findall(r"--disk (\S+)`", refusal(lab, renamed)[1].error.remedy)
    assert offers == ["Shop=Volume1/Web/Web.vhd", "Shop=new"]
    with pytest.raises(RefusedPlan, match="`hvc remove checkpoint Web --all`"):
        lab.apply(renamed.replace('"4 MiB"', '"8 MiB"'), answers=offers[:1])
    assert lab.apply(renamed, answers=offers[:1]) == ["shut down Web", "rename Web to Shop", "start Shop"]
    lab.apply(LAB)
    assert lab.configuration().conditions["Web"].checkpoints == 1


def test_unnamed_disks_that_look_alike_are_distinguished_by_position_or_by_the_user() -> None:
    lab = SimulatedLab(with_web(f"disk = [{UNNAMED}, {UNNAMED}]"))
    assert refusal(lab, with_web(f"disk = [{UNNAMED}]"))[1].error.remedy.count("--disk") == 3
    larger = with_web(f'disk = [{{ volume = "Volume1", size = "2 MiB" }}, {UNNAMED}]')
    assert lab.apply(larger) == ["grow Web-1.vhd of Web to 2 MiB"]


@pytest.mark.parametrize("size", ['"4 MiB"', '"64 MiB"'], ids=["disk", "LUN and volume"])
def test_reverted_growth_keeps_the_size_with_a_note_and_blocks_no_other_edit(size: str) -> None:
    lab = SimulatedLab(LAB)
    before = disks(lab, "Web")
    lab.apply(LAB.replace(size, size.replace("4", "40")))
    assert "cannot shrink" in refusal(lab, LAB.replace(size, size.replace("4", "5")))[1].error.text
    assert lab.apply(LAB + WEB.replace("Web", "New")) == ["add New", "start New"]
    assert disks(lab, "Web") == before
    assert "40 MiB" in lab.notes[0]


@pytest.mark.parametrize("stop_after", [1, 2])
@pytest.mark.parametrize("runs", [True, False])
def test_reverted_removal_leaves_the_vm_as_it_was(stop_after: int, runs: bool) -> None:
    lab = SimulatedLab(LAB)
    lab.perform(op.SetGroup("Web", {"priority": "high"}))
    lab.perform(op.PowerVm("Web", "start" if runs else "shut-down"))
    before = disks(lab, "Web")
    lab.apply(HEAD, stop_after=stop_after + 2 * runs)
    lab.apply(LAB)
    assert (disks(lab, "Web"), lab.group("Web").policy.priority) == (before, Priority.HIGH)
    assert {vm: found.runs for vm, found in lab.configuration().conditions.items()} == {"Web": runs, "Mail": True}


def test_reverted_removal_of_a_host_resumes_it() -> None:
    lab = SimulatedLab(LAB)
    assert lab.apply(LAB.replace('{ name = "HV1", memory = "8 GB" }, ', ""), stop_after=1) == ["drain HV1"]
    lab.apply(LAB)
    assert not any(member.paused for member in leader(lab.world).core.replica.database.members.values())


def test_interrupted_restart_is_repeated_for_either_version() -> None:
    lab = SimulatedLab(LAB)
    edited = lab.compare(LAB.replace('"HV1"', '"HV1", transport = "iscsi"')).version.lab
    state = ProcessesRestarting(("san", "HV1"), ClustersChanging())
    interrupted = replace(lab.applied.with_processes_for(edited, lab.initial), state=state)
    for version in (edited, lab.applied.version.lab):
        assert sorted(interrupted.restarts_for(version, lab.initial)) == ["HV1", "san"]


def test_image_has_changed_only_if_its_contents_have(tmp_path: Path) -> None:
    image = tmp_path / "db.vhd"
    bootable_vhd(image, 4 * MIB)
    os.utime(image, (1, 1))
    lab = SimulatedLab(REAL, tmp_path)
    (tmp_path / "copy.vhd").write_bytes(image.read_bytes())
    image.touch()
    assert (lab.apply(REAL, ["DB"]), lab.notes) == ([], [])
    assert lab.apply(REAL.replace("db.vhd", "copy.vhd")) == lab.apply(REAL) == []
    before = image.stat()
    with image.open("r+b") as file:
        file.seek(MIB)
        file.write(b"rebuilt")
    os.utime(image, ns=(before.st_atime_ns, before.st_mtime_ns))
    assert lab.applied.has_rebuilt_image(lab.compare(REAL).version)


def test_disk_that_never_got_its_image_gets_it_when_its_vm_returns(tmp_path: Path) -> None:
    bootable_vhd(tmp_path / "db.vhd", 4 * MIB)
    lab = SimulatedLab(HEAD, tmp_path)
    assert lab.apply(REAL, stop_after=1) == ["add DB"]
    lab.apply(HEAD)
    assert "copy the image of DB" in lab.apply(REAL)
    lab.apply(HEAD)
    assert "copy the image of DB" not in lab.apply(REAL)


def test_unfinished_edit_of_format_14_is_finished(tmp_path: Path) -> None:
    bootable_vhd(tmp_path / "db.vhd", 4 * MIB)
    lab = SimulatedLab(HEAD, tmp_path)
    lab.apply(REAL, stop_after=1)
    earlier = {"version": json.loads(records.encode(lab.applied.version)), "used_ids": [1, 2], "is_ahead": True}
    earlier |= {"unfinished": [["", "vm", "DB"]], "to_start": {"": ["DB"]}, "to_copy": ["DB"]}
    (tmp_path / "applied.json").write_text(json.dumps(earlier))
    lab.applied = records.load(tmp_path)
    assert lab.applied.state == ClustersChanging((("", "vm", "DB"),), {"": PendingWork(start=("DB",))})
    assert lab.apply(REAL) == ["copy the image of DB", "start DB"]


def test_unnamed_disk_that_gets_the_size_of_another_is_a_question() -> None:
    sizes = 'disk = [{{ volume = "Volume1", size = "{} MiB" }}, {{ volume = "Volume1", size = "{} MiB" }}]'
    lab = SimulatedLab(with_web(sizes.format(2, 4)))
    doubled = with_web(sizes.format(4, 8))
    with pytest.raises(RefusedPlan) as refused:
        lab.apply(doubled)
    assert len(refused.value.steps) == 2
    answers = ["Web/Web-3.vhd=Web-1.vhd", "Web/Web-4.vhd=Web-2.vhd"]
    assert lab.apply(doubled, answers=answers, stop_after=1) == ["grow Web-1.vhd of Web to 4 MiB"]
    assert lab.apply(doubled) == ["grow Web-2.vhd of Web to 8 MiB"]


def test_plan_knows_the_disks_of_a_volume_that_returns_in_the_same_edit() -> None:
    lab = SimulatedLab(LAB)
    before = disks(lab, "Web")
    lab.apply(HEAD.replace('volume = [{ name = "Volume1", lun = 1 }]', "") + MAIL)
    smaller = LAB.replace('"4 MiB"', '"2 MiB"')
    assert "--erase Volume1/Web/Web.vhd" in refusal(lab, smaller)[1].error.remedy
    plan, _ = lab.plan(lab.compare(smaller), ["Web"])
    assert (plan.used_consents, "Volume1/Web/Web.vhd is erased" in plan.notes[-1]) == (("Web",), True)
    lab.apply(LAB.replace("Web", "Shop"), answers=["Shop=Volume1/Web/Web.vhd"])
    assert disks(lab, "Shop") == before


def test_disk_of_an_operator_with_the_size_of_its_entry_needs_no_note() -> None:
    lab = SimulatedLab(LAB)
    lab.perform(op.AddVhd("C:/ClusterStorage/Volume1/Web/data.vhdx", "20 MiB"))
    assert "attach the kept disk Volume1/Web/data.vhdx to Web" in lab.apply(with_web(TWO_DISKS.format(8, 20)))
    assert lab.notes == []


def test_move_back_to_a_lun_that_has_grown_is_noted() -> None:
    text = LAB.replace("lun = [", 'lun = [{ id = 3, size = "16 MiB" }, ')
    lab = SimulatedLab(text)
    lab.perform(op.TakeCheckpoint("Mail"))
    lab.perform(op.RemoveCheckpoint("Mail"))
    lab.apply(text.replace("lun = 2\n", "lun = 3\n"))
    assert lab.notes == []
    lab.apply(text)
    assert "fills LUN 2" in lab.notes[0]


def test_settings_backup_follows_a_renamed_vm() -> None:
    lab = SimulatedLab(LAB + '[[affinity]]\nname = "R"\nkind = "different-node"\ngroups = ["Web", "Mail"]\n')
    lab.perform(op.SetDescription("ours", resource="Virtual Machine Web"))
    backup = backups.Backup(lab.configuration())
    rename(lab, "Web", "Shop")
    lab.perform(op.Online("Shop"))
    lab.perform(op.SetGroup("Shop", {"priority": "high"}))
    steps = asyncio.run(backups.plan_restore(SimulatedRehearsal(lab.world), backup))
    assert [step.action for step in steps] == [op.SetGroup("Shop", {"priority": "medium"})]


def test_table_of_a_renamed_vm_does_not_take_the_vm_that_has_its_name_now() -> None:
    lab = SimulatedLab(LAB)
    rename(lab, "Web", "Shop")
    lab.perform(op.AddVm("Web", "C:/ClusterStorage/Volume1/other.vhd", "4 MiB"))
    lab.apply(LAB + 'notes = "only Mail is edited"\n')
    assert "remove Web, and keep its disks" not in lab.apply(HEAD + MAIL)
    (answer,) = re.findall(r"--disk (\S+)`", refusal(lab, LAB)[1].error.remedy)
    assert lab.apply(LAB, answers=[answer]) == []
    assert "remove Web, and keep its disks" in lab.apply(HEAD + MAIL)


def test_whole_comparison_finds_objects_that_only_one_side_has() -> None:
    lab = SimulatedLab(LAB)

    def differences(text: str) -> list[str]:
        return list(lost_edits.differences(lab.compare(text).version.lab, lab.initial, lab.configuration()))

    assert differences(LAB) == []
    assert differences(HEAD + WEB) == ["the group Mail is only in the cluster"]
    assert "the disks of Web differ" in differences(with_web(f"disk = [{UNNAMED}]"))[0]
