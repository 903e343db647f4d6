"""The routes under /api/v1/windows. docs/reference/windows-api.md describes the objects."""

import json
from collections.abc import Sequence
from typing import Annotated, Any, Final, Literal

from fastapi import APIRouter, Body, Query, Request
from fastapi.responses import JSONResponse, Response, StreamingResponse
from pydantic import BaseModel

from frontends.api.live.monitor import LabMonitor
from model.cluster.resources import MAX_REQUEST_BYTES
from model.errors import Exit, Failure, find

from . import cim, cluster, file_servers, files, hyperv
from .assignments import assign
from .differences.objects import marked
from .host import classes, counters, disk_steps, entries, registry, software
from .view import AsNode, Object, WindowsView, cluster_view, host_view

HOST_COLLECTIONS: Final = hyperv.COLLECTIONS | files.COLLECTIONS | classes.COLLECTIONS
COLLECTIONS: Final = cluster.COLLECTIONS | HOST_COLLECTIONS


class CimCall(BaseModel):
    """A call of a CIM method. `path` is the instance's __RELPATH, and `arguments` are named or in order."""

    namespace: str
    path: str
    method: str
    arguments: dict[str, Any] | list[Any] = {}


def add_routes(api: APIRouter, monitor: LabMonitor) -> None:
    """Add the routes. They return JSONResponse, because validating thousands of objects would dominate the time."""

    async def view_for(collections: Sequence[str], as_node: str | None) -> WindowsView:
        for name in collections:
            if name not in COLLECTIONS:
                raise Failure(Exit.NOT_FOUND, f"there is no collection {name!r}", f"use {', '.join(COLLECTIONS)}")
        if not HOST_COLLECTIONS.keys() & collections:
            return await cluster_view(monitor.require_lab(), as_node)
        view = await host_view(monitor.require_lab(), as_node)
        if cluster.COLLECTIONS.keys() & collections:
            view.require_quorum()
        if "vms" in collections:
            view.guest_errors.update(await hyperv.check_guests(view))
        return view

    _add_host_routes(api, monitor)
    _add_disk_routes(api, monitor)
    _add_file_server_routes(api, monitor)

    @api.get("/windows", tags=["windows"], response_model=dict[str, list[Object]])
    async def windows_collections(
        include: Annotated[str, Query(description="Collections, separated by commas.")], as_node: AsNode = None
    ) -> JSONResponse:
        """Return several collections of Windows objects, all from the same moment."""
        names = list(dict.fromkeys(include.split(",")))
        view = await view_for(names, as_node)
        return JSONResponse({name: _objects(view, name) for name in names})

    @api.get("/windows/{collection}", tags=["windows"], response_model=list[Object])
    async def windows_collection(collection: str, as_node: AsNode = None) -> JSONResponse:
        """List objects with the property names and enum numbers of Windows Server."""
        view = await view_for([collection], as_node)
        return JSONResponse(_objects(view, collection))

    @api.get("/windows/{collection}/{name}", tags=["windows"], response_model=Object)
    async def windows_object(collection: str, name: str, as_node: AsNode = None) -> JSONResponse:
        """Return the object with this name or id."""
        return JSONResponse(_one(await view_for([collection], as_node), collection, name))

    @api.patch("/windows/{collection}/{name}", tags=["windows"], response_model=Object)
    async def windows_assign(
        collection: str, name: str, values: Annotated[dict[str, Any], Body()], as_node: AsNode = None
    ) -> JSONResponse:
        """Assign common properties, private properties or `owner_nodes`, and return the changed object."""
        view = await view_for([collection], as_node)
        target = _one(view, collection, name)
        await assign(view, collection, target, values)
        view = await view_for([collection], as_node)
        return JSONResponse(_one(view, collection, target.get("Id", name)))


def _add_disk_routes(api: APIRouter, monitor: LabMonitor) -> None:
    @api.get("/windows/files/{id}/data", tags=["windows"], response_class=Response)
    async def windows_read_disks(
        id: str,
        checkpoint: Annotated[str | None, Query(description="The id of one of the VM's checkpoints.")] = None,
        as_node: AsNode = None,
    ) -> Response:
        """Return the data of a virtual disk, or of several disks of one VM, whose ids are separated by commas.

        Each extent is a 64-bit offset, a 32-bit length (both little-endian) and the data. A length of 0 ends a disk.
        """
        view = await host_view(monitor.require_lab(), as_node)
        name = None if checkpoint is None else _one(view, "vm-snapshots", checkpoint)["Name"]
        extents = await files.read_disks(view, id.split(","), name)
        return StreamingResponse(extents, media_type="application/octet-stream")

    @api.get("/windows/files/local/by-path", tags=["windows"], response_class=Response)
    async def windows_read_local_disk(path: Annotated[str, Query(description="The disk's UNC path.")]) -> Response:
        """Return the data of a disk on a host's drive or a share from its LUN, which needs no quorum.

        The disk's size in 64 bits precedes its extents. The request fails if the disk changes while it is read.
        """
        extents = await files.read_local_disk(monitor.require_lab().observer, path)
        return StreamingResponse(extents, media_type="application/octet-stream")

    @api.post("/windows/files/{id}/data", tags=["windows"])
    async def windows_write_disk(id: str, request: Request, as_node: AsNode = None) -> Object:
        """Replace the data of a virtual disk that is not in use with the extents in the body, each of up to 1 MiB."""
        await files.write_disk(await host_view(monitor.require_lab(), as_node), id, request.stream())
        return {}

    @api.post("/windows/import-vm", tags=["windows"])
    async def windows_import_vm(
        configuration: Annotated[dict[str, Any], Body()],
        as_node: AsNode = None,
        source: str = "the file",
        trust: bool = False,
    ) -> Object:
        """Create a VM from the contents of a configuration file, whose disks must exist, and return its `Name`.

        An empty `id` gives the VM a new one. A name that is taken gets a number. A VM with an image needs `trust`,
        which is remembered for these contents and for `source`, the path of their file.
        """
        view = await host_view(monitor.require_lab(), as_node)
        return {"Name": await files.import_vm(view, json.dumps(configuration).encode(), source, trust=trust)}


_FileVersion = Annotated[str | None, Query(pattern=r"^[\w.-]+$")]


async def _file_content(request: Request) -> bytes:
    content = bytearray()
    async for part in request.stream():  # to its end, or the client would miss the refusal of a large file
        if len(content) <= MAX_REQUEST_BYTES:
            content += part
    return bytes(content)


def _add_file_server_routes(api: APIRouter, monitor: LabMonitor) -> None:
    @api.get("/windows/files/roles/{role}/tree", tags=["windows"])
    async def windows_list_role_files(role: str, path: str = "") -> list[Object]:
        """List the files and folders of a File Server role below `path`, such as /Shares/Data."""
        return await file_servers.list_tree(monitor.require_lab(), role, path)

    @api.get("/windows/files/roles/{role}/data", tags=["windows"], response_class=Response)
    async def windows_read_role_file(role: str, path: str) -> Response:
        """Return a file of a File Server role."""
        content = await file_servers.read(monitor.require_lab(), role, path)
        return Response(content, media_type="application/octet-stream")

    @api.post("/windows/files/roles/{role}/data", tags=["windows"])
    async def windows_write_role_file(
        role: str, path: str, request: Request, version: _FileVersion = None, modified: int | None = None
    ) -> Object:
        """Store the body as a file on the LUN of a File Server role, and return its new `version`.

        The file must have the given `version`, or be new if there is none. `modified` is a Unix time.
        """
        content = await _file_content(request)
        lab = monitor.require_lab()
        return {"version": await file_servers.write(lab, role, path, content, version=version, modified=modified)}

    @api.post("/windows/files/roles/{role}/append", tags=["windows"])
    async def windows_append_to_role_file(role: str, path: str, request: Request) -> Object:
        """Add the body to the end of a file of a File Server role."""
        await file_servers.append(monitor.require_lab(), role, path, await _file_content(request))
        return {}

    @api.post("/windows/files/roles/{role}/folder", tags=["windows"])
    async def windows_add_role_folder(role: str, path: str) -> Object:
        """Create a folder on a File Server role."""
        await file_servers.make_folder(monitor.require_lab(), role, path)
        return {}

    @api.post("/windows/files/roles/{role}/delete", tags=["windows"])
    async def windows_delete_role_file(role: str, path: str, version: _FileVersion = None) -> Object:
        """Delete the given `version` of a file of a File Server role, or else an empty folder."""
        await file_servers.delete(monitor.require_lab(), role, path, version=version)
        return {}

    @api.post("/windows/shares", tags=["windows"])
    async def windows_add_share(share: file_servers.SmbShare, as_node: AsNode = None) -> Object:
        """Share a folder of a File Server role that the host owns."""
        await file_servers.add_share(await host_view(monitor.require_lab(), as_node), share)
        return {}

    @api.post("/windows/shares/remove", tags=["windows"])
    async def windows_remove_share(
        scope: Annotated[str, Body()], name: Annotated[str, Body()], as_node: AsNode = None
    ) -> Object:
        """Stop sharing a folder of a File Server role. Its files stay."""
        file_servers.remove_share(await host_view(monitor.require_lab(), as_node), scope, name)
        return {}


def _add_host_routes(api: APIRouter, monitor: LabMonitor) -> None:
    @api.get("/windows/cim", tags=["windows"], response_model=list[Object])
    async def windows_query(query: str, namespace: str = "root/cimv2", as_node: AsNode = None) -> JSONResponse:
        """Return the CIM instances that a WQL query selects."""
        view = await host_view(monitor.require_lab(), as_node)
        return JSONResponse((await cim.Namespace.of(view, namespace)).query(query))

    @api.post("/windows/cim", tags=["windows"])
    async def windows_invoke(call: CimCall, as_node: AsNode = None) -> Object:
        """Call a method of a CIM instance, and return its output parameters."""
        namespace = await cim.Namespace.of(await host_view(monitor.require_lab(), as_node), call.namespace)
        return await namespace.invoke(call.path, call.method, call.arguments)

    @api.get("/windows/cim/{name}", tags=["windows"], response_model=list[Object])
    async def windows_instances(name: str, as_node: AsNode = None) -> JSONResponse:
        """Return the instances of a CIM class in any namespace, as its cmdlet shows them."""
        return JSONResponse(await cim.table(monitor.require_lab(), name, as_node))

    @api.get("/windows/counters", tags=["windows"], response_model=list[Object])
    async def windows_counters(path: str, as_node: AsNode = None) -> JSONResponse:
        """Return one sample of each performance counter that matches a path."""
        return JSONResponse(counters.samples(await host_view(monitor.require_lab(), as_node), path))

    @api.post("/windows/disks/{number}", tags=["windows"])
    async def windows_prepare_disk(number: int, steps: disk_steps.DiskSteps, as_node: AsNode = None) -> Object:
        """Bring an unused LUN online on a host, or initialize or partition it. Clearing or formatting erases it."""
        await disk_steps.prepare(await host_view(monitor.require_lab(), as_node), number, steps)
        return {}

    @api.post("/windows/entries/{kind}", tags=["windows"])
    async def windows_add(
        kind: Literal["log", "event", "registry", "feature"],
        entry: Annotated[dict[str, Any], Body()],
        as_node: AsNode = None,
    ) -> Object:
        """Add an entry to a host. The body has the keys of a `[[windows.KIND]]` table of the lab file."""
        view = await host_view(monitor.require_lab(), as_node)
        if kind == "registry":
            registry.change(view, entry)
        else:
            entries.add(view, kind, entry)
        return {}


def _objects(view: WindowsView, collection: str) -> list[Object]:
    return marked(view, collection, COLLECTIONS[collection](view))


def _one(view: WindowsView, collection: str, name: str) -> Object:
    objects = _objects(view, collection)
    if by_id := [row for row in objects if row.get("Id") == name.lower()]:
        return by_id[0]
    by_name = {row["Name"]: row for row in objects if "Name" in row}
    if collection == "services" and name.lower() not in map(str.lower, by_name):
        raise software.missing_service(view, name)
    return by_name[find(collection.removesuffix("s").replace("-", " "), name, by_name)]
