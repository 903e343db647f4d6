"""The volumes and file shares on which a host can have files, and whether it can use each now (decision 0067).

A host's own drives are in `frontends.api.computers`: they are available whenever the host is.
"""

from collections.abc import Iterator

from model.cluster import identity
from model.cluster.definition import FileWitnessKind
from model.cluster.missing_files import missing_files
from model.cluster.vocabulary import LunId, VolumeState
from model.lab.windows import SHARE_PATH
from model.storage.volume_resource import DOWN_STATES
from orchestrator.driver.state import ProcessRole, ProcessState

from . import file_servers
from .host.entries import entries
from .view import Object, WindowsView


def file_systems(view: WindowsView) -> list[Object]:
    """Return a row for each volume and share. The host needs no quorum.

    `problem` says why it is unavailable, or is "". If it is `paused`, the cluster is repairing that, and I/O waits. A
    share with a `host` also needs that node's host to be on. The files of a row with a `role` are in its `folder` on
    that file server, whose requests tell whether it is available.
    """
    cluster = view.definition
    own_luns = {disk.lun for _, disk in cluster.virtual_disks() if disk.extent is None}
    for vm in cluster.groups:
        for path in missing_files(vm).values():
            if (lun := identity.lun_at(cluster, path)) is not None:
                own_luns.add(lun)
    found = [_shared_volume(view, volume.lun) for volume in cluster.volumes]
    found += [_row(identity.disk_path(cluster, lun), _lun_problem(view)) for lun in sorted(own_luns)]
    found += [_row("", "") | root for root in file_servers.roots(view)]
    return [*found, *_shares(view)]


def _row(path: str, problem: str, *, paused: bool = False, full: bool = False, host: str | None = None) -> Object:
    return {"Path": path, "problem": problem, "paused": paused, "full": full, "host": host, "role": None}


def _cluster_storage_problem(view: WindowsView) -> str:
    # A node notices a dead array only when a command times out, but a file cannot be written in the meantime.
    for member in view.snapshot.members:
        if member.role is ProcessRole.SAN and member.state is not ProcessState.RUNNING:
            return f"the array is {member.known_state}"
    if view.node not in view.snapshot.replies:
        return f"the cluster service of {view.host.name} is not running"
    return ""


def _lun_problem(view: WindowsView) -> str:
    if problem := _cluster_storage_problem(view):
        return problem
    has_path = any(path.up and path.transport for path in view.snapshot.replies[view.node].paths)
    return "" if has_path else "no path to the array works"


def _shared_volume(view: WindowsView, lun: LunId) -> Object:
    path = identity.disk_path(view.definition, lun)
    if problem := _cluster_storage_problem(view):
        return _row(path, problem)
    if not view.is_member:
        return _row(path, f"{view.host.name} is not in a cluster")
    reply = view.snapshot.replies[view.node]
    volume = next((volume for volume in reply.volumes if volume.lun == lun), None)
    if volume is not None and volume.resource in DOWN_STATES:
        return _row(path, f"the volume is {volume.resource.name.lower()}")
    if not reply.quorum:
        is_mounted = volume is not None and volume.state is not VolumeState.UNAVAILABLE
        return _row(path, f"{view.host.name} has no quorum", paused=is_mounted)
    if volume is None or volume.state in (VolumeState.UNAVAILABLE, VolumeState.PAUSED):
        problem = (volume.problem if volume else "") or f"{view.host.name} has not mounted the volume"
        return _row(path, problem, paused=volume is None or not volume.lacks_path)
    return _row(path, "", full=volume.space.full)


def _shares(view: WindowsView) -> Iterator[Object]:
    cluster = view.definition
    paths = [entry["path"] for entry in entries(view, "share")]
    witness = SHARE_PATH.match(identity.witness_share(cluster))
    if cluster.file_witness is not FileWitnessKind.FILE_SHARE:
        witness = None
    if witness is not None:
        paths.append(witness[0])
    hosts = {node.name.lower(): node.name for node in cluster.nodes}
    for path in paths:
        server, share = path[2:].split("\\")
        server = _without_domain(view, server)
        if witness is not None and server.lower() == _without_domain(view, witness[1]).lower():
            problem = _witness_problem(view)
        else:
            problem = _group_problem(view, server)
        yield _row(f"\\\\{server}\\{share}", problem, host=hosts.get(server.lower()))


def _without_domain(view: WindowsView, server: str) -> str:
    suffix = f".{view.definition.domain.lower()}"
    return server[: -len(suffix)] if server.lower().endswith(suffix) else server


def _witness_problem(view: WindowsView) -> str:
    for member in view.snapshot.members:
        if member.role is ProcessRole.WITNESS and member.is_needed and member.state is not ProcessState.RUNNING:
            return f"its server is {member.known_state}"
    return ""


def _group_problem(view: WindowsView, server: str) -> str:
    """Return why the VM or role with a server's name does not run, or "" if it runs or the lab has none."""
    name = next((name for name in view.groups if name.lower() == server.lower()), None)
    if name is None:
        return ""
    problem = _cluster_storage_problem(view) if view.node in view.snapshot.replies else ""
    if problem := problem or view.snapshot.why_unserved(name):
        return f"its server {name} is down: {problem}"
    return ""
