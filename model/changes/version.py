"""One version of a lab file, read so that it can be compared with an earlier one.

A lab file gives some things a number or a name by their position: the ids of nodes, the letters of networks and the
files of unnamed disks. In a lab that exists, these stay as they were, so that reordering the file changes nothing.
"""

import ntpath
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from itertools import count
from pathlib import Path
from typing import Any, Final

from model.cluster.definition import VirtualDisk
from model.cluster.vocabulary import MAX_NODES
from model.formats.toml_reader import parse_toml
from model.lab import lab_file
from model.lab.lab import Lab, LabVm
from model.links.table import LinkKind
from model.values import Value, replace

IMAGE_KEYS: Final = ("image", "iso_image")


class ImageFile(Value):
    """A file that is copied to a disk. `path` is as the lab file writes it, and `stamp` is "" if it is missing.

    `digest` identifies the contents. It holds while the file has `inode_stamp`, which no program can set.
    """

    path: str
    stamp: str = ""
    digest: str = ""
    inode_stamp: str = ""

    @staticmethod
    def at(file: Path, path: str) -> ImageFile:
        """Return the state of `file`, without a digest."""
        try:
            status = file.stat()
        except OSError:
            return ImageFile(path)
        return ImageFile(path, f"{status.st_size}-{status.st_mtime_ns}")

    def has_contents_of(self, other: ImageFile) -> bool:
        """Return True for the same bytes. Versions before format 15 recorded only the size and the time."""
        return self.digest == other.digest if self.digest and other.digest else self.stamp == other.stamp

    def replaces(self, copied: ImageFile) -> bool:
        """Return True if the lab file names another image than `copied`, which was not merely moved."""
        return self.path != copied.path and not self.has_contents_of(copied)

    def is_rebuild_of(self, copied: ImageFile) -> bool:
        """Return True if the file has changed since it was `copied`."""
        return self.path == copied.path and bool(self.stamp) and not self.has_contents_of(copied)


class LabVersion(Value):
    """A lab file's name and text, the lab that it describes, and its images by VM and key.

    A lab that a program has built has no text.
    """

    lab: Lab
    images: dict[str, dict[str, ImageFile]]
    file: str = ""
    text: str = ""

    @staticmethod
    def of(lab: Lab, file: str = "") -> LabVersion:
        """Return the version of a lab, with the present state of its images."""
        written = {table["name"]: table for table in parse_toml(lab.source)[1].get("vm", ())} if lab.real_vms else {}
        images: dict[str, dict[str, ImageFile]] = {}
        for vm in lab.real_vms:
            images[vm.name] = {}
            for key in IMAGE_KEYS:
                if (path := getattr(vm, key)) is not None:
                    images[vm.name][key] = ImageFile.at(path, written.get(vm.name, {}).get(key, str(path)))
        return LabVersion(replace(lab, source=""), images, file, lab.source)


def keep_numbers(document: dict[str, Any], earlier: Lab, ids: Mapping[str, int], used_ids: Collection[int]) -> None:
    """Give the nodes and networks in a valid lab file's tables the numbers that they have in the lab.

    Args:
        document: The parsed file, which is changed.
        earlier: The lab as it was last applied.
        ids: The ids of the hosts, by their names in lower case.
        used_ids: Every id that a host has ever had. A new host gets another one.
    """
    _keep_ids(document["node"], ids, used_ids)
    nested = {cluster.name: cluster for cluster in earlier.nested}
    for table in document.get("guest_cluster", ()):
        if (cluster := nested.get(table["name"])) is not None:
            known = {node.name.lower(): node.id for node in cluster.nodes}
            _keep_ids(table.get("node", []), known, known.values())
    _keep_letters(document, earlier)


def _keep_ids(tables: list[dict[str, Any]], ids: Mapping[str, int], used_ids: Collection[int]) -> None:
    taken = {*used_ids, *(table["id"] for table in tables if "id" in table)}
    free = (number for number in count(1) if number not in taken or number > MAX_NODES)
    for table in tables:
        if "id" not in table:
            table["id"] = ids.get(table["name"].lower()) or next(free)


def _keep_letters(document: dict[str, Any], earlier: Lab) -> None:
    """Put the networks in their earlier order. One with a new name takes the place of one that is gone."""
    tables = document.get("cluster_network", [])
    if len(tables) != len(earlier.cluster_networks):
        return
    positions = {table["name"].lower(): position for position, table in enumerate(tables)}
    found = [positions.get(network.name.lower()) for network in earlier.cluster_networks]
    renamed = (position for position in range(len(tables)) if position not in found)
    order = [next(renamed) if position is None else position for position in found]
    document["cluster_network"] = [tables[position] for position in order]
    if "ports" in document.get("buses", {}):
        document["buses"]["ports"] = [document["buses"]["ports"][position] for position in order]


def read_after(
    version: LabVersion,
    earlier: Lab,
    ids: Mapping[str, int],
    used_ids: Collection[int],
    edit: Callable[[dict[str, Any]], None] | None = None,
) -> LabVersion:
    """Return a valid `version` with the numbers and names of an existing lab. Raises LabInvalid.

    `edit` is the function with which the version was read. For the other arguments, see `keep_numbers`.
    """
    carried: list[str] = []
    named_files: set[str] = set()

    def renumber(document: dict[str, Any]) -> None:
        if edit is not None:
            edit(document)
        keep_numbers(document, earlier, ids, used_ids)
        for table in document.get("cluster_network", ()):
            carried.extend(table.get("carries", ()))
        named_files.update(_named_files(document))

    lab = lab_file.parse(version.text, version.file, renumber) if version.text else version.lab
    before = {vm.name: vm for vm in earlier.vms}
    vms = tuple(_keep_files(vm, before[vm.name], named_files) if vm.name in before else vm for vm in lab.vms)
    secure = version.lab.secure  # it may come from an option
    nested = tuple(replace(cluster, secure=secure) for cluster in lab.nested)
    # Otherwise the first VM with an image would change the transport of every host, and restart them.
    transport = earlier.kept_transport or earlier.default_transport
    lab = replace(lab, vms=vms, secure=secure, nested=nested, kept_transport=transport, source="")
    return replace(version, lab=_keep_carried_links(lab, earlier, names_witness_link=LinkKind.WITNESS.value in carried))


def _keep_carried_links(lab: Lab, earlier: Lab, *, names_witness_link: bool) -> Lab:
    """Keep the links that lie on each network, if only what they were derived from has changed.

    `carries = ["network"]` stands for the VMs' networks, and by default the witness lies on the networks for clients.
    """
    if len(lab.cluster_networks) != len(earlier.cluster_networks):
        return lab
    come_or_gone = {vm.role.vm.network for vm in lab.vms} ^ {vm.role.vm.network for vm in earlier.vms}
    ignored = {f"{LinkKind.NETWORK.value}:{name}" for name in come_or_gone}
    if not names_witness_link:
        ignored.add(LinkKind.WITNESS.value)
    networks = []
    for network, before in zip(lab.cluster_networks, earlier.cluster_networks, strict=True):
        is_same = set(network.carries) - ignored == set(before.carries) - ignored
        networks.append(replace(network, carries=before.carries) if is_same else network)
    return replace(lab, cluster_networks=tuple(networks))


def _named_files(document: dict[str, Any]) -> Iterator[str]:
    vms = list(document.get("vm", ()))
    for nested in document.get("guest_cluster", ()):
        vms += nested.get("node", ())
    for vm in vms:
        yield from (f"{vm['name']}\\{disk['name']}" for disk in vm.get("disk", ()) if "name" in disk)


def _keep_files(vm: LabVm, earlier: LabVm, named_files: Collection[str]) -> LabVm:
    """Return a VM whose unnamed disks have the files that they had before.

    A new one gets a new file. So does one that could be several earlier ones; the plan then asks which it is.
    """
    disks = list(vm.role.data_disks)
    unnamed = [at for at, disk in enumerate(disks) if disk.file == _default_file(vm.name, at + 1)]
    unnamed = [at for at in unnamed if disks[at].file not in named_files]
    named = {disk.file.lower() for at, disk in enumerate(disks) if at not in unnamed}
    others = [disk for disk in earlier.role.data_disks if disk.file.lower() not in named]
    taken = named | {disk.file.lower() for disk in others}
    candidates = [disk for disk in others if is_default_name(ntpath.basename(disk.file), vm.name)]
    partners = _partners([disks[at] for at in unnamed], candidates)
    files = (_default_file(vm.name, number) for number in count(1))
    free = (file for file in files if file.lower() not in taken)
    for at, partner in zip(unnamed, partners, strict=True):
        disks[at] = replace(disks[at], file=next(free) if partner is None else partner.file)
    return replace(vm, role=replace(vm.role, data_disks=tuple(disks)))


def _shape(disk: VirtualDisk) -> tuple[int, int, bool]:
    return disk.lun, disk.blocks, disk.dynamic


def _partners(disks: list[VirtualDisk], earlier: list[VirtualDisk]) -> Sequence[VirtualDisk | None]:
    """Return the earlier disk that each unnamed disk is, or None if it is new or the edit has several readings."""
    now = Counter(map(_shape, disks))
    before = Counter(map(_shape, earlier))
    if not (now <= before or before <= now):
        return earlier if _are_changed_in_place(disks, earlier) else [None] * len(disks)
    # Disks were only reordered, and added or removed. If one of several equal ones has left, it could be any.
    staying = defaultdict[object, list[VirtualDisk]](list)
    for disk in earlier:
        if before[_shape(disk)] <= now[_shape(disk)]:
            staying[_shape(disk)].append(disk)
    return [staying[shape].pop(0) if staying[shape] else None for shape in map(_shape, disks)]


def _are_changed_in_place(disks: list[VirtualDisk], earlier: list[VirtualDisk]) -> bool:
    """Return True if nothing suggests that a changed disk has come from another position."""
    if len(disks) != len(earlier):
        return False
    changed = [(new, old) for new, old in zip(disks, earlier, strict=True) if _shape(new) != _shape(old)]
    if {_shape(new) for new, _ in changed} & {_shape(old) for _, old in changed}:
        return False
    return len(changed) == 1 or all(new.lun == old.lun or new.blocks == old.blocks for new, old in changed)


def _default_file(vm: str, number: int) -> str:
    return f"{vm}\\{vm}-{number}.vhd"


def is_default_name(name: str, vm: str) -> bool:
    """Return True for a file name that an unnamed disk of a VM can have."""
    number = ntpath.splitext(name)[0].rpartition("-")[2]
    return number.isdecimal() and f"{vm}\\{name}" == _default_file(vm, int(number))
