"""The frame around the faults of any run: evidence before them, the user's commands, and evidence after them."""

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Mapping, Sequence
from typing import Final

from model.errors import Failure
from model.formats.wording import listed
from model.scenario.criteria import Criteria
from model.values import replace
from orchestrator.observe.readiness import printable_lines
from orchestrator.operate.vms.guest_commands import run_in_guest
from orchestrator.operate.vms.serial_console import SerialConsole
from orchestrator.waiting import waiting_for
from runs.recording.limits import REQUEST_S
from runs.recording.recorder import POLL_S
from runs.verdict.application import unheld_addresses
from runs.verdict.judge import RunVerdict
from runs.verdict.records import HOSTS, ConsoleRead

from . import commands
from .application import ApplicationClient, ApplicationTiming
from .recorder import RunRecorder
from .verifier import Verifier
from .watcher import FaultWatcher

CONSOLE_LINES: Final = 200


class JudgedRun:
    """A run that `judged_run` has begun. Cause the faults, and then call `conclude`.

    Attributes:
        recovery_s: How long the lab may take to serve again.
        watcher: It runs unless the run records its own faults.
    """

    def __init__(
        self, recorder: RunRecorder, healthy_s: float, variables: Mapping[str, str], *, has_steps: bool
    ) -> None:
        self.recorder = recorder
        self.criteria = recorder.timeline.began.criteria or Criteria()
        self.recovery_s = self.criteria.max_recovery_s or recorder.recovery_limit_s(healthy_s)
        plays_steps = has_steps and not self.criteria.workload  # a watch's workload takes the place of its steps
        self.watcher = FaultWatcher(recorder, has_other_source=self.criteria.watch and not plays_steps)
        self.verifier = Verifier(recorder, self.command, self.recovery_s)
        self.workload: commands.UserCommand | None = None
        self.application: ApplicationClient | None = None
        self._variables = variables
        timing = ApplicationTiming()
        self._application_timing = replace(timing, recovery_s=self.criteria.max_recovery_s or timing.recovery_s)

    def command(
        self, option: str, command: str, variables: Mapping[str, str] | None = None
    ) -> contextlib.AbstractAsyncContextManager[commands.UserCommand]:
        """Run a user's command during a block, with the VMs' present addresses and `variables` in its environment."""
        addresses = commands.address_variables(self.recorder.endpoints(), self.recorder.note)
        environment = {**self._variables, **addresses, **(variables or {})}
        return commands.started(option, command, environment, self.recorder.say)

    async def start_application(self, stack: contextlib.AsyncExitStack) -> None:
        """Start the user's client. `stack` ends it. Raises Failure."""
        recorder = self.recorder
        hosts = recorder.clusters[HOSTS].clients
        self.application = ApplicationClient(
            self.criteria.client,
            recorder.history,
            addresses=lambda: hosts.addresses.for_commands(),  # `addresses` is replaced at each poll
            variables={**self._variables, **commands.address_variables(recorder.endpoints(), recorder.note)},
            note=recorder.note,
            problem=recorder.error,
            timing=self._application_timing,
        )
        stack.push_async_callback(self.application.close)
        roles = [group.role for group in hosts.groups.values()]
        await self.application.start({role.name: role.vm.network for role in roles if role.vm.is_real})
        recorder.say(f"the client writes through {listed(self.application.timeline.began.endpoints)}")
        running = {stats.vm for stats in recorder.timeline.expected_clients()}
        groups = [group for group in hosts.groups.values() if group.client in running]
        await self._flush_guests([group.role.name for group in groups if group.role.vm.is_real])

    async def _flush_guests(self, vms: Sequence[str]) -> None:
        """Write out what the first boot and `setup` have stored. In a cluster that is in use, that is long on disk."""
        results = await asyncio.gather(*map(self._flush_guest, vms))
        failed = [vm for vm, is_flushed in zip(vms, results, strict=True) if not is_flushed]
        if failed:
            self.recorder.note(f"`sync` could not be run in {listed(failed)}, so a power cut may undo the first boot")
        if len(failed) < len(vms):
            self.recorder.note(
                "the guests ran `sync` before the first fault, so what they stored earlier was not tested"
            )

    async def _flush_guest(self, vm: str) -> bool:
        try:
            result = await run_in_guest(self.recorder.clusters[HOSTS].observer, vm, ("/dev/busybox", "sync"))
        except Failure:
            return False
        return result.status == 0

    async def _conclude_application(self, application: ApplicationClient) -> None:
        if application.is_writing:
            self.recorder.say("reading back the application's writes")
            await application.check()
        if not application.timeline.lost:
            self.recorder.note(application.describe_resolution())
        if len(application.members) > 1 and not application.timeline.remaining_findings:
            self.recorder.note(
                "the application was not read while a member was absent, which can hide missing replicas"
            )
        await application.close()
        observer = self.recorder.clusters[HOSTS].observer
        for vm in sorted(observer.driver.definition.real_vms.intersection(application.members)):
            lines = printable_lines(await SerialConsole(observer, vm).read())
            self.recorder.history.add(ConsoleRead(vm, tuple(lines[-CONSOLE_LINES:])))

    async def conclude(self, *, interrupted: bool = False, has_waited: bool = False) -> RunVerdict:
        """Collect the final evidence, and return the verdict. Raises Failure if the lab cannot be inspected.

        Set `has_waited` if the lab has already missed a time limit, so that it does not get another one.
        """
        recorder = self.recorder
        if self.criteria.watch:  # it may be causing the faults
            await self._stop_workload()
            await self.watcher.until_faults_took_effect()
        if self.application is not None:  # first, because its writes could keep slow guests from getting ready
            await self._conclude_application(self.application)
        limit_s = REQUEST_S if has_waited else self.recovery_s
        began_s = time.monotonic()
        if down := recorder.timeline.unserved_since(recorder.timeline.begin_s):
            recorder.say(f"waiting up to {limit_s:.0f} s for {listed(down)} to be served")
        unserved = await recorder.until_served(limit_s)
        await self.watcher.stop()
        if recorder.timeline.last_change_s > began_s:
            await recorder.until_served(REQUEST_S if unserved else limit_s)
        await self._stop_workload()
        if not (unserved or has_waited or recorder.timeline.errors):
            await recorder.check_programs(self.recovery_s)
        if not unserved:
            await self._until_addresses_are_held()
        recorder.say("reading back the acknowledged writes")
        await recorder.finish(interrupted=interrupted)
        await self.verifier.at_end()
        if self.criteria.watch and self.watcher.unrepaired:
            recorder.note(f"watching repairs nothing; still in force: {'; '.join(self.watcher.unrepaired)}")
        return await recorder.verdict()

    async def _until_addresses_are_held(self) -> None:
        """Give the guests the time for an application's recovery to take back their floating addresses."""
        end_s = time.monotonic() + self._application_timing.recovery_s
        with waiting_for("a guest to answer for each floating address") as wait:
            while (unheld := unheld_addresses(self.recorder.timeline)) and time.monotonic() < end_s:
                wait.reason = f"none does for {listed([seen.name for seen in unheld])}"
                await asyncio.sleep(POLL_S)

    async def _stop_workload(self) -> None:
        if self.workload is not None:
            self.recorder.history.add(await self.workload.stop())
            self.workload = None


@contextlib.asynccontextmanager
async def judged_run(
    recorder: RunRecorder,
    healthy_s: float,
    *,
    watch_faults: bool,
    variables: Mapping[str, str] | None = None,
    wait_for_service: bool = True,
    has_steps: bool = False,
) -> AsyncIterator[JudgedRun]:
    """Start `recorder`, wait until its clients are served, and start the workload. Raises Failure.

    `healthy_s` is the lab's usual limit for a recovery. `variables` select the lab in the user's commands.
    `has_steps` is set for a scenario.
    """
    async with recorder, contextlib.AsyncExitStack() as stack:
        run = JudgedRun(recorder, healthy_s, variables or {}, has_steps=has_steps)
        if watch_faults:  # at once, because the clients are already measuring
            await stack.enter_async_context(run.watcher)
        if wait_for_service:
            await recorder.until_served(healthy_s)
        recorder.say(f"clients are running: {listed(list(recorder.probe.stats) or ['none'])}")
        needs_verify = recorder.timeline.began.criteria is not None and not run.criteria.verify
        if needs_verify and (programs := [str(program) for program in recorder.expected_programs()]):
            recorder.say(f"this run cannot pass without a verify command that uses {listed(programs)}")
        if run.criteria.client:
            await run.start_application(stack)
        if run.criteria.workload:
            run.workload = await stack.enter_async_context(run.command("workload", run.criteria.workload))
        yield run
