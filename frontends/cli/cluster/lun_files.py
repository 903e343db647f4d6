"""`hvc lun ls`, `check` and `extract`: read a LUN's file without a lab."""

import asyncio
import json
from pathlib import Path
from typing import TYPE_CHECKING

import click

from frontends.cli.terminal.options import json_option, progress
from frontends.cli.terminal.output import table
from model.cluster.vocabulary import BLOCK_BYTES
from model.errors import Exit, Failure
from model.formats.counts import count
from model.formats.wording import describe_size

from .vhd import FILE, FORCE, print_exported, show_percent, until_stopped

if TYPE_CHECKING:
    from model.storage.catalog import ListedDisk
    from model.storage.catalog_format import LunContents
    from orchestrator.disks.saved_lun import SavedLun
    from orchestrator.observe.documents.columns import Row

LUN_FILE = click.argument("lun_file", metavar="LUNFILE", type=click.Path(path_type=Path))


@click.command()
@LUN_FILE
@json_option
def ls(lun_file: Path, as_json: bool) -> None:
    """List the disks, checkpoints and VMs in a LUN's file. No lab needs to run.

    LUNFILE holds a shared volume or a VM's own LUN. It is data/array/lun-N.blocks in a lab's folder, or comes from
    `hvc lun export`. `hvc labs` shows the folder of a stopped lab, and `hvc get lun -o wide` the files of a
    running one. Exits with status 1 if `hvc lun check` would.

    \b
    hvc lun ls volume1.lun
    """
    _report(lun_file, as_json=as_json, with_table=True)


@click.command()
@LUN_FILE
@json_option
def check(lun_file: Path, as_json: bool) -> None:
    """Check the catalog and the disks in a LUN's file. No lab needs to run.

    This checks the file's length, its label and catalog, and each disk's list of layers and VHD footer. A guest's data
    has no checksums, and is not checked. Exits with status 1 if anything is damaged, or the file has no catalog.

    \b
    hvc lun check volume1.lun
    """
    _report(lun_file, as_json=as_json, with_table=False)


@click.command()
@LUN_FILE
@click.argument("disk", metavar="VM|DISK")
@click.argument("file", type=FILE)
@click.option("--checkpoint", metavar="NAME", help="Extract the disk as it is in this checkpoint.")
@FORCE
@json_option
def extract(lun_file: Path, disk: str, file: Path, checkpoint: str | None, force: bool, as_json: bool) -> None:
    """Copy a disk out of a LUN's file that no running lab uses.

    DISK is a path or file name from `hvc lun ls`; a VM stands for its first disk. The name of FILE gives the format,
    as for `hvc vhd export`.

    \b
    hvc lun extract volume1.lun Web Web.vhd
    hvc lun extract volume1.lun data.vhdx old.qcow2 --checkpoint Monday
    """
    from orchestrator.disks import exports
    from orchestrator.disks.saved_lun import open_lun

    with open_lun(lun_file) as lun:
        lun.require_at_rest()
        if file.exists() and file.samefile(lun_file):
            raise Failure(Exit.REFUSED, f"{file} is the LUN's own file", "choose another name")
        work = exports.export_one(lun.reader(disk, checkpoint), file, show_percent, force=force)
        print_exported([asyncio.run(until_stopped(work))], as_json=as_json)


def _report(file: Path, *, as_json: bool, with_table: bool) -> None:
    """Print what a file holds, and then raise Failure if any of it is damaged."""
    from orchestrator.disks.saved_lun import open_lun

    with open_lun(file) as lun:
        if lun.in_use:
            progress(f"Warning: {file} is in use by a running array, so it may change while it is read")
        contents = lun.contents()
        disks = [disk for disk in contents.disks if disk.is_here]
        problems = lun.problems(contents)
        if as_json:
            document = {
                "lun": contents.label.lun,
                "volume": contents.catalog.name if contents.label.shared else None,
                "in_use": lun.in_use,
                "disks": [_disk_json(lun, disk) for disk in disks],
                "problems": problems,
            }
            click.echo(json.dumps(document, indent=2))
        else:
            verdict = "" if with_table or problems else "; no damage was found"
            click.echo(f"{file}: {_title(contents)}, with {count(len(disks), 'virtual disk')}{verdict}")
            if with_table and disks:
                click.echo(table([_row(lun, disk) for disk in disks], ("Path", "Size", "VM", "Checkpoints")))
    for disk in contents.disks:
        if disk.tree is not None and disk.tree.lun != contents.label.lun:
            progress(f"Note: {disk.entry.disk.file} was part of a storage migration; see LUN {disk.tree.lun}")
    if problems:
        raise Failure(Exit.FAILED, "\n".join([f"{file} is damaged", *problems]), "use another copy of the LUN")


def _title(contents: LunContents) -> str:
    kind = f"the shared volume {contents.catalog.name}".rstrip() if contents.label.shared else "a VM's own LUN"
    return f"{kind}, last used as LUN {contents.label.lun}"


def _disk_json(lun: SavedLun, disk: ListedDisk) -> Row:
    return {
        "path": disk.entry.disk.file,
        "size": lun.tree_of(disk).blocks * BLOCK_BYTES,
        "vm": None if disk.entry.vm is None else disk.entry.vm.name,
        "checkpoints": [checkpoint.name for checkpoint in disk.checkpoints.checkpoints],
        "problem": lun.disk_problem(disk) or None,
    }


def _row(lun: SavedLun, disk: ListedDisk) -> Row:
    # The output filter lets line ends pass, with which a checkpoint's name could forge a row.
    names = (" ".join(checkpoint.name.split()) for checkpoint in disk.checkpoints.checkpoints)
    return {
        "Path": disk.entry.disk.file,
        "Size": describe_size(lun.tree_of(disk).blocks * BLOCK_BYTES),
        "VM": None if disk.entry.vm is None else disk.entry.vm.name,
        "Checkpoints": ", ".join(names),
    }
