"""Asks the Docker engine over its HTTP API, from this machine or from a container that has the engine's socket.

Knows containers and networks of a compose project, and nothing of clusters. `compose.docker` runs the commands that the
API does not have.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import socket
from collections.abc import AsyncIterator, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, Literal, Protocol

from orchestrator.errors import Exit, Failure

from .state import ProcessState

if TYPE_CHECKING:
    import aiodocker
    from aiodocker.networks import DockerNetwork
    from aiodocker.types import JSONValue

PROJECT: Final = "com.docker.compose.project"
SERVICE: Final = "com.docker.compose.service"
"""The label that says which project a container is of."""
ANSWER_S: Final = 60.0
"""A busy engine may take seconds for a container."""
PREFERRED: Final = ("cluster", "storage", "heartbeat-a", "heartbeat-b")
SOCKET: Final = "/var/run/docker.sock"
"""The Docker socket in the container `engine-proxy`."""
PROXY_SOCKET: Final = "/run/engine-proxy/socket"
"""Where `engine-proxy` listens, in a volume that it shares with the console."""
_NO_CONNECTION: Final = 900
"""The status that aiodocker gives an engine that it does not reach."""
_LIVES: Final = {"running": ProcessState.RUNNING, "paused": ProcessState.FROZEN}


@dataclass(frozen=True, slots=True)
class Container:
    """One container of a project. `networks`: short name -> address there, empty while it does not run."""

    id: str
    service: str
    image: str
    state: ProcessState
    networks: Mapping[str, str]

    def address(self) -> str | None:
        """An address of the container, on any network it still has."""
        return next((self.networks[name] for name in PREFERRED if self.networks.get(name)), None)


ContainerAction = Literal["kill", "start", "stop", "pause", "unpause"]


class ContainerEngine(Protocol):
    """What the compose driver needs from an engine. `Engine` documents the methods."""

    async def containers(self, project: str) -> dict[str, Container]: ...
    async def control(self, number: str, action: ContainerAction) -> None: ...
    async def disconnect(self, network: str, number: str) -> None: ...
    async def connect(self, network: str, number: str, names: Sequence[str]) -> None: ...
    async def wipe(self, project: str, container: Container) -> None: ...


def accepts_connections(path: str) -> bool:
    """Return True if a process listens at the Unix socket `path`."""
    with socket.socket(socket.AF_UNIX) as tried:
        try:
            tried.connect(path)
        except OSError:
            return False
    return True


class Engine:
    """The engine that the command `docker` would ask. All methods raise Failure.

    Remembers only which version of the API the engine speaks: asking that takes longer than most questions.
    """

    def __init__(self) -> None:
        self._version = "auto"

    async def containers(self, project: str) -> dict[str, Container]:
        """The containers of a project by service."""
        labels = json.dumps({"label": [f"{PROJECT}={project}", "com.docker.compose.oneoff=False"]})
        async with self._client() as client:
            listed = await client.containers.list(all=True, filters=labels)
        found = [
            Container(
                each.id,
                each["Labels"][SERVICE],
                each["Image"],
                _LIVES.get(each["State"], ProcessState.DEAD),
                {
                    name.removeprefix(f"{project}_"): endpoint["IPAddress"]
                    for name, endpoint in each["NetworkSettings"]["Networks"].items()
                },
            )
            for each in listed
        ]
        return {container.service: container for container in found}

    async def control(self, number: str, action: ContainerAction) -> None:
        """Kill, start, stop, pause or unpause the container with this id."""
        async with self._client() as client:
            await getattr(client.containers.container(number), action)()

    async def disconnect(self, network: str, number: str) -> None:
        """Take a container from a network, by its full name."""
        async with self._network(network) as found:
            await found.disconnect({"Container": number})

    async def connect(self, network: str, number: str, names: Sequence[str]) -> None:
        """Put a container on a network, by its full name, where others find it by `names`."""
        async with self._network(network) as found:
            await found.connect({"Container": number, "EndpointConfig": {"Aliases": list(names)}})

    async def wipe(self, project: str, container: Container) -> None:
        """Empty the data volume of a container, from a temporary container without a network."""
        command = ("find", "/wipe", "-mindepth", "1", "-delete")
        config: dict[str, JSONValue] = {
            "Image": container.image,
            "Cmd": list(command),
            "User": "0",
            "HostConfig": {"Binds": [f"{project}_{container.service}-data:/wipe"], "NetworkMode": "none"},
        }
        async with self._client() as client:
            made = await client.containers.create(config)
            try:
                await made.start()
                status = (await made.wait())["StatusCode"]
                said = "" if status == 0 else "".join(await made.log(stdout=True, stderr=True))
            finally:
                await asyncio.shield(made.delete(force=True, v=True))
        if status:
            raise Failure(Exit.FAILED, f"`{' '.join(command)}` ended with status {status}: {said.strip()}")

    @contextlib.asynccontextmanager
    async def _client(self) -> AsyncIterator[aiodocker.Docker]:
        import aiodocker

        try:
            # aiodocker 0.27 would ask the context of ~/.docker before DOCKER_HOST; `docker` does the opposite.
            client = aiodocker.Docker(os.environ.get("DOCKER_HOST") or None, api_version=self._version)
        except (AssertionError, ValueError, aiodocker.DockerError) as error:  # it asserts that there is a socket
            raise _unreachable(str(error) or "there is no socket of it") from None
        try:
            async with client, asyncio.timeout(ANSWER_S):
                yield client
                self._version = client.api_version
        except aiodocker.DockerError as error:
            if error.status == _NO_CONNECTION:
                raise _unreachable(error.message) from None
            raise Failure(Exit.REFUSED, f"the Docker engine refuses: {error.message}") from None
        except TimeoutError:
            raise Failure(Exit.TIMEOUT, f"the Docker engine did not answer within {ANSWER_S:g} s") from None

    @contextlib.asynccontextmanager
    async def _network(self, name: str) -> AsyncIterator[DockerNetwork]:
        """A network that is not looked at first: an engine asked for endpoints while they change may keep one."""
        from aiodocker.networks import DockerNetwork

        async with self._client() as client:
            yield DockerNetwork(client, name)  # type: ignore[no-untyped-call]


def _unreachable(why: str) -> Failure:
    return Failure(Exit.REFUSED, f"no Docker engine answers: {why}", "is it running, and may you use it? `docker info`")
