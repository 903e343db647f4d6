"""Injects and repairs faults in the containers of a compose project, using the docker CLI."""

from __future__ import annotations

import asyncio
import contextlib
import json
import tempfile
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from model.cluster.vocabulary import NodeId
from model.errors import Failure
from model.history.recorded import RecordedFact
from orchestrator.driver import compose
from orchestrator.driver.compose import PAUSES, docker
from orchestrator.observe import records

from .liveness import ARRAY, STORAGE
from .schedule import Act, ProjectState

COMMAND_S: Final = 60.0


class Containers:
    """The containers of a project. Call `learn` first. `networks` maps each fault target to its networks."""

    def __init__(self, project: str, networks: Mapping[str, tuple[str, ...]]) -> None:
        self._project = project
        self._networks = networks
        self._ids: dict[str, str] = {}
        self._aliases: dict[tuple[str, str], tuple[str, ...]] = {}

    async def learn(self) -> None:
        """Look up the container ids and their network aliases. Raises Failure."""
        listed = await docker("ps", "-aq", "--filter", f"label=com.docker.compose.project={self._project}")
        for container in await _inspect(*listed.split()):
            service = container["Config"]["Labels"]["com.docker.compose.service"]
            self._ids[service] = container["Id"]
            for network, endpoint in container["NetworkSettings"]["Networks"].items():
                names = endpoint["Aliases"] or ()
                aliases = tuple(name for name in names if not container["Id"].startswith(name))
                self._aliases[service, network.removeprefix(f"{self._project}_")] = aliases

    async def do(self, act: Act, service: str, network: str = "") -> None:
        """Run one command. Raises Failure with Docker's error."""
        container = self._ids[service]
        if not network:
            for left in reversed(range(PAUSES if act is Act.PAUSE else 1)):
                try:
                    await docker(act.value, container, limit_s=COMMAND_S)
                except Failure as error:
                    if left == 0 or "unable to freeze" not in error.text:
                        raise
                else:
                    break
            return
        names = self._aliases[service, network] if act is Act.CONNECT else ()
        aliases = [option for name in names for option in ("--alias", name)]
        await docker(*act.value.split(), *aliases, f"{self._project}_{network}", container, limit_s=COMMAND_S)

    async def state(self) -> ProjectState:
        """Read the actual state from Docker. Raises Failure."""
        dead, paused, apart = set(), set(), set()
        for service, networks in self._networks.items():
            (container,) = await _inspect(self._ids[service])
            status = container["State"]["Status"]
            if status == "paused":
                paused.add(service)
            elif status != "running":
                dead.add(service)
            there = container["NetworkSettings"]["Networks"]
            apart |= {(service, network) for network in networks if f"{self._project}_{network}" not in there}
        return ProjectState(frozenset(dead), frozenset(paused), frozenset(apart))

    async def facts(self, service: str, node: NodeId) -> list[RecordedFact]:
        """Return all facts that a node has recorded, even if it is not running."""
        with tempfile.TemporaryDirectory(prefix="hvc-chaos-") as folder:
            for name in records.FILES:
                with contextlib.suppress(Failure):  # the rotated file may not exist
                    await docker("cp", f"{self._ids[service]}:/data/{name}", folder)
            return await asyncio.to_thread(records.from_folder, node, Path(folder)) or []

    async def logs(self, folder: Path) -> None:
        """Save the log of each container in its own file."""
        folder.mkdir(parents=True, exist_ok=True)
        for service, container in sorted(self._ids.items()):
            command = ("logs", "--timestamps", container)
            with (folder / f"{service}.log").open("wb") as file:
                process = await asyncio.create_subprocess_exec("docker", *command, stdout=file, stderr=file)
                await process.wait()


def breakable(nodes: frozenset[str]) -> dict[str, tuple[str, ...]]:
    """Return the fault targets and their networks: nodes, array and brokers, but not the virtual switch."""
    heartbeat = [network for network in compose.NETWORKS if network.startswith("heartbeat")]
    buses = {network.replace("heartbeat", "bus"): (network,) for network in heartbeat}
    return {**dict.fromkeys(sorted(nodes), compose.NETWORKS), **buses, ARRAY: (STORAGE,)}


async def _inspect(*containers: str) -> list[dict[str, Any]]:
    found: list[dict[str, Any]] = json.loads(await docker("inspect", *containers))
    return found
