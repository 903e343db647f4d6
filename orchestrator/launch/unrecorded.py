"""Labs from before format 13, which kept no record of their lab file (see `orchestrator.driver.applied`).

Such a lab started only with a file that gave its stored definition. So the file is its record, if that still holds.
"""

import contextlib
import json
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, Final

from model.changes.keys import HOSTS
from model.changes.version import LabVersion
from model.cluster.definition import ClusterDefinition, Extent, Role
from model.cluster.resources import IP_ADDRESS, ResourceDefinition
from model.cluster.vocabulary import BLOCK_BYTES, MAX_LUN_BYTES
from model.errors import Exit, Failure
from model.formats.canonical_json import dump
from model.formats.wording import format_size, listed
from model.lab.lab import Lab
from model.storage.catalog import CatalogError, ListedDisk
from model.storage.catalog_format import read_lun
from model.values import field_names, is_record, replace
from orchestrator.driver import project_record
from orchestrator.driver.applied import EDIT_REFUSED, AppliedLab
from orchestrator.driver.state import APPLIED, Unreadable
from orchestrator.images.disk_sizes import with_image_disks
from runtime.process.lun_file import LunFile

FIRST_RECORDED_FORMAT: Final = 13
MAX_DIFFERENCES: Final = 10


def is_unrecorded(folder: Path, version: int) -> bool:
    """Return True if the lab in `folder`, which has the format `version`, has never had a record."""
    return version < FIRST_RECORDED_FORMAT and not (folder / APPLIED).exists()


def lun_sizes(file: Path, key: str) -> dict[int, int]:
    """Return the bytes of each LUN, which such a lab has stored under a key of a JSON file. Raises Unreadable."""
    try:
        return {int(lun): size for lun, size in dict(json.loads(file.read_bytes())[key]).items()}
    except FileNotFoundError:
        return {}
    except (OSError, ValueError, LookupError, TypeError) as error:
        raise Unreadable(file, f"it is damaged ({error})", "restore the file") from None


def require_no_saved_guests(array: Path) -> None:
    """Raise Failure if the LUNs in an array's folder have the saved state of a real VM. Raises OSError.

    Real VMs have since got a second serial port, and QEMU restores a state only to the hardware that it came from.
    """
    saved = set()
    for file in sorted(array.glob("lun-*.blocks")):
        for disk in _disks_in(file):
            vm = disk.entry.vm
            if vm is not None and vm.vm.is_real and disk.tree is not None and disk.tree.saved is not None:
                saved.add(vm.name)
    if saved:
        text = f"this version cannot restore the saved state of {listed(sorted(saved))}; nothing was changed"
        remedy = "with the version that wrote the lab, start each of those VMs and shut it down; then upgrade"
        raise Failure(Exit.REFUSED, text, remedy)


def _disks_in(file: Path) -> tuple[ListedDisk, ...]:
    with contextlib.closing(LunFile(file)) as lun:
        size = lun.open_read_only(MAX_LUN_BYTES)

        def read(first: int, count: int) -> bytes:
            present = min(count * BLOCK_BYTES, size - first * BLOCK_BYTES)
            data = lun.read(first * BLOCK_BYTES, present) if present > 0 else b""
            return data.ljust(count * BLOCK_BYTES, b"\0")

        try:
            contents = read_lun(read)
        except CatalogError:
            return ()  # the cluster reports that, and uses none of the disks
    return () if contents is None else contents.disks


def record_of(version: LabVersion, initial: Mapping[str, ClusterDefinition], sizes: Mapping[int, int]) -> AppliedLab:
    """Return the record of a lab, given its file, its definitions by the first part of a `LabKey`, and its LUNs' bytes.

    Raises Failure if the file was edited. The edit would otherwise count as applied.
    """
    lab = version.lab
    clusters = {HOSTS: with_image_disks(lab, initial[HOSTS])} | {cluster.name: cluster for cluster in lab.nested}
    edited = [f"guest cluster {name} was added or removed" for name in sorted(clusters.keys() ^ initial.keys())]
    for name in sorted(clusters.keys() & initial.keys()):
        stored = initial[name]
        edited += _differences(
            stored.name, _comparable(stored), _comparable(clusters[name].running_definition(stored.id))
        )
        for lun in clusters[name].luns:
            if sizes.get(lun.id, lun.size_bytes) != lun.size_bytes:
                edited.append(f"the size of LUN {lun.id} was {format_size(sizes[lun.id])}")
    if edited:
        head = f"lab {lab.name!r} is from an earlier version, and its file has changed since; nothing was changed"
        remedy = "undo the edit, start the lab once to upgrade it, and then edit the file again"
        raise Failure(Exit.REFUSED, "\n".join([head, *edited[:MAX_DIFFERENCES]]), remedy, code=EDIT_REFUSED)
    nested = tuple(_as_stored(cluster, initial[cluster.name], sizes) for cluster in lab.nested)
    return AppliedLab.created(replace(version, lab=replace(_as_stored(lab, initial[HOSTS], sizes), nested=nested)))


def record_of_project(version: LabVersion, folder: Path) -> AppliedLab:
    """Do what `record_of` does for a compose project. `folder` has the files of its volume `definition`."""
    sizes = lun_sizes(folder / project_record.FILE, "lun_sizes")
    return record_of(version, project_record.load(folder).definitions, sizes)


def _as_stored(lab: Lab, stored: ClusterDefinition, sizes: Mapping[int, int]) -> Lab:
    """Return a lab without its new LUNs and what only this version derives, so that `up` applies those as edits."""
    roles = tuple(group for group in stored.groups if group.resources)
    luns = tuple(lun for lun in lab.luns if lun.id in sizes) if sizes else lab.luns
    return replace(lab, roles=roles, luns=luns, cluster_networks=stored.cluster_networks)


def _differences(where: str, before: Any, after: Any) -> Iterator[str]:
    """Yield a line for each value that differs, with the one that is stored."""
    if before == after:
        return
    earlier_parts, parts = _parts(before), _parts(after)
    if earlier_parts is None or parts is None:
        yield f"{where} was {dump(before).decode()}"
    elif earlier_parts == parts:
        yield f"{where} had the order {', '.join(earlier_parts)}"
    else:
        yield from (f"{where}: {name} was removed" for name in earlier_parts if name not in parts)
        yield from (f"{where}: {name} was added" for name in parts if name not in earlier_parts)
        for name in sorted(earlier_parts.keys() & parts.keys()):
            yield from _differences(f"{where}.{name}", earlier_parts[name], parts[name])


def _parts(value: Any) -> dict[str, Any] | None:
    """Return the fields of a record or the named objects in a tuple, or None for any other value."""
    if is_record(type(value)):
        return {name: getattr(value, name) for name in field_names(type(value))}
    if isinstance(value, tuple) and all(hasattr(item, "name") for item in value):
        return {item.name: item for item in value}
    return None


def _comparable(cluster: ClusterDefinition) -> ClusterDefinition:
    """Return a definition without what the versions derive differently from one file."""
    networks = tuple(replace(network, carries=()) for network in cluster.cluster_networks)
    return replace(
        cluster,
        groups=tuple(map(_comparable_group, cluster.groups)),
        settings=replace(cluster.settings, networks=networks, declared_networks=networks),
        omitted_keys=(),
    )


def _comparable_group(group: Role) -> Role:
    # The place of a disk follows from those before it, so one edit would seem to change the other VMs too.
    disks = (replace(disk, extent=disk.extent and Extent(0, disk.extent.blocks)) for disk in group.disks)
    classes = tuple(sorted(group.policy.anti_affinity_class_names)) if group.clustered else ()
    return replace(
        group.with_disks(disks),
        policy=replace(group.policy, anti_affinity_class_names=classes),
        resources=tuple(map(_without_network, group.resources)),
    )


def _without_network(resource: ResourceDefinition) -> ResourceDefinition:
    if resource.type != IP_ADDRESS:
        return resource
    return replace(resource, properties=tuple(pair for pair in resource.properties if pair[0] != "network"))
