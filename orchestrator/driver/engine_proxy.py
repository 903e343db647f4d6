"""A Docker engine proxy that lets the console control only the containers of its own compose project.

The Docker socket grants root access to the machine, so only the `engine-proxy` service mounts it. That service has no
network, and listens on a Unix socket in a volume that it shares with the console. It does not forward Docker's API: it
offers the operations of `ContainerEngine`, and checks that each container belongs to its project.

    POST /OPERATION   a JSON object of arguments; the reply is {"result": ...} or {"status", "text", "remedy"}
    GET /             an empty reply, without asking the engine: the proxy is not paused
"""

import asyncio
import dataclasses
import socket
from collections.abc import Callable, Collection, Sequence
from pathlib import Path
from typing import Any, Final, get_args

import aiohttp
from aiohttp import web

from model.errors import Exit, Failure

from .engine import Container, ContainerAction, ContainerChange, ContainerEngine
from .state import ProcessState

PING_TIMEOUT_S: Final = 3.0
PING_EVERY_S: Final = 1.0
"""How often the proxy is pinged while a request waits. The engine itself may take a minute."""
_REMEDY: Final = "run `docker compose start engine-proxy`, or `docker compose unpause engine-proxy`"


def responds(path: str) -> bool:
    """Return True if the proxy at a Unix socket replies within PING_TIMEOUT_S. A paused one still takes connections."""
    with socket.socket(socket.AF_UNIX) as client:
        client.settimeout(PING_TIMEOUT_S)
        try:
            client.connect(path)
            client.sendall(b"GET / HTTP/1.0\r\n\r\n")
            return bool(client.recv(4096))
        except OSError:
            return False


class EngineProxy:
    """The proxy server. `networks` holds the short names of the networks that containers may join and leave."""

    def __init__(self, engine: ContainerEngine, project: str, networks: Collection[str]) -> None:
        self._engine = engine
        self._project = project
        self._networks = [f"{project}_{network}" for network in networks]

    async def serve(self, path: Path, ready: Callable[[], None]) -> None:
        """Listen at the Unix socket `path` until cancelled. Raises OSError."""
        application = web.Application()
        application.router.add_post("/{operation}", self._handle)
        application.router.add_get("/", self._ping)
        runner = web.AppRunner(application, access_log=None)
        await runner.setup()
        try:
            await web.UnixSite(runner, path).start()
            await asyncio.to_thread(path.chmod, 0o666)  # the console runs as another user; the volume limits access
            ready()
            await asyncio.Event().wait()
        finally:
            await runner.cleanup()

    async def _ping(self, _: web.Request) -> web.Response:
        return web.Response()

    async def _handle(self, request: web.Request) -> web.Response:
        try:
            return web.json_response({"result": await self._execute(request)})
        except Failure as error:
            return web.json_response({"status": error.status, "text": error.text, "remedy": error.remedy}, status=409)

    async def _execute(self, request: web.Request) -> object:
        try:
            arguments = await request.json()
        except ValueError:
            arguments = None
        containers = await self._engine.containers(self._project)

        def own(container_id: str) -> Container:
            for container in containers.values():
                if container.id == container_id:
                    return container
            raise Failure(Exit.REFUSED, f"container {container_id!r} is not part of project {self._project}")

        match request.match_info["operation"], arguments:
            case "containers", {"project": self._project}:
                return [
                    {**dataclasses.asdict(container), "state": container.state.value}
                    for container in containers.values()
                ]
            case "control", {"id": str(container_id), "action": action} if action in get_args(ContainerAction):
                await self._engine.control(own(container_id).id, action)
            case "connect", {"id": str(container_id), "network": network, "names": list(names)} if (
                network in self._networks
            ):
                await self._engine.connect(network, own(container_id).id, [str(name) for name in names])
            case "changes", {"id": str(container_id), "since_us": int(since_us)}:
                return await self._engine.changes(own(container_id).id, since_us)
            case "fact_log", {"id": str(container_id), "folder": str(folder)}:
                return await self._engine.fact_log(own(container_id).id, folder)
            case "wipe", {"id": str(container_id)}:
                return await self._engine.wipe(self._project, own(container_id))
            case _:
                raise Failure(Exit.REFUSED, f"the engine proxy of project {self._project} does not allow this request")
        return None


class ProxiedEngine:
    """The client: a `ContainerEngine` behind the proxy's socket. All methods raise Failure."""

    def __init__(self, path: str) -> None:
        self._socket = path

    async def containers(self, project: str) -> dict[str, Container]:
        """Return the containers of the project, keyed by service."""
        rows = await self._call("containers", project=project)
        return {row["service"]: Container(**{**row, "state": ProcessState(row["state"])}) for row in rows}

    async def control(self, container_id: str, action: ContainerAction) -> None:
        """Kill, start, stop, pause or unpause a container."""
        await self._call("control", id=container_id, action=action)

    async def connect(self, network: str, container_id: str, names: Sequence[str]) -> None:
        """Connect a container to a network under the aliases `names`."""
        await self._call("connect", id=container_id, network=network, names=list(names))

    async def wipe(self, project: str, container: Container) -> bool:
        """Empty the data volume of a container."""
        return bool(await self._call("wipe", id=container.id))

    async def changes(self, container_id: str, since_us: int) -> list[ContainerChange]:
        """Return a container's recent changes, oldest first."""
        return [ContainerChange(*row) for row in await self._call("changes", id=container_id, since_us=since_us)]

    async def fact_log(self, container_id: str, folder: str) -> str:
        """Return the lines of the fact log in a node's data folder."""
        return str(await self._call("fact_log", id=container_id, folder=folder))

    async def _call(self, operation: str, **arguments: object) -> Any:
        request = asyncio.create_task(self._request(operation, arguments), name="ask the engine proxy")
        try:
            while True:
                await asyncio.wait([request], timeout=PING_EVERY_S)
                is_silent = not request.done() and not await asyncio.to_thread(responds, self._socket)
                if request.done():
                    return request.result()
                if is_silent:
                    text = f"the engine proxy did not reply within {PING_TIMEOUT_S:g} s"
                    raise Failure(Exit.UNREACHABLE, text, _REMEDY)
        finally:
            request.cancel()

    async def _request(self, operation: str, arguments: dict[str, object]) -> Any:
        try:
            async with (
                aiohttp.ClientSession(connector=aiohttp.UnixConnector(self._socket)) as session,
                session.post(f"http://engine-proxy/{operation}", json=arguments) as response,
            ):
                reply = await response.json()
        except (aiohttp.ClientError, TimeoutError) as error:
            raise Failure(Exit.UNREACHABLE, f"the engine proxy did not reply: {error}", _REMEDY) from None
        if "result" not in reply:
            raise Failure(Exit(reply["status"]), reply["text"], reply["remedy"])
        return reply["result"]
