"""Breaks and mends the containers of one compose project with the docker client, as a person does it by hand.

It carries out steps and says how the project stands. `schedule` decides what is done, and `verdict` judges what came of
it.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import tempfile
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from model.cluster.vocabulary import NodeId
from orchestrator.driver import compose
from orchestrator.driver.compose import PAUSES, docker
from orchestrator.errors import Failure
from orchestrator.observe import records
from orchestrator.observe.records import RecordedFact

from .liveness import ARRAY, STORAGE
from .schedule import Act, Standing

COMMAND_S: Final = 60.0


class Containers:
    """The containers of a project; call `learn` first. `networks`: those of every service that may be broken."""

    def __init__(self, project: str, networks: Mapping[str, tuple[str, ...]]) -> None:
        self._project = project
        self._networks = networks
        self._ids: dict[str, str] = {}
        self._aliases: dict[tuple[str, str], tuple[str, ...]] = {}

    async def learn(self) -> None:
        """Remember the containers, and under which names each is known on its networks. Raises Failure."""
        listed = await docker("ps", "-aq", "--filter", f"label=com.docker.compose.project={self._project}")
        for container in await _inspect(*listed.split()):
            service = container["Config"]["Labels"]["com.docker.compose.service"]
            self._ids[service] = container["Id"]
            for network, endpoint in container["NetworkSettings"]["Networks"].items():
                names = endpoint["Aliases"] or ()
                aliases = tuple(name for name in names if not container["Id"].startswith(name))
                self._aliases[service, network.removeprefix(f"{self._project}_")] = aliases

    async def do(self, act: Act, service: str, network: str = "") -> None:
        """One command. Raises Failure with what the engine said."""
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

    async def standing(self) -> Standing:
        """How the project really stands. Raises Failure."""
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
        return Standing(frozenset(dead), frozenset(paused), frozenset(apart))

    async def facts(self, service: str, node: NodeId) -> list[RecordedFact]:
        """What a node has recorded in all its lives, whether it runs or not."""
        with tempfile.TemporaryDirectory(prefix="hvc-chaos-") as folder:
            for name in records.FILES:
                with contextlib.suppress(Failure):  # the older file exists only after a very long time
                    await docker("cp", f"{self._ids[service]}:/data/{name}", folder)
            return await asyncio.to_thread(records.from_folder, node, Path(folder)) or []

    async def logs(self, folder: Path) -> None:
        """What every container has printed, a file for each."""
        folder.mkdir(parents=True, exist_ok=True)
        for service, container in sorted(self._ids.items()):
            command = ("logs", "--timestamps", container)
            with (folder / f"{service}.log").open("wb") as file:
                process = await asyncio.create_subprocess_exec("docker", *command, stdout=file, stderr=file)
                await process.wait()


def breakable(nodes: frozenset[str]) -> dict[str, tuple[str, ...]]:
    """What of the project may be broken, with its networks: nodes, array and buses, but not the clients' switch."""
    heartbeat = [network for network in compose.NETWORKS if network.startswith("heartbeat")]
    buses = {network.replace("heartbeat", "bus"): (network,) for network in heartbeat}
    return {**dict.fromkeys(sorted(nodes), compose.NETWORKS), **buses, ARRAY: (STORAGE,)}


async def _inspect(*containers: str) -> list[dict[str, Any]]:
    found: list[dict[str, Any]] = json.loads(await docker("inspect", *containers))
    return found
