"""The `LabProcesses` of a local lab and of a compose project."""

import asyncio
import time
from pathlib import Path

from model import operations as op
from model.changes import limits
from model.errors import Exit, Failure
from orchestrator.driver import applied as records
from orchestrator.driver import project_record
from orchestrator.driver.applied import AppliedLab
from orchestrator.driver.driver import Driver, member
from orchestrator.driver.in_container import InContainer
from orchestrator.driver.local import Local
from orchestrator.driver.state import LabDir, ProcessRole, ProcessState
from orchestrator.launch import container_configs, launcher
from orchestrator.observe.observer import Observer
from orchestrator.operate import access
from orchestrator.operate.operations import perform
from orchestrator.switch import acknowledgement
from runtime.process import config

REJOIN_S = 120.0
SWITCH_TIMEOUT_S = 60.0
POLL_S = 0.02


class LocalProcesses:
    """The processes of a local lab."""

    def __init__(self, directory: LabDir) -> None:
        self._directory = directory

    def save(self, applied: AppliedLab) -> None:
        records.save(self._directory.path, applied)

    async def configure(self, applied: AppliedLab) -> Driver:
        new_hosts = await launcher.reconfigure(self._directory, applied)
        access.reload_brokers(self._directory)
        driver = Local(self._directory)
        for host in new_hosts:
            await driver.start(host)
        for process in driver.runtime.of_role(ProcessRole.SWITCH):
            await self._until_followed(driver, process.spec.name)
        return driver

    async def _until_followed(self, driver: Driver, switch: str) -> None:
        """Wait until a running switch has its new ports. Before, it would give a new VM a port only for a moment."""
        wanted = config.load(config.SwitchConfig, self._directory.config(switch))
        deadline = time.monotonic() + SWITCH_TIMEOUT_S
        while not acknowledgement.is_saved(wanted) and (await member(driver, switch)).state is ProcessState.RUNNING:
            if time.monotonic() > deadline:
                text = f"timed out after {SWITCH_TIMEOUT_S:g} s waiting for {switch} to read its configuration"
                raise Failure(Exit.TIMEOUT, text, f"see {self._directory.log(switch)}, and run `hvc up` again")
            await asyncio.sleep(POLL_S)

    async def restart(self, observer: Observer, name: str) -> None:
        assert name != limits.WHOLE_LAB, "`hvc up` stops and starts the lab itself"
        driver = observer.driver
        found = await member(driver, name)
        if found.role is ProcessRole.NODE and found.state is ProcessState.RUNNING:
            await perform(observer, op.Shutdown(name))  # its VMs move to other hosts first
        await driver.end(name)
        await driver.start(name)
        if found.role is ProcessRole.NODE:
            await observer.until(
                lambda now: now.has_leader and found.node in now.replies, f"{name} to return", REJOIN_S
            )


class ProjectProcesses:
    """The services of a compose project, as `ready` sees them. Compose has started and recreated them already."""

    def __init__(self, definition: Path) -> None:
        self._definition = definition

    def save(self, applied: AppliedLab) -> None:
        records.save(self._definition.parent, applied)

    async def configure(self, applied: AppliedLab) -> Driver:
        earlier = project_record.load(self._definition.parent)
        container_configs.save_edited(applied, earlier, earlier.ports, self._definition)
        return InContainer(self._definition)

    async def restart(self, observer: Observer, name: str) -> None:
        raise AssertionError(f"Compose creates {name} again, because its label has changed")
