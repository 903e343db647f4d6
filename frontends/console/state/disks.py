"""Describes the virtual disks and the checkpoints of a VM or LUN for its panel."""

from collections.abc import Iterator
from typing import Final

from frontends.api.live.monitor import LiveLab
from model.cluster.vocabulary import BLOCK_BYTES
from model.formats.wording import describe_size
from model.status.view import GroupView
from orchestrator.observe.documents.disk_tables import disk_job
from orchestrator.observe.documents.json_models import Vhd

MAX_DISKS: Final = 20


def disk_sections(lab: LiveLab, kind: str, name: str) -> dict[str, list[str]]:
    """Return lines of text under their headings. A section may be empty."""
    if lab.status is None or lab.snapshot is None:
        return {}
    if kind == "lun":
        return {"Virtual disks": _disk_lines([disk for disk in lab.status["vhds"] if str(disk["lun"]) == name])}
    if kind != "group" or (group := lab.snapshot.group(name)) is None:
        return {}
    lines = _disk_lines([disk for disk in lab.status["vhds"] if disk["vm"] == name])
    if job := disk_job(lab.snapshot, group):
        lines.append(f"In progress: {job}")
    return {"Virtual disks": lines, "Checkpoint tree": list(_checkpoint_lines(group))}


def _disk_lines(disks: list[Vhd]) -> list[str]:
    lines = [f"{disk['path']}: {', '.join(_attributes(disk))}" for disk in disks[:MAX_DISKS]]
    if len(disks) > MAX_DISKS:
        lines.append(f"{len(disks) - MAX_DISKS} more: see hvc get vhd")
    return lines


def _attributes(disk: Vhd) -> Iterator[str]:
    yield "dynamic" if disk["dynamic"] else "fixed"
    if disk["size"]:
        yield describe_size(disk["size"])
    if disk["dynamic"] and disk["allocated"]:
        yield f"{describe_size(disk['allocated'])} used"
    if disk["checkpoint_size"]:
        yield f"{describe_size(disk['checkpoint_size'])} in checkpoints"
    if disk["vm"] is None:
        yield "detached"


def _checkpoint_lines(vm: GroupView) -> Iterator[str]:
    names = {checkpoint.id: checkpoint.name for checkpoint in vm.checkpoints}
    for checkpoint in vm.checkpoints:
        line = f"{checkpoint.name}: {describe_size(checkpoint.blocks * BLOCK_BYTES)}"
        if checkpoint.parent in names:
            line += f", child of {names[checkpoint.parent]}"
        if checkpoint.id == vm.current_checkpoint:
            line += ", current"
        yield line
