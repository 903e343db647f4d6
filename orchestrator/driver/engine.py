"""A client of the Docker Engine HTTP API, limited to the containers and networks of a compose project.

Operations that the API lacks go through `compose.docker`.
"""

import asyncio
import contextlib
import json
import os
import re
import signal
import socket
import time
from collections.abc import AsyncIterator, Mapping, Sequence
from dataclasses import dataclass
from http import HTTPStatus
from typing import TYPE_CHECKING, Final, Literal, NamedTuple, Protocol

from model.cluster.networks import BUS_LETTERS
from model.errors import Exit, Failure
from model.history.recorded import FACT_FILES

from .state import ProcessState

if TYPE_CHECKING:
    import aiodocker
    from aiodocker.networks import DockerNetwork
    from aiodocker.types import JSONValue

PROJECT: Final = "com.docker.compose.project"
SERVICE: Final = "com.docker.compose.service"
"""The labels that identify a container's compose project and service."""
TIMEOUT_S: Final = 60.0
"""The request timeout. A busy engine can take several seconds per container."""
LAB_NETWORKS: Final = ("clients", "storage", *(f"heartbeat-{bus.lower()}" for bus in BUS_LETTERS))
"""The networks that a lab's processes can be on, in the order in which commands prefer their addresses."""
SOCKET: Final = "/var/run/docker.sock"
"""The Docker socket in the container `engine-proxy`."""
PROXY_SOCKET: Final = "/run/engine-proxy/socket"
"""Where `engine-proxy` listens, in a volume that it shares with the console."""
_NO_CONNECTION: Final = 900
"""The status that aiodocker reports when it cannot connect to the engine."""
_LOG_FOLDER: Final = re.compile(r"/data|/data/host-\d+|/guests/[\w-]+/data")
_STATES: Final = {"running": ProcessState.RUNNING, "paused": ProcessState.FROZEN}
_STATES_AFTER: Final = {
    "kill": "dead",
    "die": "dead",
    "pause": "frozen",
    "start": "running",
    "unpause": "running",
    "connect": "connected",
    "disconnect": "disconnected",
}
"""The state after each of the engine's events. `die` follows `kill` only once the engine has cleaned up."""


@dataclass(frozen=True, slots=True)
class Container:
    """A container of a project. `networks` maps short network names to IP addresses (empty while it is stopped)."""

    id: str
    service: str
    image: str
    state: ProcessState
    networks: Mapping[str, str]
    ports: Sequence[tuple[int, str, int]] = ()
    """Each published port: its number in the container, and its IP address and number on the engine's machine."""
    is_new: bool = False
    """It has never started. Compose connects a new container to its networks one at a time, so some may be missing."""

    def address(self, caller: Container | None = None) -> str | None:
        """Return the container's IP address on a network that it is still connected to, and `caller` too."""
        shared = (name for name in LAB_NETWORKS if caller is None or name in caller.networks)
        return next((self.networks[name] for name in shared if self.networks.get(name)), None)


class ContainerChange(NamedTuple):
    """A container entered a `ProcessState`, or is now "connected" or "disconnected" on a network (full name)."""

    at_us: int
    state: str
    network: str = ""


ContainerAction = Literal["kill", "start", "stop", "pause", "unpause"]


class ContainerEngine(Protocol):
    """The operations that the compose driver needs from an engine. See `Engine` for their documentation."""

    async def containers(self, project: str) -> dict[str, Container]: ...
    async def control(self, container_id: str, action: ContainerAction) -> None: ...
    async def connect(self, network: str, container_id: str, names: Sequence[str]) -> None: ...
    async def wipe(self, project: str, container: Container) -> bool: ...
    async def changes(self, container_id: str, since_us: int) -> list[ContainerChange]: ...
    async def fact_log(self, container_id: str, folder: str) -> str: ...


def accepts_connections(path: str) -> bool:
    """Return True if a process listens at the Unix socket `path`."""
    with socket.socket(socket.AF_UNIX) as client:
        try:
            client.connect(path)
        except OSError:
            return False
    return True


class Engine:
    """The Docker engine that the `docker` command would use. All methods raise Failure.

    Only the API version is cached, because negotiating it takes longer than most requests.
    """

    def __init__(self) -> None:
        self._version = "auto"

    async def containers(self, project: str) -> dict[str, Container]:
        """Return the containers of a project, keyed by service."""
        labels = json.dumps({"label": [f"{PROJECT}={project}", "com.docker.compose.oneoff=False"]})
        async with self._client() as client:
            listed = await client.containers.list(all=True, filters=labels)
        found = [
            Container(
                container.id,
                container["Labels"][SERVICE],
                container["Image"],
                _STATES.get(container["State"], ProcessState.DEAD),
                {
                    name.removeprefix(f"{project}_"): endpoint["IPAddress"]
                    for name, endpoint in container["NetworkSettings"]["Networks"].items()
                },
                [
                    (port["PrivatePort"], port.get("IP", ""), port["PublicPort"])
                    for port in container["Ports"] or ()
                    if "PublicPort" in port
                ],
                is_new=container["State"] == "created",
            )
            for container in listed
        ]
        return {container.service: container for container in found}

    async def control(self, container_id: str, action: ContainerAction) -> None:
        """Kill, start, stop, pause or unpause the container with this id."""
        async with self._client() as client:
            await getattr(client.containers.container(container_id), action)()

    async def connect(self, network: str, container_id: str, names: Sequence[str]) -> None:
        """Connect a container to a network (full name) under the aliases `names`."""
        async with self._network(network) as found:
            await found.connect({"Container": container_id, "EndpointConfig": {"Aliases": list(names)}})

    async def changes(self, container_id: str, since_us: int) -> list[ContainerChange]:
        """Return a container's recent changes, oldest first. The engine keeps only its latest 256 events."""
        found = []
        async with self._client() as client:
            events = client.events.subscribe(create_task=False)  # type: ignore[no-untyped-call]
            wanted = json.dumps({"event": list(_STATES_AFTER)})
            await client.events.run(since=f"{since_us / 1e6:.6f}", until=f"{time.time():.6f}", filters=wanted)
            while (event := await events.get()) is not None:
                about = event["Actor"]["Attributes"]
                is_own = container_id in (event["Actor"]["ID"], about.get("container"))
                may_survive = event["Action"] == "kill" and about.get("signal") != str(signal.SIGKILL.value)
                if is_own and not may_survive and event["Action"] in _STATES_AFTER:
                    network = about.get("name", "") if event["Type"] == "network" else ""
                    found.append(ContainerChange(event["timeNano"] // 1000, _STATES_AFTER[event["Action"]], network))
        return found

    async def fact_log(self, container_id: str, folder: str) -> str:
        """Return the lines of the fact log in a node's data folder, even if the container is stopped."""
        import aiodocker

        if not _LOG_FOLDER.fullmatch(folder):
            raise Failure(Exit.REFUSED, f"{folder!r} is not the data folder of a node")
        texts: list[bytes] = []
        async with self._client() as client:
            for name in reversed(FACT_FILES):
                try:
                    archive = await client.containers.container(container_id).get_archive(f"{folder}/{name}")
                except aiodocker.DockerError as error:
                    if error.status != HTTPStatus.NOT_FOUND:
                        raise
                    continue
                with archive:
                    entry = archive.next()
                    if entry is not None and entry.isfile() and (file := archive.extractfile(entry)):
                        texts.insert(0, file.read())
        return b"\n".join(texts).decode(errors="replace")

    async def wipe(self, project: str, container: Container) -> bool:
        """Empty the data volume of a container, using a temporary container that has no network access."""
        command = ("find", "/wipe", "-mindepth", "1", "-delete", "-print")
        config: dict[str, JSONValue] = {
            "Image": container.image,
            "Cmd": list(command),
            "User": "0",
            "HostConfig": {
                "Binds": [f"{project}_{container.service}-data:/wipe"],
                "NetworkMode": "none",
                "LogConfig": {"Type": "json-file"},  # the default driver may be unreadable
            },
        }
        async with self._client() as client:
            helper = await client.containers.create(config)
            try:
                await helper.start()
                status = (await helper.wait())["StatusCode"]
                output = "".join(await helper.log(stdout=True, stderr=True))
            finally:
                await asyncio.shield(helper.delete(force=True, v=True))
        if status:
            raise Failure(Exit.FAILED, f"`{' '.join(command)}` exited with status {status}: {output.strip()}")
        return bool(output)

    @contextlib.asynccontextmanager
    async def _client(self) -> AsyncIterator[aiodocker.Docker]:
        import aiodocker

        try:
            # aiodocker 0.27 prefers the context in ~/.docker to DOCKER_HOST, but `docker` prefers DOCKER_HOST.
            client = aiodocker.Docker(os.environ.get("DOCKER_HOST") or None, api_version=self._version)
        except (AssertionError, ValueError, aiodocker.DockerError) as error:  # aiodocker asserts that a socket exists
            raise _unreachable(str(error) or "no Docker socket was found") from None
        try:
            async with client, asyncio.timeout(TIMEOUT_S):
                yield client
                self._version = client.api_version
        except aiodocker.DockerError as error:
            if error.status == _NO_CONNECTION:
                raise _unreachable(error.message) from None
            raise Failure(Exit.REFUSED, f"the Docker engine refused the request: {error.message}") from None
        except TimeoutError:
            raise Failure(Exit.TIMEOUT, f"the Docker engine did not reply within {TIMEOUT_S:g} s") from None

    @contextlib.asynccontextmanager
    async def _network(self, name: str) -> AsyncIterator[DockerNetwork]:
        """Yield a network without inspecting it, because Docker can leak an endpoint that changes during inspection."""
        from aiodocker.networks import DockerNetwork

        async with self._client() as client:
            yield DockerNetwork(client, name)  # type: ignore[no-untyped-call]


def _unreachable(why: str) -> Failure:
    return Failure(Exit.REFUSED, f"cannot connect to the Docker engine: {why}", "check it with `docker info`")
