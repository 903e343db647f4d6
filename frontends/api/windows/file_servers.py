"""The File Server roles as a script sees them: a drive on the owner, shares, and the files on the role's LUN.

The files go through the role's WebDAV service, so they are fenced and fail over as they do for any other client. The
shares are only a record for scripts.
"""

import asyncio
import time
from collections.abc import Collection, Mapping
from email.utils import parsedate_to_datetime
from http import HTTPStatus
from string import ascii_uppercase
from typing import Annotated, Final, NamedTuple
from urllib.parse import quote, unquote

import aiohttp
from defusedxml import ElementTree
from pydantic import BaseModel, Field

from frontends.api.live.monitor import LiveLab
from model.cluster.definition import ClusterDefinition, Role
from model.cluster.resources import FILE_SERVER, IF_EMPTY_HEADER, MAX_REQUEST_BYTES, MODIFIED_HEADER, NETWORK_NAME
from model.cluster.vocabulary import GroupState, ResourceState
from model.errors import Exit, Failure, find, not_emulated
from model.lab.windows import Windows
from orchestrator.observe.snapshot import Snapshot

from .disk_setup import stored_letters
from .view import Object, WindowsView

MAX_WAIT_S: Final = 30
"""How long a request waits for a role that is moving or failing over, as an SMB client does."""
MAX_SHARES: Final = 200
_RETRY_S: Final = 0.1
_ATTEMPT_S: Final = 10
_LETTERS: Final = ascii_uppercase[4:]
_SHARES: Final = "smb_share"
_DAV: Final = "{DAV:}"


class SmbShare(BaseModel):
    """A share of a file server. `path` is a folder on its drive, and `scope` is one of its names."""

    name: Annotated[str, Field(pattern=r'^[^.\\/\[\]:|<>+=;,*?"][^\\/\[\]:|<>+=;,*?"]{0,79}$')]
    path: Annotated[str, Field(max_length=1024)]
    scope: str | None = None
    description: Annotated[str, Field(max_length=256)] = ""


class FileServerRole(NamedTuple):
    """A role with a File Server resource, and the drive letter of its disk."""

    role: Role
    letter: str

    @property
    def names(self) -> list[str]:
        """Its network names, or else the name of the role."""
        resources = (resource for resource in self.role.resources if resource.type == NETWORK_NAME)
        return [dict(resource.properties).get("name", resource.name) for resource in resources] or [self.role.name]


def _is_file_server(role: Role) -> bool:
    return any(resource.type == FILE_SERVER for resource in role.resources)


def find_all(cluster: ClusterDefinition, declared: Windows, changes: Windows) -> list[FileServerRole]:
    """Return the file servers. A disk without a letter gets one that follows from its LUN, so it rarely changes."""
    chosen = stored_letters(changes)
    taken = {*chosen.values(), *(drive["letter"] for drive in declared.get("drive", ()))}
    found = []
    for role in filter(_is_file_server, cluster.groups):
        first = (role.disk.lun - 1) % len(_LETTERS)
        free = (letter for letter in _LETTERS[first:] + _LETTERS[:first] if letter not in taken)
        if letter := chosen.get(role.disk.lun) or next(free, None):
            taken.add(letter)
            found.append(FileServerRole(role, letter))
    return found


def file_servers(view: WindowsView) -> list[FileServerRole]:
    """Return the file servers of the view's cluster."""
    return find_all(view.definition, view.declared, view.changes)


def letter_of(view: WindowsView, lun: int) -> str | None:
    """Return the drive letter of a file server's disk, or None for any other LUN."""
    return next((server.letter for server in file_servers(view) if server.role.disk.lun == lun), None)


def _owner(view: WindowsView, server: FileServerRole) -> str:
    group = view.snapshot.group(server.role.name)
    return view.snapshot.node_name(group.owner) if group is not None and group.owner else ""


def _shares(view: WindowsView, server: FileServerRole) -> list[SmbShare]:
    """Return the administrative share, and those that scripts have added. Each `path` lacks the drive."""
    stored = view.changes.get(_SHARES, {}).get(view.group_guid("group", server.role.name), [])
    return [
        SmbShare(name=f"{server.letter}$", path="", description="Cluster Default Share"),
        *map(SmbShare.model_validate, stored),
    ]


def roots(view: WindowsView) -> list[Object]:
    """Return the drives and shares of the file servers, each with its `Path`, `role`, `folder` and `problem`."""
    found = []
    for server in file_servers(view):
        role = server.role.name
        paths = {f"{server.letter}:": ("", _why_not_here(view, server, f"use {admin_share(server)}"))}
        for name in server.names:
            paths |= {f"\\\\{name}\\{share.name}": (share.path, "") for share in _shares(view, server)}
        for path, (folder, problem) in paths.items():
            row: Object = {"Path": path, "role": role, "folder": folder.replace("\\", "/"), "problem": problem}
            if path.endswith(":") and _is_service_stopped(view.snapshot, role):
                row["differs"] = {"Path": ("drive-needs-file-server", path)}
            found.append(row)
    return found


def admin_share(server: FileServerRole) -> str:
    """Return the UNC path of the share of the whole drive."""
    return f"\\\\{server.names[0]}\\{server.letter}$"


def _why_not_here(view: WindowsView, server: FileServerRole, remedy: str) -> str:
    owner = _owner(view, server)
    if owner == view.host.name:
        return ""
    return f"{server.letter}: is the disk of {server.role.name}, which is on {owner or 'no node'}; {remedy}"


def smb_shares(view: WindowsView) -> list[Object]:
    """Return the instances of MSFT_SmbShare for the file servers that the host owns."""
    found: list[Object] = []
    for server in (server for server in file_servers(view) if _owner(view, server) == view.host.name):
        for index, share in enumerate(_shares(view, server)):
            path = f"{server.letter}:{share.path or chr(92)}"
            row = {"Name": share.name, "ScopeName": server.names[0], "Path": path, "Description": share.description}
            found.append(row | {"Special": index == 0})
    return found


async def add_share(view: WindowsView, share: SmbShare) -> None:
    """Share a folder of a file server that the host owns. Raises Failure."""
    drive, _, folder = share.path.replace("/", "\\").rstrip("\\").partition(":")
    servers = file_servers(view)
    server = next((server for server in servers if server.letter == drive.upper()), None)
    if server is None:
        drives = " or ".join(f"{server.letter}:" for server in servers)
        remedy = f"share a folder on {drives}" if servers else "run Add-ClusterFileServerRole first"
        raise not_emulated(f"sharing {share.path}, which is not on the disk of a file server role,", remedy)
    if problem := _why_not_here(view, server, f"add -CimSession {_owner(view, server) or 'NODE'}"):
        raise Failure(Exit.NOT_FOUND, problem)
    if share.scope is not None and share.scope.lower() not in map(str.lower, server.names):
        text = f"{server.letter}: does not belong to a file server {share.scope!r}"
        raise Failure(Exit.USAGE, text, f"use -ScopeName {server.names[0]}")
    listing = await list_tree(view.lab, server.role.name, "")
    folders = ["", *(entry["path"].replace("/", "\\") for entry in listing if entry["version"] is None)]
    path = next((path for path in folders if path.lower() == folder.lower()), None)
    if path is None:
        remedy = f"create it with `New-Item '{admin_share(server)}{folder}' -ItemType Directory`"
        raise Failure(Exit.NOT_FOUND, f"there is no folder {share.path}", remedy)
    with view.lab.driver.host_data.changing() as changes:
        stored = changes.setdefault(_SHARES, {}).setdefault(view.group_guid("group", server.role.name), [])
        if share.name.lower() in (f"{server.letter.lower()}$", *(other["name"].lower() for other in stored)):
            raise Failure(Exit.REFUSED, f"the share {share.name} exists", "choose another name", code="exists")
        if len(stored) >= MAX_SHARES:
            raise Failure(Exit.REFUSED, f"{server.role.name} has {MAX_SHARES} shares", "run Remove-SmbShare on one")
        stored.append({"name": share.name, "path": path, "description": share.description})


def remove_share(view: WindowsView, scope: str, name: str) -> None:
    """Stop sharing a folder, which keeps its files. Raises Failure."""
    server = next((server for server in file_servers(view) if scope in server.names), None)
    with view.lab.driver.host_data.changing() as changes:
        stored = changes.get(_SHARES, {}).get(view.group_guid("group", server.role.name), []) if server else []
        if not any(share["name"] == name for share in stored):
            raise not_emulated(f"removing the share {name}, which New-SmbShare has not created,")
        stored[:] = [share for share in stored if share["name"] != name]


async def list_tree(lab: LiveLab, role: str, folder: str) -> list[Object]:
    """Return everything below a folder, such as "/a" or "", parents first. Raises Failure.

    Each entry has its `path` from that folder, `modified` as a Unix time, and a `version`, which is None for a folder.
    """
    reply = await _request(lab, role, "PROPFIND", f"{folder}/", headers={"Depth": "infinity"})
    found: list[Object] = []
    for response in ElementTree.fromstring(reply.body).iter(f"{_DAV}response"):
        path = unquote(response.findtext(f"{_DAV}href")).rstrip("/")[len(folder) :]
        modified = parsedate_to_datetime(response.findtext(f".//{_DAV}getlastmodified"))
        tag = response.findtext(f".//{_DAV}getetag")
        version = None if tag is None else tag.strip('"')
        if path:
            found.append({"path": path, "version": version, "modified": int(modified.timestamp())})
    return sorted(found, key=lambda entry: entry["path"])


async def read(lab: LiveLab, role: str, path: str) -> bytes:
    """Return the content of a file. Raises Failure."""
    return (await _request(lab, role, "GET", path)).body


async def write(
    lab: LiveLab, role: str, path: str, content: bytes, *, version: str | None, modified: int | None = None
) -> str:
    """Replace the given version of a file, or create a file if that is None. Return the new version.

    Raises Failure, with the code "in-use" if another client has changed the file.
    """
    reply = await _put(lab, role, path, content, version, modified)
    if reply.status != HTTPStatus.PRECONDITION_FAILED:
        return reply.version
    if reply.was_repeated:  # the first attempt may have stored it
        current = await _request(lab, role, "GET", path, harmless=(HTTPStatus.NOT_FOUND,))
        if current.status == HTTPStatus.OK and current.body == content:
            return current.version
    raise _sharing_violation(path)


async def append(lab: LiveLab, role: str, path: str, content: bytes) -> None:
    """Add to the end of a file, whatever other clients have written. Creates a missing file. Raises Failure."""
    deadline = time.monotonic() + MAX_WAIT_S
    while time.monotonic() < deadline:
        current = await _request(lab, role, "GET", path, harmless=(HTTPStatus.NOT_FOUND,))
        if current.status == HTTPStatus.NOT_FOUND:
            reply = await _put(lab, role, path, content, version=None)
        else:
            reply = await _put(lab, role, path, current.body + content, current.version)
        if reply.status != HTTPStatus.PRECONDITION_FAILED:
            return
        if reply.was_repeated:  # another round could add the content twice
            text = f"the file server {role} failed during an append to {path}, which may have taken effect"
            raise Failure(Exit.UNREACHABLE, text, "read the file before you append again")
    raise _sharing_violation(path)


async def _put(
    lab: LiveLab, role: str, path: str, content: bytes, version: str | None, modified: int | None = None
) -> _Reply:
    if len(content) > MAX_REQUEST_BYTES:
        raise not_emulated(f"a file of more than {MAX_REQUEST_BYTES >> 20} MiB on a file server role")
    headers = {"If-None-Match": "*"} if version is None else {"If-Match": f'"{version}"'}
    if modified is not None:
        headers[MODIFIED_HEADER] = str(modified)
    return await _request(lab, role, "PUT", path, content, headers=headers, harmless=(HTTPStatus.PRECONDITION_FAILED,))


def _sharing_violation(path: str) -> Failure:
    text = f"cannot access {path} because it is being used by another process, which has changed it"
    return Failure(Exit.REFUSED, text, "repeat the command", code="in-use")


async def make_folder(lab: LiveLab, role: str, path: str) -> None:
    """Create a folder unless it exists. Raises Failure."""
    await _request(lab, role, "MKCOL", path, harmless=(HTTPStatus.METHOD_NOT_ALLOWED,))


async def delete(lab: LiveLab, role: str, path: str, *, version: str | None) -> None:
    """Delete the given version of a file, or an empty folder if that is None, unless it is gone. Raises Failure."""
    headers = {IF_EMPTY_HEADER: "1"} if version is None else {"If-Match": f'"{version}"'}
    harmless = (HTTPStatus.NOT_FOUND, HTTPStatus.PRECONDITION_FAILED)
    reply = await _request(lab, role, "DELETE", path, headers=headers, harmless=harmless)
    if reply.status == HTTPStatus.PRECONDITION_FAILED:
        raise _sharing_violation(path)


class _Reply(NamedTuple):
    status: int
    version: str
    body: bytes
    was_repeated: bool = False


async def _request(
    lab: LiveLab,
    role: str,
    method: str,
    path: str,
    body: bytes = b"",
    *,
    headers: Mapping[str, str] | None = None,
    harmless: Collection[int] = (),
) -> _Reply:
    """Send a request that may be repeated, until the role answers. Raises Failure."""
    if not path.startswith("/") or {".", ".."} & set(path.split("/")):
        raise Failure(Exit.USAGE, f"{path!r} is not a full path", "give one such as /folder/file")
    deadline = time.monotonic() + MAX_WAIT_S
    was_repeated = False
    while True:
        snapshot = await lab.observer.poll()
        role = find("file server", role, [group.name for group in snapshot.definition.groups if _is_file_server(group)])
        _require_wanted_online(snapshot, role)
        reply = await _attempt(lab, role, method, path, body, headers or {})
        if reply is not None and reply.status != HTTPStatus.SERVICE_UNAVAILABLE:
            break
        if time.monotonic() > deadline:
            why = snapshot.why_unserved(role) or "it does not answer"
            raise Failure(Exit.UNREACHABLE, f"the file server {role} is down: {why}", "see `hvc get node`")
        was_repeated = True
        await asyncio.sleep(_RETRY_S)
    if reply.status in harmless or reply.status < HTTPStatus.MULTIPLE_CHOICES:
        return reply._replace(was_repeated=was_repeated)
    if reply.status == HTTPStatus.INSUFFICIENT_STORAGE:
        raise Failure(Exit.REFUSED, f"the disk of {role} is full", code="no-space")
    status = Exit.NOT_FOUND if reply.status == HTTPStatus.NOT_FOUND else Exit.REFUSED
    raise Failure(status, f"the file server {role} answers {HTTPStatus(reply.status).phrase!r} for {path}")


def _is_service_stopped(snapshot: Snapshot, role: str) -> bool:
    """Return whether the File Server resource is offline while the role keeps its disk."""
    group = snapshot.group(role)
    if group is None or group.state is not GroupState.PARTIAL_ONLINE or group.moving_to:
        return False
    servers = (resource for resource in group.resources if resource.type == FILE_SERVER)
    return any(server.state is ResourceState.OFFLINE for server in servers)


def _require_wanted_online(snapshot: Snapshot, role: str) -> None:
    """Raise Failure if waiting would not help, because the role or its File Server was stopped or has failed."""
    group = snapshot.group(role)
    if group is None:
        return
    if not group.desired_online or group.state is GroupState.FAILED or _is_service_stopped(snapshot, role):
        raise Failure(Exit.UNREACHABLE, f"the file server {role} is not online", f"run `Start-ClusterGroup '{role}'`")


async def _attempt(
    lab: LiveLab, role: str, method: str, path: str, body: bytes, headers: Mapping[str, str]
) -> _Reply | None:
    address = (await lab.driver.addresses()).services.get(role)
    if address is None:
        return None
    url = f"http://{address}{quote(path)}"
    timeout = aiohttp.ClientTimeout(total=_ATTEMPT_S)
    try:
        async with aiohttp.request(method, url, data=body, headers=headers, timeout=timeout) as response:
            return _Reply(response.status, response.headers.get("ETag", "").strip('"'), await response.read())
    except aiohttp.ClientError, OSError, TimeoutError:
        return None
