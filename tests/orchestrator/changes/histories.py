"""A user who edits a lab file, operates the lab and follows the printed remedies, and who knows what to expect.

The user tells disks apart only by the marks on them, never by their ids or paths.
"""

import re
from collections.abc import Callable
from itertools import count
from random import Random
from typing import Any, Final, TypeAlias

import tomli_w

from model import operations as op
from model.cluster.definition import Role, VirtualDisk
from model.cluster.identity import disk_path, vhd_path
from model.cluster.vocabulary import BLOCK_BYTES
from model.values import Value, replace
from orchestrator.changes.present_disks import PresentDisks

from .marked_labs import DiskMarks, MarkedLab, MarkedProcesses

LASTING_VOLUMES: Final = (1, 2)
VOLUMES: Final = (*LASTING_VOLUMES, 3)
"""The third is in the file only while a disk is on it."""
MAX_REFUSALS: Final = 8
MAX_VMS: Final = 4


class WrittenDisk(Value):
    """An entry. `meant` stays the same for as long as the user means the same disk."""

    meant: int
    lun: int
    kib: int
    name: str = ""

    def keys(self) -> dict[str, Any]:
        keys = {"volume": f"V{self.lun}", "size": f"{self.kib} KiB"} if self.lun in VOLUMES else {"lun": self.lun}
        return {**keys, "name": self.name} if self.name else dict(keys)


class WrittenVm(Value):
    name: str
    disks: tuple[WrittenDisk, ...]
    processors: int = 1

    @property
    def meant(self) -> int:
        return self.disks[0].meant


WrittenFile: TypeAlias = tuple[WrittenVm, ...]


def text_of(file: WrittenFile, volumes: tuple[int, ...] = LASTING_VOLUMES) -> str:
    luns = set(volumes)
    tables = []
    for vm in file:
        luns.update(disk.lun for disk in vm.disks)
        first, *further = (disk.keys() for disk in vm.disks)
        tables.append({"name": vm.name, "processors": vm.processors, "boot_delay_ms": 0, **first, "disk": further})
    return tomli_w.dumps(
        {
            "cluster": {"name": "MARKS", "profile": "ws2012r2"},
            "node": [{"name": "HV1"}, {"name": "HV2", "weight": 0}],
            "lun": [{"id": lun, "size": "1 GiB" if lun in VOLUMES else "8 MiB"} for lun in sorted(luns)],
            "volume": [{"name": f"V{lun}", "lun": lun} for lun in sorted(luns) if lun in VOLUMES],
            "vm": tables,
        }
    )


class EditHistory:
    """One history. It prints its steps, which pytest shows after a failure."""

    def __init__(self, seed: int, start: Callable[[str], MarkedLab]) -> None:
        self.random = Random(seed)
        self._numbers = count(1)
        self._own_luns = count(10)
        self._free_names: list[str] = []
        self.file: WrittenFile = (self._new_vm(), self._new_vm())
        self._previous: WrittenFile = self.file
        self._removed_vms: dict[int, WrittenVm] = {}
        self._removed_disks: dict[int, tuple[int, WrittenDisk]] = {}
        self._mark_of: dict[int, int] = {}
        self._added_marks: dict[int, int] = {}  # the mark of a disk that an operator has attached -> its VM
        self._seen: dict[int, DiskMarks] = {}
        self._may_erase: set[int] = set()
        self._shrunk: set[int] = set()
        self.lab = start(text_of(self.file))
        self._check_vms()

    def run(self, steps: int) -> None:
        """Take this many steps that have an effect."""
        edits = [self.add_vm, self.remove_vm, self.return_vm, self.rename_in_file, self.reorder, self.set_processors]
        edits += [self.add_disk, self.remove_disk, self.return_disk, self.rename_disk, self.hand_over_disk]
        edits += [self.grow, self.shrink, self.move, self.revert, self.revert, self.return_vm]
        others: list[Callable[[WrittenVm], bool]] = [self.rename_vm, self.swap_names, self.take_checkpoint]
        others += [self.restore_checkpoint, self.move_file]
        others += [self.attach_disk, self.remove_by_hand, self.restore_settings, self.force_quorum, self.lose_hosts]
        others += [self.move_luns, self.restore_vhd]
        while steps:
            vm = self.random.choice(self.file)
            action = self.random.choice([*edits, *others])
            before = self.file
            print(f"{action.__name__} {vm}")
            has_acted = action(vm)
            has_edited = self.file != before
            if has_edited:
                self._apply(before, can_revert=action in edits)
            if has_acted or has_edited:
                self._check_vms()
            if has_acted or self.file != before:  # an edit that was reverted at once does not count
                steps -= 1

    def edit(self, file: WrittenFile) -> None:
        """Apply a chosen file, and check the marks."""
        self.file = file
        self._up()
        self._check_vms()

    # What the user expects

    def _role(self, name: str) -> Role:
        return next(role for role in self.lab.cluster().groups if role.name == name)

    def _check_marks(self) -> None:
        now = self.lab.marks()
        for mark, before in self._seen.items():
            if mark in now:
                assert before.current <= now[mark].current, f"{before.disk.file} has lost a mark"
                assert before.checkpoints <= now[mark].checkpoints or mark in self._may_erase
            else:
                assert mark in self._may_erase, f"{before.disk} is gone"
        self._seen = now
        self._mark_of = {meant: mark for meant, mark in self._mark_of.items() if mark in now}
        self._added_marks = {mark: vm for mark, vm in self._added_marks.items() if mark in now}
        self._may_erase.clear()

    def _check_vms(self) -> None:
        """Check that each VM runs with the disks that are meant, and mark those that are new."""
        self._check_marks()
        marks = {found.disk.id: mark for mark, found in self._seen.items()}
        roles = {role.name: role for role in self.lab.cluster().groups}
        newest = {}
        assert roles.keys() == {vm.name for vm in self.file}
        for vm in self.file:
            role = roles[vm.name]
            assert (marks.get(role.disk.id), role.vm.processors) == (self._mark_of.get(vm.meant), vm.processors), vm
            expected = [self._mark_of.get(disk.meant, 0) for disk in vm.disks]
            expected += [mark for mark, user in self._added_marks.items() if user == vm.meant]
            assert sorted(marks.get(disk.id, 0) for disk in role.disks) == sorted(expected), (vm, role.disks)
            mark = next(self._numbers)
            self.lab.append(vm.name, mark)
            self._mark_of.setdefault(vm.meant, mark)
            newest[vm.meant] = mark
            self._mark_further_disks(vm, [disk for disk in role.data_disks if disk.id not in marks])
        self._check_marks()
        for vm in self.file:
            assert newest[vm.meant] in self._seen[self._mark_of[vm.meant]].current, f"{vm.name} does not run"
            for written in vm.disks:
                disk = self._seen[self._mark_of[written.meant]].disk
                assert written.lun not in VOLUMES or disk.blocks * BLOCK_BYTES >= written.kib << 10, (written, disk)

    def _mark_further_disks(self, vm: WrittenVm, blank: list[VirtualDisk]) -> None:
        new = [disk for disk in vm.disks if disk.meant not in self._mark_of]
        new.sort(key=lambda disk: (disk.lun, disk.kib))
        for written, disk in zip(new, sorted(blank, key=lambda disk: (disk.lun, disk.blocks)), strict=True):
            assert written.lun == disk.lun
            self._mark_of[written.meant] = next(self._numbers)
            self.lab.write(vm.name, disk, self._mark_of[written.meant])

    # `hvc up` and its remedies

    def _apply(self, before: WrittenFile, *, can_revert: bool) -> None:
        self._previous = before if can_revert else self.file
        if self.random.random() < 0.35:
            self._up(stop_after=self.random.randrange(5))
            if can_revert and self.random.random() < 0.5:
                print("  revert")
                self.file, self._previous = before, self.file
        self._up()

    def _up(self, stop_after: int | None = None) -> None:
        erase: list[str] = []
        answers: list[str] = []
        for _ in range(MAX_REFUSALS):
            print(f"  up {erase} {answers}, stop after {stop_after}: {self.file}")
            self._may_erase = {mark for label, mark in self._labels().items() if label in erase}
            refusal = self.lab.up(text_of(self.file), erase, answers, stop_after)
            self._check_marks()
            if not refusal:
                return
            for line in refusal:
                print(f"    {line}")
                self._follow(line, erase, answers)
        raise AssertionError("the remedies do not work")

    def _labels(self) -> dict[str, int]:
        marks = {found.disk.id: mark for mark, found in self._seen.items()}
        disks = PresentDisks(self.lab.cluster()).by_id.values()
        return {disk.label: marks.get(disk.id, 0) for disk in disks}

    def _follow(self, line: str, erase: list[str], answers: list[str]) -> None:
        """Take one of the remedies in a line that give the user what is meant."""
        remedies = line.split("; or ")
        if found := re.search(r"`hvc add (volume|disk) (\d+)`", line):
            self.lab.perform((op.AddVolume if found[1] == "volume" else op.AddDisk)(found[2]))
        elif "`--disk " in line:
            answers.append(self._answer(line))
        elif found := re.search(r"cannot keep (\S+) of", line):
            (vm, disk), *_ = self._entries_with(self._labels()[found[1]], line)
            assert disk.meant in self._shrunk, "only a disk that was made smaller needs consent"
            if self.random.random() < 0.3:
                size = re.findall(r'write size = "(.*?)"', line)[0]
                self._put_disk(vm, replace(disk, kib=op.blocks_of(size, 0) * BLOCK_BYTES >> 10))
            else:
                self._run(remedies[-1], erase)
        else:
            runnable = [remedy for remedy in remedies if re.search(r"`(--erase|hvc remove checkpoint) ", remedy)]
            assert runnable, "the refusal is needless, or has no remedy"
            self._run(self.random.choice(runnable), erase)

    def _entries_with(self, mark: int, line: str) -> list[tuple[WrittenVm, WrittenDisk]]:
        found = []
        for vm in self.file:
            if f" of {vm.name}:" in line:
                found += [(vm, disk) for disk in vm.disks if self._mark_of.get(disk.meant, 0) == mark]
        return found

    def _run(self, remedy: str, erase: list[str]) -> None:
        erase += re.findall(r"--erase ([^ `]+)", remedy)
        for vm in re.findall(r"`hvc remove checkpoint (\S+) --all`", remedy):
            self._remove_checkpoints(vm)

    def _marks_of(self, vm: str) -> list[DiskMarks]:
        ids = {disk.id for disk in self._role(vm).disks}
        return [found for found in self._seen.values() if found.disk.id in ids]

    def _remove_checkpoints(self, vm: str) -> None:
        disks = self._marks_of(vm)
        if any(found.checkpoints for found in disks):
            self.lab.perform(op.RemoveCheckpoint(vm, every=True))
        for found in disks:
            found.checkpoints.clear()

    def _answer(self, line: str) -> str:
        offers = re.findall(r"`--disk ([^=]+)=(\S+)`", line)
        entry = offers[0][0]
        name, _, disk_name = entry.partition("/")
        vm = next(vm for vm in self.file if vm.name == name)
        meant = [disk for disk in vm.disks[1:] if disk.name == disk_name] if disk_name else [vm.disks[0]]
        if position := re.search(r"further disk (\d+)", line):
            meant = [vm.disks[int(position[1])]]
        wanted = self._mark_of.get(meant[0].meant, 0)
        labels = self._labels()
        fitting = [disk for _, disk in offers if labels.get(disk, 0) == wanted]
        assert fitting, "the disk that is meant is not offered"
        return f"{entry}={fitting[-1]}"

    # Edits of the file

    def _new_disk(self, name: str = "") -> WrittenDisk:
        """Sizes differ, because the user means a kept disk by an unnamed entry that looks the same."""
        meant = next(self._numbers)
        return WrittenDisk(meant, self.random.choice(VOLUMES), 1024 + 4 * meant, name)

    def _new_name(self) -> str:
        """Return a name that is new, or whose VM has another one now."""
        if self._free_names and self.random.random() < 0.5:
            name = self._free_names.pop()
            if all(vm.name != name for vm in (*self.file, *self._previous, *self._removed_vms.values())):
                return name
        return f"VM{next(self._numbers)}"

    def _new_vm(self) -> WrittenVm:
        first = self._new_disk()
        if self.random.random() < 0.2:
            first = replace(first, lun=next(self._own_luns))
        names = self.random.sample(["", "", "data.vhdx", "logs.vhdx"], self.random.randrange(4))
        return WrittenVm(self._new_name(), (first, *map(self._new_disk, names)))

    def _put(self, vm: WrittenVm) -> None:
        self.file = tuple(vm if other.meant == vm.meant else other for other in self.file)

    def _put_disk(self, vm: WrittenVm, disk: WrittenDisk) -> None:
        self._put(replace(vm, disks=tuple(disk if other.meant == disk.meant else other for other in vm.disks)))

    def _has(self, disk: WrittenDisk) -> bool:
        return any(disk.meant in [other.meant for other in vm.disks] for vm in self.file)

    def add_vm(self, vm: WrittenVm) -> None:
        new = self._new_vm()
        self.file = (new, *self.file)
        if len(self.file) > MAX_VMS or self.random.random() < 0.3:
            self.remove_vm(vm)

    def remove_vm(self, vm: WrittenVm) -> None:
        if len(self.file) > 1:
            self._removed_vms[vm.meant] = vm
            self.file = tuple(other for other in self.file if other != vm)

    def return_vm(self, _: WrittenVm) -> None:
        absent = [vm for vm in self._removed_vms.values() if not any(map(self._has, vm.disks))]
        if absent:
            self.file = (*self.file, self.random.choice(absent))

    def rename_in_file(self, vm: WrittenVm) -> None:
        self._put(replace(vm, name=f"VM{next(self._numbers)}"))

    def reorder(self, vm: WrittenVm) -> None:
        self._put(replace(vm, disks=(vm.disks[0], *reversed(vm.disks[1:]))))
        self.file = self.file[::-1]

    def set_processors(self, vm: WrittenVm) -> None:
        self._put(replace(vm, processors=3 - vm.processors))

    def add_disk(self, vm: WrittenVm) -> None:
        name = self.random.choice(["", f"disk{next(self._numbers)}.vhdx"])
        self._put(replace(vm, disks=(vm.disks[0], self._new_disk(name), *vm.disks[1:])))

    def remove_disk(self, vm: WrittenVm) -> None:
        if len(vm.disks) > 1:
            disk = self.random.choice(vm.disks[1:])
            self._removed_disks[disk.meant] = vm.meant, disk
            self._put(replace(vm, disks=tuple(other for other in vm.disks if other != disk)))

    def return_disk(self, vm: WrittenVm) -> None:
        for user, disk in self._removed_disks.values():
            if user == vm.meant and not self._has(disk):
                self._put(replace(vm, disks=(*vm.disks, disk)))

    def rename_disk(self, vm: WrittenVm) -> None:
        if len(vm.disks) > 1:
            self._put_disk(vm, replace(vm.disks[-1], name=f"disk{next(self._numbers)}.vhdx"))

    def hand_over_disk(self, vm: WrittenVm) -> None:
        other, disk = self.random.choice(self.file), vm.disks[-1]
        if other != vm and disk.name.startswith("disk"):
            self._removed_disks.pop(disk.meant, None)
            self._put(replace(vm, disks=vm.disks[:-1]))
            self._put(replace(other, disks=(*other.disks, disk)))

    def grow(self, vm: WrittenVm) -> None:
        disk = self.random.choice(vm.disks)
        if disk.lun in VOLUMES:
            self._put_disk(vm, replace(disk, kib=disk.kib + 2048))

    def shrink(self, vm: WrittenVm) -> None:
        """Make the first disk, the last disk or both smaller."""
        disks = list(vm.disks)
        for at in self.random.choice([[0], [-1], [0, -1]]):
            if disks[at].lun in VOLUMES:
                self._shrunk.add(disks[at].meant)
                disks[at] = replace(disks[at], kib=disks[at].kib - 1)
        self._put(replace(vm, disks=tuple(disks)))

    def move(self, vm: WrittenVm) -> None:
        disk = self.random.choice(vm.disks)
        if disk.lun in VOLUMES:
            self._put_disk(vm, replace(disk, lun=self.random.choice(VOLUMES)))

    def revert(self, _: WrittenVm) -> None:
        self.file = self._previous

    # What operators do. Each returns True if it has acted.

    def _rename(self, name: str, new_name: str) -> None:
        for operation in (op.PowerVm(name, "turn-off"), op.RenameVm(name, new_name), op.PowerVm(new_name, "start")):
            self.lab.perform(operation)

    def rename_vm(self, vm: WrittenVm) -> bool:
        name = self._new_name()
        self._rename(vm.name, name)
        self._put(replace(vm, name=name))
        self._free_names.append(vm.name)
        return True

    def swap_names(self, vm: WrittenVm) -> bool:
        other = self.random.choice(self.file)
        if other != vm:
            for names in ((vm.name, "Aside"), (other.name, vm.name), ("Aside", other.name)):
                self._rename(*names)
            self._put(replace(vm, name=other.name))
            self._put(replace(other, name=vm.name))
        return other != vm

    def take_checkpoint(self, vm: WrittenVm) -> bool:
        """The mark that the VM has got after the last step sets this checkpoint apart."""
        self.lab.perform(op.TakeCheckpoint(vm.name, f"after {next(self._numbers)}"))
        self._check_marks()
        assert all(found.current in found.checkpoints for found in self._marks_of(vm.name))
        return True

    def _undo_mistake(self, vm: WrittenVm, restore: Callable[[], object]) -> bool:
        mistake = next(self._numbers)
        self.lab.append(vm.name, mistake)
        restore()
        self._check_marks()
        assert mistake not in self._seen[self._mark_of[vm.meant]].current
        return True

    def restore_checkpoint(self, vm: WrittenVm) -> bool:
        self.take_checkpoint(vm)
        return self._undo_mistake(vm, lambda: self.lab.perform(op.RestoreCheckpoint(vm.name)))

    def move_file(self, vm: WrittenVm) -> bool:
        cluster, disk = self.lab.cluster(), self.random.choice(self._role(vm.name).disks)
        if disk.extent is not None:
            target = f"{disk_path(cluster, self.random.choice(LASTING_VOLUMES))}\\moved{next(self._numbers)}.vhd"
            self.lab.perform(op.MoveVhd(vhd_path(cluster, disk, vm.name), target))
        return disk.extent is not None

    def attach_disk(self, vm: WrittenVm) -> bool:
        mark = next(self._numbers)
        path = f"{disk_path(self.lab.cluster(), 1)}\\added{mark}.vhdx"
        self.lab.perform(op.AddVhd(path, "1 MiB"))
        self.lab.perform(op.AddDevice(vm.name, "HardDrive", {"ControllerType": "SCSI", "Path": path}))
        self.lab.write(vm.name, op.vhd_named(self.lab.cluster(), path)[1], mark)
        self._added_marks[mark] = vm.meant
        return True

    def remove_by_hand(self, vm: WrittenVm) -> bool:
        if vm.meant in self._added_marks.values():
            return False
        self._remove_checkpoints(vm.name)
        self.lab.perform(op.RemoveVm(vm.name, force=True, keep_disks=True))
        self.set_processors(vm)
        return True

    def restore_settings(self, vm: WrittenVm) -> bool:
        with self.lab.restoring_settings():
            self.lab.perform(op.SetVm(vm.name, {"Notes": "a mistake"}))
        assert self._role(vm.name).vm.notes == ""
        return True

    # The four drills

    def force_quorum(self, vm: WrittenVm) -> bool:
        with self.lab.forcing_quorum():
            self.take_checkpoint(vm)
        return True

    def _recover(self, luns: set[int], by_edit: WrittenVm | None = None) -> None:
        for lun in sorted(luns):
            self.lab.perform(op.AddVolume(str(lun), name=f"V{lun}") if lun in VOLUMES else op.AddDisk(str(lun)))
        for vm in self.file:
            if vm == by_edit:
                self.set_processors(vm)
            else:
                self.lab.perform(op.RegisterVm(vm.name, start=True))

    def _used_luns(self) -> set[int]:
        cluster = self.lab.cluster()
        return {*(volume.lun for volume in cluster.volumes), *(disk.lun for _, disk in cluster.virtual_disks())}

    def lose_hosts(self, vm: WrittenVm) -> bool:
        luns = self._used_luns()
        self.lab.wipe_hosts()
        self.lab.perform(op.NewCluster("Again", no_storage=True))
        self.lab.perform(op.SetNode("HV2", 0))
        self._recover(luns, by_edit=self.random.choice([vm, None]))
        return True

    def move_luns(self, _: WrittenVm) -> bool:
        """The simulator has no import of a LUN or a VHD, so this drill and the next need processes."""
        lab = self.lab
        if not isinstance(lab, MarkedProcesses):
            return False
        used = self._used_luns()
        luns = [str(lun) for lun in used | {found.disk.lun for found in self._seen.values()}]
        for vm in self.file:
            lab.perform(op.PowerVm(vm.name, "turn-off"))
        for lun in luns:
            lab.run("lun", "export", lun, f"{lun}.lun", "--force")
        lab.run("down", "--purge")
        assert lab.up(text_of((), volumes=()), (), (), None) == []
        for lun in luns:
            lab.run("lun", "import", f"{lun}.lun", "--lun", lun)
        self._recover(used)
        self._check_marks()
        # The new lab has never seen what has left the file.
        self._previous = self.file
        self._removed_vms.clear()
        self._removed_disks.clear()
        self._free_names.clear()
        self._up()
        return True

    def restore_vhd(self, vm: WrittenVm) -> bool:
        lab = self.lab
        if not isinstance(lab, MarkedProcesses):
            return False
        backup = f"backup{next(self._numbers)}.vhd"
        self._remove_checkpoints(vm.name)
        lab.run("vhd", "export", vm.name, backup)
        return self._undo_mistake(vm, lambda: lab.run("vm", "restore", vm.name, backup))
