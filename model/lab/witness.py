"""Reads the [witness] table of a lab file: a disk, file share or cloud witness."""

from collections.abc import Collection
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from model.cluster.definition import FileWitnessKind
from model.cluster.properties import PROFILES
from model.cluster.vocabulary import LunId
from model.formats.toml_reader import Table

from . import blob_account
from .lab import LabVm
from .storage import check_lun_exists, read_path, vm_noun

CLOUD_SINCE: Final = "ws2016"


@dataclass(frozen=True, slots=True)
class LabWitness:
    """The witness settings. `kind` is None for a disk witness or no witness.

    `account` and `directory` are None if the lab runs its own witness process.
    """

    lun: LunId | None
    kind: FileWitnessKind | None
    port: int
    account: Path | None
    directory: Path | None


def read_witness(top: Table, luns: Collection[LunId], vms: list[LabVm], profile: str) -> LabWitness:
    """Read [witness] and check it against the LUNs, the VMs and the profile."""
    table = top.table("witness")
    name, lun = table.get("kind"), table.get("lun")
    kind = None if name == "disk" else FileWitnessKind(name)
    if kind is FileWitnessKind.CLOUD and PROFILES.index(profile) < PROFILES.index(CLOUD_SINCE):
        table.error("kind", f"{profile} has no cloud witness", f"use profile {CLOUD_SINCE} or later")
    if kind is not None and "lun" in table:
        table.error("lun", f"a {name} witness has no LUN", 'remove lun, or set kind = "disk"')
    if kind is None and "port" in table:
        table.error("port", "a disk witness has no port", "remove port")
    if kind is None and "site" in table:
        table.error("site", "a disk witness is in the array's site", "remove site, and set sites in [san]")
    if kind is not FileWitnessKind.FILE_SHARE and "path" in table:
        table.error("path", "only a file share witness has a path", 'remove path, or set kind = "file-share"')
    if table.values.get("kind") == "disk" and "lun" not in table:
        table.error("kind", "a disk witness needs a LUN", "set lun")
    if lun is not None:
        check_lun_exists(top, table, "the witness", lun, luns)
        if users := [vm.name for vm in vms if vm.role.disk.lun == lun]:
            table.error("lun", f"LUN {lun} is in use by {vm_noun(top)} {users[0]!r}", "give the witness its own LUN")
    return LabWitness(
        lun if kind is None else None, kind, table.get("port"), _read_account(table, kind), _read_directory(table, kind)
    )


def _read_account(table: Table, kind: FileWitnessKind | None) -> Path | None:
    file = read_path(table, "account")
    if file is None:
        return None
    if kind is not FileWitnessKind.CLOUD:
        table.error("account", "only a cloud witness has an account", 'remove account, or set kind = "cloud"')
    elif "port" in table:
        table.error("port", "the account already specifies the endpoint", "remove port")
    else:
        try:
            blob_account.load(file)
        except blob_account.BadAccount as error:
            table.error("account", str(error), "specify a file that contains the account's connection string")
    return file


def _read_directory(table: Table, kind: FileWitnessKind | None) -> Path | None:
    """Read the witness directory. It must already exist, because creating it would hide an unmounted share."""
    directory = read_path(table, "directory")
    if directory is None:
        return None
    if kind is not FileWitnessKind.FILE_SHARE:
        remedy = 'remove directory, or set kind = "file-share"'
        table.error("directory", "only a file share witness has a directory", remedy)
    elif "port" in table:
        table.error("port", "a witness in a directory has no port", "remove port")
    elif not directory.is_dir():
        table.error("directory", f"there is no directory {directory}", "mount the share, or create the directory")
    return directory
