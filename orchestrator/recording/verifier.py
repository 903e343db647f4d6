"""Runs the user's verify command: at the end of a run, and whenever a role's program has restarted.

A program may work on some hosts only, and its role may have left the others by the end of the run.
"""

import contextlib
import math
import time
from collections.abc import Callable, Mapping
from typing import Final, TypeAlias

from model.errors import Exit, Failure
from model.formats.wording import listed
from model.values import replace
from orchestrator.waiting import waiting_for
from runs.recording.recorder import StopRequest
from runs.verdict.gaps import Gap
from runs.verdict.programs import STAGE_VARIABLE, describe_collision, describe_placement
from runs.verdict.records import ClientKind, CommandEnded, CommandEnding

from .commands import POLL_S, UserCommand
from .recorder import RunRecorder

VERIFY_S: Final = 600.0
StartCommand: TypeAlias = Callable[[str, str, Mapping[str, str]], contextlib.AbstractAsyncContextManager[UserCommand]]


class Verifier:
    """Records the results of the verify command, if the run has one. Its methods raise Failure.

    `start` runs a command with more variables, as `JudgedRun.command` does. The cluster gets `recovery_s` to cure a
    program that fails.
    """

    def __init__(self, recorder: RunRecorder, start: StartCommand, recovery_s: float) -> None:
        criteria = recorder.timeline.began.criteria
        self._command = "" if criteria is None else criteria.verify
        self._has_workload = criteria is not None and bool(criteria.workload)
        self._recorder = recorder
        self._timeline = recorder.timeline
        self._start = start
        self._recovery_s = recovery_s
        self._verified_s = self._timeline.begin_s

    async def before_faults(self, stop: StopRequest) -> None:
        """Raise Failure unless the programs work where they are. A role may be on the one host where they do not."""
        if self._has_workload:  # the command may check its results
            return
        ended = await self._run_interim(stop, -math.inf)
        if ended is None:
            return
        if not ended.has_succeeded:
            result = "it did not exit in time" if ended.ending is CommandEnding.TIMED_OUT else ended.describe_exit()
            text = f"--verify fails with {describe_placement(ended.hosts)}, so no fault was injected; {result}"
            remedy = (
                "check the command, and the program on that host; what needs a finished run must wait until "
                f"${STAGE_VARIABLE} is `final`"
            )
            raise Failure(Exit.INCONCLUSIVE, text, remedy)
        self._recorder.history.add(ended)

    async def after_restarts(self, stop: StopRequest | None = None) -> None:
        """Run the command if a program has started since its last run, and all programs have lasted."""
        ended = await self._run_interim(stop, self._verified_s)
        if ended is not None:
            self._recorder.history.add(ended)
            if not ended.has_succeeded:
                self._recorder.say(f"  --verify did not succeed with {describe_placement(ended.hosts)}")

    async def at_end(self) -> None:
        """Run the command for the last time."""
        if self._command:
            ended = await self._run("final", None)
            doubt = "" if ended.has_succeeded else self._collision(ended.hosts)
            self._recorder.history.add(replace(ended, doubt=doubt))

    async def _run_interim(self, stop: StopRequest | None, since_s: float) -> CommandEnded | None:
        """Return a result, or None if no program has started since that time, or the result would show nothing."""
        recorder = self._recorder
        if not self._command or self._timeline.failed_verifications:
            return None
        await recorder.read_facts()
        programs = recorder.expected_programs()
        if None in programs.values() or all(program.started_s <= since_s for program in programs):
            return None
        if not await recorder.check_programs(self._recovery_s, stop):
            return None
        began_s = recorder.clock.now_s()
        ended = await self._run("interim", stop)
        await recorder.poll()
        await recorder.read_facts()
        if stop is not None and stop.is_set() and ended.ending is CommandEnding.TIMED_OUT:
            return None
        if any(program.was_stopped_since(began_s) for program in programs):  # as for a failback
            return None
        self._verified_s = began_s
        doubt = "" if ended.has_succeeded else self._doubt(ended.hosts, Gap(began_s, recorder.clock.now_s()))
        return replace(ended, is_interim=True, doubt=doubt)

    async def _run(self, stage: str, stop: StopRequest | None) -> CommandEnded:
        hosts = self._hosts()
        end_s = time.monotonic() + VERIFY_S
        async with self._start("verify", self._command, {STAGE_VARIABLE: stage}) as command:
            with waiting_for("the --verify command"):
                while not await command.until_exit(POLL_S) and time.monotonic() < end_s:
                    if stop is not None and stop.is_set():
                        break
            return replace(await command.wait(0.0), hosts=hosts)

    def _hosts(self) -> dict[str, str]:
        """Return the host of each role with a program, by its client."""
        hosts = {}
        for program in self._recorder.expected_programs():
            cluster = self._timeline.cluster_of(program.group)
            if cluster is not None and (host := cluster.conditions[program.group].host):
                hosts[program.group] = host
        return hosts

    def _collision(self, hosts: Mapping[str, str]) -> str:
        """Return how a role may be blocked by its own instance on an earlier host, or ""."""
        now_s = self._recorder.clock.now_s()
        for client, host in hosts.items():
            if earlier := self._recorder.programs.colliding_hosts(client, host, now_s):
                return describe_collision(client, earlier)
        return ""

    def _doubt(self, hosts: Mapping[str, str], period: Gap) -> str:
        """Return what may have made the command fail in this period, other than the programs, or ""."""
        if collision := self._collision(hosts):
            return collision
        down = []
        for client, stats in self._timeline.clients.items():
            is_other = client not in hosts and stats.kind is not ClientKind.GUEST_NODE
            if is_other and stats in self._timeline.expected_clients() and period.covered_s(stats.all_gaps):
                down.append(client)
        if down:
            return f"it may need {listed(down)}, which did not serve then"
        return "the workload had not ended" if self._has_workload else ""
