"""Deploys compose/stack.yaml to a swarm, with the commands of docs/how-to/several-machines.md."""

import asyncio
import json
import os
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from model.errors import Exit, Failure
from model.lab import lab_file
from orchestrator.driver.compose import docker
from orchestrator.driver.driver import Address
from orchestrator.driver.project_record import FIRST_VM_PORT, record_of
from orchestrator.launch import container_credentials
from orchestrator.launch.compose_file import BROKER_IMAGE
from orchestrator.launch.compose_project import IMAGE
from tools.bench.harness import ROOT, progress

from .engines import SwarmEngine, until

NAME: Final = "hvcluster"
FILE: Final = ROOT / "compose/stack.yaml"
VM: Final = "D1"
BUILD_S: Final = 900.0


async def save_images(archive: Path) -> None:
    """Save the stack's images from this machine's engine. Ours is built first, unless HVC_IMAGE names one."""
    if not (image := os.environ.get("HVC_IMAGE")):
        progress(f"building {IMAGE}")
        await docker("compose", "-f", str(ROOT / "compose.yaml"), "build", "definition", limit_s=BUILD_S)
    if not await docker("image", "ls", "--quiet", BROKER_IMAGE):
        await docker("pull", BROKER_IMAGE, limit_s=BUILD_S)
    await docker("save", "--output", str(archive), image or IMAGE, BROKER_IMAGE, limit_s=BUILD_S)


class Stack:
    """The stack on three engines, with HyperV-N on engine-N and the array on the manager, or all on one engine.

    Its methods raise Failure.
    """

    def __init__(self, engines: Sequence[SwarmEngine]) -> None:
        self.engines = engines
        self.manager = engines[-1]
        self.vm_address = Address(self.manager.address, FIRST_VM_PORT)

    def engine_of(self, host: int) -> SwarmEngine:
        """Return the engine that runs the host with this number."""
        return self.engines[(host - 1) % len(self.engines)]

    async def deploy(self, images: Path) -> None:
        """Load the images into every engine, issue the credentials, deploy the stack, and wait until it is healthy."""
        await asyncio.gather(*(engine.docker("load", "--input", str(images)) for engine in self.engines))
        credentials = self.manager.folder / "credentials"
        container_credentials.issue(credentials, record_of(lab_file.load(ROOT / "compose/lab.toml")), secure=True)
        variables = {f"HVC_ENGINE_{host}": self.engine_of(host).name for host in (1, 2, 3)}
        variables |= {
            "HVC_ENGINE_ARRAY": self.manager.name,
            "HVC_VM_PORT": "",
            "HVC_STACK_CREDENTIALS": str(credentials),
        }
        await self.manager.docker(
            "stack", "deploy", "--resolve-image=never", "-c", str(FILE), NAME, variables=variables
        )
        await self.until_healthy()

    async def container(self, engine: SwarmEngine, service: str) -> str:
        """Return the id of a service's container on an engine."""
        found = await engine.docker("ps", "--quiet", "--filter", f"name={NAME}_{service}")
        if len(found.split()) != 1:
            raise Failure(Exit.NOT_FOUND, f"{engine.name} runs {len(found.split())} containers of {service}")
        return found

    async def hvc(self, *arguments: str) -> str:
        """Run `hvc` in the orchestrator's container."""
        return await self.manager.docker("exec", await self.container(self.manager, "orchestrator"), "hvc", *arguments)

    async def states(self) -> list[str]:
        """Return the states of the engines, such as Ready or Down."""
        return (await self.manager.docker("node", "ls", "--format", "{{.Status}}")).split()

    async def until_healthy(self) -> None:
        """Wait until the swarm runs the current task of every service, and `hvc status` finds no problem."""

        async def converged() -> bool:
            # A manager that has just restarted still lists its dead tasks as running, so the engines are asked.
            services = await self.manager.docker("stack", "services", "--quiet", NAME)
            tasks = await self.manager.docker("stack", "ps", "-q", "--no-trunc", "-f", "desired-state=running", NAME)
            label = '{{.Label "com.docker.swarm.task.id"}}'
            running = [
                task for engine in self.engines for task in (await engine.docker("ps", "--format", label)).split()
            ]
            is_current = sorted(running) == sorted(tasks.split()) and len(running) == len(services.split())
            return is_current and set(await self.states()) == {"Ready"}

        await until(converged, "the swarm to run every service")
        await self.hvc("status", "--wait", "120")

    def save_logs(self, folder: Path) -> None:
        """Save the output of every engine and its containers."""
        for engine in self.engines:
            (target := folder / engine.name).mkdir(parents=True, exist_ok=True)
            (target / "dockerd.log").write_bytes((engine.folder / "output.log").read_bytes())
            for log in engine.folder.glob("data/containers/*/*-json.log"):
                name = json.loads(log.with_name("config.v2.json").read_bytes())["Name"].lstrip("/")
                (target / f"{name}.jsonl").write_bytes(log.read_bytes())
