"""Reads what a lab file says of storage: volumes, disks of VMs, the witness, the iSCSI portal, and transports.

VMs lie on a volume (`[[volume]]`) in the order of the file, one behind the other. The section `[iscsi]`, once it is
there, opens a portal of the array for initiators that are no nodes of the lab. `transport` of a node says what carries
its paths to the array; nodes are physical hosts, which may use all transports that there are.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from model.cluster.definition import EXTENT_BLOCKS, Extent, FileWitnessKind, GroupDefinition, VolumeDefinition
from model.cluster.properties import PROFILES
from model.cluster.resources import ON_DISK
from model.cluster.vocabulary import BLOCK_BYTES, MAX_LUNS, LunId
from model.formats.diagnostics import Path as TomlPath
from model.formats.suggestions import suggest
from model.storage.scsi import MAX_INITIATOR_NAME, Transport
from runtime.witness import blob_account

from .lab import LabLun, LabNode, LabPortal, LabVm, format_size, parse_size
from .toml_reader import Section

EVERYBODY: Final = "*"


def portal(top: Section, luns: list[LabLun], nodes: list[LabNode]) -> LabPortal | None:
    """Read the section; without it there is no portal."""
    if not top.has("iscsi"):
        return None
    section = top.section("iscsi")
    port = section.integer("port", 0, 65535, 0)
    there = {lun.id for lun in luns}
    numbers = section.integers("luns", 0, MAX_LUNS - 1)
    for at, number in enumerate(numbers or ()):
        if number not in there:
            remedy = lun_remedy(top, there, number)
            section.report.add((*section.path, "luns", at), f"there is no LUN {number} to show", remedy)
    names = section.texts("initiators")
    for at, name in enumerate(names):
        if not 0 < len(name) <= MAX_INITIATOR_NAME or not name.isprintable() or name != name.strip():
            remedy = 'write one as it logs in, such as "iqn.1991-05.com.microsoft:host", or "*" for everybody'
            section.report.add((*section.path, "initiators", at), f"{name!r} is no initiator's name", remedy)
    chap = _chap(section)
    if chap is not None and any(Transport.ISCSI in node.transports for node in nodes):
        text = "the array asks everybody on iSCSI for a secret, and the nodes that use it have none"
        section.complain("chap", text, "leave it out, or give the nodes another `transport`")
    section.finish()
    shown = tuple(sorted(there)) if numbers is None else tuple(LunId(number) for number in numbers)
    return LabPortal(port or 0, shown, names or (EVERYBODY,), chap)


def portal_arguments(portal: LabPortal | None, ports: tuple[int, ...]) -> Iterator[str]:
    """The options for the portal on the array's command line. `ports`: the port that was chosen for it."""
    if portal is None:
        return
    for port in ports:
        yield f"--iscsi-port={port}"
    yield from unmask_arguments(portal.luns, portal.initiators)
    if portal.chap is not None:
        yield f"--chap={portal.chap}"


def unmask_arguments(luns: Iterable[LunId], initiators: Iterable[str]) -> Iterator[str]:
    """The options that let these initiators see these LUNs. One for each pair would be too many for a command line."""
    runs: list[list[int]] = []
    for lun in sorted(luns):
        if runs and runs[-1][-1] == lun - 1:
            runs[-1][1:] = [lun]
        else:
            runs.append([lun])
    if runs:
        numbers = ",".join("-".join(map(str, run)) for run in runs)
        yield from (f"--unmask={numbers}:{name}" for name in initiators)


def _chap(section: Section) -> Path | None:
    """The file with names and secrets; relative to the lab file."""
    text = section.text("chap", "") or ""
    if not text:
        return None
    file = (Path(section.report.file).parent / Path(text).expanduser()).resolve()
    if not file.is_file():
        section.complain("chap", f"there is no file {file}", "write one, with a line NAME SECRET for each initiator")
    return file


_WORDS: Final = {each.value: each for each in Transport}
_RULE: Final = "a physical host reaches shared disks over Fibre Channel, SAS or iSCSI"


def transports(section: Section) -> tuple[Transport, ...]:
    """The transports of a node: one for all its paths, or one for each; none: Fibre Channel."""
    raw = section.raw("transport")
    words = section.texts("transport") if isinstance(raw, list) else (str(section.text("transport", "fc")),)
    for word in words:
        if word not in _WORDS:
            hint = suggest(word, _WORDS) or f"write one of {', '.join(_WORDS)}"
            section.complain("transport", f"transport {word!r} does not exist: {_RULE}", hint)
    return tuple(_WORDS[word] for word in words if word in _WORDS)


def check(top: Section, nodes: list[LabNode], paths: int, roles: Sequence[GroupDefinition]) -> None:
    """A list has one transport for each path of the node; disks are lent to services and guests over iSCSI alone."""
    for node, section in zip(nodes, top.sections("node"), strict=False):
        if len(node.transports) not in (1, paths):
            text = f"{len(node.transports)} transports for {paths} path{'s' * (paths != 1)}"
            section.complain("transport", text, "write one for all paths, or a list with one for each")
    without = [node for node in nodes if Transport.ISCSI not in node.transports]
    for role, section in zip(roles, top.sections("group"), strict=False):
        user = next((each for each in role.resources if each.type in ON_DISK), None)
        owner = next((node for node in without if role.may_run_on(node.id)), None)
        if user is not None and owner is not None:
            text = f"{user.name!r} reaches its disk over iSCSI, and {owner.name} has no such path"
            section.complain(None, text, f'write transport = "iscsi" at {owner.name}, or name other possible owners')


VOLUME_NAME: Final = re.compile(r"[A-Za-z][A-Za-z0-9_.-]{0,31}")
LEAST_BYTES: Final = 128 << 10
MOST_BYTES: Final = 1 << 40
FIRST_BLOCK: Final = 1  # block 0 stays what it is: a claim of nobody is never found by mistake


def volumes(top: Section, luns: list[LabLun], witness: LunId | None) -> dict[str, VolumeDefinition]:
    """The volumes by name."""
    found: dict[str, VolumeDefinition] = {}
    there = {lun.id for lun in luns}
    for section in top.sections("volume"):
        name = section.text("name", required=True) or ""
        number = section.integer("lun", 0, MAX_LUNS - 1, required=True)
        section.finish()
        if name and not VOLUME_NAME.fullmatch(name):
            section.complain("name", f"{name!r} is no volume name", "use letters, digits, '.', '_' and '-', 32 at most")
        elif name.lower() in (known.lower() for known in found):
            section.complain("name", f"there are two volumes {name!r}", "give every volume a name of its own")
        if number is None:
            continue
        lun = LunId(number)
        if lun not in there:
            section.complain("lun", f"volume {name!r} is on LUN {lun}, which does not exist", f"add [[lun]] id = {lun}")
        if lun == witness:
            section.complain("lun", f"LUN {lun} is the witness", "a volume cannot be a witness; give it another LUN")
        if lun in (known.lun for known in found.values()):
            section.complain("lun", f"two volumes are on LUN {lun}", "give every volume a LUN of its own")
        if name:
            found[name] = VolumeDefinition(name, lun)
    return found


def place_of(section: Section) -> tuple[str | None, int]:
    """The volume that a VM names, and how many blocks its VHD is to have."""
    volume = section.text("volume")
    text = section.text("size")
    if text is None:
        return volume, EXTENT_BLOCKS - 1
    size = parse_size(text)
    if volume is None:
        section.complain("size", "a VM on a LUN of its own is as large as that", "leave size out, or name a volume")
    elif size is None or size % BLOCK_BYTES or not LEAST_BYTES <= size <= MOST_BYTES:
        limits = f"{format_size(LEAST_BYTES)} to {format_size(MOST_BYTES)}, in whole blocks of {BLOCK_BYTES} bytes"
        section.complain("size", f"{text!r} is no size of a VHD", f"write a size from {limits}")
    else:
        return volume, size // BLOCK_BYTES
    return volume, EXTENT_BLOCKS - 1


def placed(
    top: Section, vms: list[LabVm], wanted: Mapping[str, tuple[str, int]], known: Mapping[str, VolumeDefinition],
    luns: list[LabLun],
) -> list[LabVm]:  # fmt: skip
    """The VMs with their extents; `wanted`: volume and blocks by VM."""
    sizes = {lun.id: lun.blocks for lun in luns}
    next_block: dict[LunId, int] = {}
    done: list[LabVm] = []
    for at, vm in enumerate(vms):
        if vm.name not in wanted:
            done.append(vm)
            continue
        name, blocks = wanted[vm.name]
        volume = known.get(name)
        if volume is None:
            elsewhere = "leave it out and write lun: shared volumes are for the VMs of hosts"
            remedy = suggest(name, known) or (elsewhere if top.path else "name a [[volume]] of this lab")
            top.report.add((*top.path, "vm", at, "volume"), f"there is no volume {name!r}", remedy)
            done.append(vm)
            continue
        extent = Extent(next_block.get(volume.lun, FIRST_BLOCK), blocks + 1)
        next_block[volume.lun] = extent.end
        if extent.end > sizes.get(volume.lun, extent.end):
            top.report.add(
                (*top.path, "vm", at, "volume"), f"VM {vm.name!r} does not fit on volume {name!r} any more",
                f"make LUN {volume.lun} larger: it has to have {format_size(extent.end * BLOCK_BYTES)} at least",
            )  # fmt: skip
        done.append(replace(vm, lun=volume.lun, extent=extent))
    return done


def lun_remedy(top: Section, luns: Collection[LunId], number: int) -> str:
    """What to do about a LUN that does not exist."""
    there = f"there are {', '.join(str(lun) for lun in sorted(luns))}" if luns else "there is none"
    return f"add {top.header('lun')} with id = {number}, or choose another ({there})"


def check_disks(top: Section, luns: set[LunId], vms: list[LabVm], volumes: dict[LunId, str]) -> None:
    """Every VM has a LUN of its own, or an extent on a volume."""
    first: dict[LunId, tuple[str, TomlPath]] = {}
    for at, vm in enumerate(vms):
        path: TomlPath = (*top.path, "vm", at, "lun")
        what = f"{top.machine} {vm.name!r}"
        if vm.lun < 0 or vm.extent is not None:
            continue
        if vm.lun in volumes:
            remedy = f'write volume = "{volumes[vm.lun]}" instead'
            top.report.add(path, f"LUN {vm.lun} of {what} is the volume {volumes[vm.lun]!r}", remedy)
        if vm.lun not in luns:
            text = f"{what} is on LUN {vm.lun}, which does not exist"
            top.report.add(path, text, lun_remedy(top, luns, vm.lun))
        if vm.lun in first:
            other, where = first[vm.lun]
            top.report.add(
                path,
                f"{what} is on LUN {vm.lun}, and so is {other!r} (line {top.report.line(where)})",
                f"give every {top.machine} a LUN of its own: the reservation is per LUN",
            )
        first.setdefault(vm.lun, (vm.name, path))


# ----------------------------------------------------------------------------------------------------------------------
# Reads `[witness]` of a lab file: a witness on a LUN, on a file share, or in a blob of a cloud.
#
# Reads and checks that section only; what a witness does is decided by the nodes.

CLOUD_SINCE: Final = "ws2016"


@dataclass(frozen=True, slots=True)
class LabWitness:
    """What the section says. `kind` is None for a disk witness or none.

    `account`: the file of a cloud's account; `directory`: of a share that is mounted; None where the lab has its own.
    """

    lun: LunId | None
    kind: FileWitnessKind | None
    port: int
    account: Path | None
    directory: Path | None


def witness(top: Section, luns: Collection[LunId], vms: list[LabVm], profile: str) -> LabWitness:
    """Read the section; without it there is no witness."""
    section = top.section("witness")
    kinds = {kind.value: kind for kind in FileWitnessKind}
    kind = kinds.get(section.choice("kind", ("disk", *kinds), "disk"))
    port = section.integer("port", 0, 65535, 0)
    if kind is FileWitnessKind.CLOUD and PROFILES.index(profile) < PROFILES.index(CLOUD_SINCE):
        section.complain("kind", f"{profile} has no cloud witness", f'write profile = "{CLOUD_SINCE}" or a later one')
    account, directory = _account(section, kind), _directory(section, kind)
    if kind is not None and section.has("lun"):
        section.complain("lun", f"a {kind.value} witness is on no LUN", 'leave lun out, or write kind = "disk"')
    if kind is None and section.has("port"):
        section.complain("port", "a disk witness has no port", "leave port out")
    lun = _lun(top, section, kind, luns, vms)
    section.finish()
    return LabWitness(lun if kind is None else None, kind, port or 0, account, directory)


def _lun(
    top: Section, section: Section, kind: FileWitnessKind | None, luns: Collection[LunId], vms: list[LabVm]
) -> LunId | None:
    if kind is None and section.has("kind") and not section.has("lun"):
        section.complain("kind", "a disk witness needs a LUN", "write lun = and the number of a LUN")
    number = section.integer("lun", 0, MAX_LUNS - 1)
    if number is None or not section.has("lun"):
        return None
    if LunId(number) not in luns:
        remedy = lun_remedy(top, luns, number)
        section.complain("lun", f"the witness is on LUN {number}, which does not exist", remedy)
    users = [vm.name for vm in vms if vm.lun == number]
    if users:
        section.complain(
            "lun", f"LUN {number} is in use by {top.machine} {users[0]!r}", "give the witness a LUN of its own"
        )
    return LunId(number)


def _account(section: Section, kind: FileWitnessKind | None) -> Path | None:
    """The file with a connection string; relative to the lab file."""
    text = section.text("account", "") or ""
    if not text:
        return None
    file = (Path(section.report.file).parent / Path(text).expanduser()).resolve()
    if kind is not FileWitnessKind.CLOUD:
        section.complain("account", "only a cloud witness has an account", 'leave account out, or write kind = "cloud"')
    elif section.has("port"):
        section.complain("port", "the service of an account says itself where it is", "leave port out")
    else:
        try:
            blob_account.load(file)
        except blob_account.BadAccount as error:
            section.complain("account", str(error), "name a file with the connection string of the account")
    return file


def _directory(section: Section, kind: FileWitnessKind | None) -> Path | None:
    """A directory that is there already, for an empty mount point would be nobody's share; relative to the lab file."""
    text = section.text("directory", "") or ""
    if not text:
        return None
    folder = (Path(section.report.file).parent / Path(text).expanduser()).resolve()
    if kind is not FileWitnessKind.FILE_SHARE:
        remedy = 'leave directory out, or write kind = "file-share"'
        section.complain("directory", "only a file share witness lies in a directory", remedy)
    elif section.has("port"):
        section.complain("port", "nobody listens for a witness in a directory", "leave port out")
    elif not folder.is_dir():
        section.complain("directory", f"there is no directory {folder}", "mount the share, or make the directory")
    return folder
