"""The sectors of a VM's disks, for the program in that VM. These routes are part of the VM's HTTP service.

    GET /disks                       the number of sectors of each disk, in the guest's order
    GET /disks/N?lba=L&blocks=B      the sectors, at most 1 MiB
    PUT /disks/N?lba=L               writes the body, which is whole sectors; they are durable once the reply arrives

Disk 0 is what the VM's journal leaves of its first disk. Only a guest node's journal leaves anything.

If the VM stops or migrates, a request loses its connection. It is not forwarded to the next host, where it could
overwrite what the program has written since. The program sends it again.
"""

import asyncio
from typing import Final

from aiohttp import web

from model.cluster.vocabulary import BLOCK_BYTES
from node.core.vm.health import InjectedFaults
from node.core.vm.vm_core import VmCore

from .disk_requests import DiskRequests
from .http import BODY_TIMEOUT_S, DISKS_PATH, STATUS_OF_REFUSAL, error_response
from .nbd import MAX_REQUEST_BYTES

NODE_JOURNAL_BLOCKS: Final = (8 << 20) // BLOCK_BYTES
"""The journal's part of a guest node's disk: room for about 16,000 boots and migrations."""


class ProgramDisks:
    """The handler of these routes. Requests wait unless `unpaused` is set."""

    def __init__(self, core: VmCore, requests: DiskRequests, injected: InjectedFaults, unpaused: asyncio.Event) -> None:
        self._core = core
        self._requests = requests
        self._injected = injected
        self._unpaused = unpaused

    async def handle(self, request: web.BaseRequest) -> web.StreamResponse:
        """Reply to a request whose path begins with DISKS_PATH."""
        areas = self._areas()
        if request.method not in ("GET", "PUT"):
            return error_response(405, "method", "a disk requires GET or PUT", {"Allow": "GET, PUT"})
        writes = request.method == "PUT"
        if request.path == DISKS_PATH and not writes:
            return web.json_response([len(sectors) for _, sectors in areas.values()])
        if request.path not in areas:
            return error_response(404, "path", f"there is no such disk; GET {DISKS_PATH} lists them")
        disk, sectors = areas[request.path]
        try:
            lba = int(request.query["lba"])
            size = (request.content_length or 0) if writes else int(request.query["blocks"]) * BLOCK_BYTES
        except KeyError, ValueError:
            return error_response(400, "query", "give lba, and blocks for a read, as integers")
        blocks, rest = divmod(size, BLOCK_BYTES)
        if rest or not 0 < size <= MAX_REQUEST_BYTES or not 0 <= lba <= len(sectors) - blocks:
            return error_response(400, "size", f"transfer up to 1 MiB of the disk's {len(sectors)} whole sectors")
        try:
            data = await asyncio.wait_for(request.content.readexactly(size), BODY_TIMEOUT_S) if writes else b""
        except TimeoutError, asyncio.IncompleteReadError, ConnectionError:
            return _disconnect(request)  # the program may have been frozen while it was sending
        while not self._unpaused.is_set():
            await self._unpaused.wait()
        if refusal := self._injected.refusal(only_reads=not writes):
            return error_response(STATUS_OF_REFUSAL[refusal[0]], *refusal)
        if writes:
            reply = await self._requests.write(disk, sectors[lba], data)
        else:
            reply = await self._requests.read(disk, sectors[lba], blocks)
        return _disconnect(request) if reply is None else web.Response(body=reply)

    def _areas(self) -> dict[str, tuple[int, range]]:
        """Return each path's disk id, and the sectors that the program may use."""
        areas = {}
        for number, (disk, sectors) in enumerate(self._core.drives):
            first = 0 if number else self._core.journal_blocks
            areas[f"{DISKS_PATH}/{number}"] = disk, range(first, sectors)
        return areas


def _disconnect(request: web.BaseRequest) -> web.Response:
    if request.transport is not None:
        request.transport.abort()
    return web.Response(status=503)
