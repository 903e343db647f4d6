"""Labs from before format 13, which kept no record of their lab file (see `orchestrator.driver.applied`).

Such a lab started only with a file that gave its stored definition. So the file is its record, if that still holds.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, Final

from model.changes.keys import HOSTS
from model.changes.version import LabVersion
from model.cluster.definition import ClusterDefinition, Role
from model.cluster.resources import IP_ADDRESS, ResourceDefinition
from model.errors import Exit, Failure
from model.formats.wording import listed
from model.lab.lab import Lab
from model.values import field_names, replace
from orchestrator.driver.applied import EDIT_REFUSED, AppliedLab
from orchestrator.driver.state import APPLIED, Unreadable
from orchestrator.images.disk_sizes import with_image_disks

FIRST_RECORDED_FORMAT: Final = 13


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
        raise Unreadable(file, f"it is damaged ({error})", "restore the file, or remove it") from None


def record_of(version: LabVersion, initial: Mapping[str, ClusterDefinition], sizes: Mapping[int, int]) -> AppliedLab:
    """Return the record of a lab, given its file, its definitions by the first part of a `LabKey`, and its LUNs' bytes.

    Raises Failure if the file was edited. The edit would otherwise count as applied.
    """
    lab = version.lab
    clusters = {HOSTS: with_image_disks(lab, initial[HOSTS])} | {guest.name: guest for guest in lab.guests}
    edited = [f"guest cluster {name}" for name in sorted(clusters.keys() ^ initial.keys())]
    for name in sorted(clusters.keys() & initial.keys()):
        stored = initial[name]
        edited += _differences(_comparable(stored), _comparable(clusters[name].running_definition(stored.id)))
        edited += [
            f"LUN {lun.id}" for lun in clusters[name].luns if sizes.get(lun.id, lun.size_bytes) != lun.size_bytes
        ]
    if edited:
        text = f"lab {lab.name!r} is from an earlier version, and {version.file} was edited since; nothing was changed"
        remedy = f"undo the edit of {listed(edited)}, start the lab once to upgrade it, and then edit the file again"
        raise Failure(Exit.REFUSED, text, remedy, code=EDIT_REFUSED)
    guests = tuple(_as_stored(guest, initial[guest.name]) for guest in lab.guests)
    return AppliedLab.created(replace(version, lab=replace(_as_stored(lab, initial[HOSTS]), guests=guests)))


def _as_stored(lab: Lab, stored: ClusterDefinition) -> Lab:
    """Return a lab without what only this version derives from its file, so that `up` applies that as an edit."""
    roles = tuple(group for group in stored.groups if group.resources)
    return replace(lab, roles=roles, cluster_networks=stored.cluster_networks)


def _differences(stored: ClusterDefinition, wanted: ClusterDefinition) -> Iterator[str]:
    """Yield the names of the hosts, groups and other objects that differ, or else those of the fields."""
    for field in field_names(ClusterDefinition):
        before, after = getattr(stored, field), getattr(wanted, field)
        if before != after:
            objects = _by_name(before).items() ^ _by_name(after).items()
            yield from sorted({name for name, _ in objects}) or [f"the {field.replace('_', ' ')} of {stored.name}"]


def _by_name(objects: Any) -> dict[str, object]:
    if not isinstance(objects, tuple):
        return {}
    return {item.name: item for item in objects if hasattr(item, "name")}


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
    classes = tuple(sorted(group.policy.anti_affinity_class_names)) if group.clustered else ()
    return replace(
        group,
        policy=replace(group.policy, anti_affinity_class_names=classes),
        resources=tuple(map(_without_network, group.resources)),
    )


def _without_network(resource: ResourceDefinition) -> ResourceDefinition:
    if resource.type != IP_ADDRESS:
        return resource
    return replace(resource, properties=tuple(pair for pair in resource.properties if pair[0] != "network"))
