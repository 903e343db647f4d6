"""Run a group's workload: a VM on the host, or resources in the resource monitor.

This module translates the starts and stops from `groups` into VM effects and resource calls, and powers off unhealthy
VMs. Each call to the monitor has a token, and replies with an unknown token are dropped.
"""

from collections.abc import Callable
from typing import Final, TypeAlias

from model.cluster.properties import Timing
from model.cluster.vocabulary import FencingToken, Instant, LunId, PathName, ResourceState, VmHealth
from model.history.fact_codes import FactCode
from model.history.facts import FactKind
from node.core.database.database import Group
from node.core.interface.effects import (
    Announce,
    CallResource,
    CheckVm,
    RestartMonitor,
    StartVm,
    StopVm,
    SuspendVm,
    UsePath,
)
from node.core.interface.events import ResourceReplied, VmChecked
from node.core.interface.outbox import Outbox
from node.core.migration.offline import POWER_OFF, Ending

from .group_run import Phase, Run
from .resource_control import AddressCheck, ControlledResource, ResourceControl

TIMER = "resources"

States: TypeAlias = tuple[tuple[str, ResourceState], ...]
Started: TypeAlias = Callable[[Instant, str, FencingToken], None]
Stopped: TypeAlias = Callable[[Instant, str, FencingToken, str, str], None]

_STARTS: Final = {
    FactCode.BOOTED: "the VM booted from its VHD and is running",
    FactCode.RESUMED: "the VM resumed from its migrated memory and is running",
    FactCode.RESTORED: "the VM was restored from its saved state and is running",
}


class Workloads:
    """The VMs and resources of the groups on this node."""

    def __init__(
        self,
        timing: Timing,
        out: Outbox,
        *,
        started: Started,
        stopped: Stopped,
        changed: Callable[[str, FencingToken], None],
        address_problem: AddressCheck,
    ) -> None:
        self._address_problem = address_problem
        self._timing = timing
        self._out = out
        self._controls: dict[str, tuple[FencingToken, ResourceControl]] = {}
        self._reported: dict[str, int] = {}
        self._stop_reasons: dict[str, str] = {}  # why each role is being stopped
        self._calls: dict[int, tuple[str, FencingToken, str]] = {}
        self._token = 0
        self.started = started
        self.stopped = stopped
        self.changed = changed

    # Called by `groups`

    def start(self, now: Instant, run: Run, paths: tuple[tuple[LunId, PathName, int], ...]) -> None:
        """Boot the VM or bring the resources online. The disks must already be reserved."""
        if not run.has_resources:
            how = (
                f"resumes from the memory copied from {self._out.name(run.source)}"
                if run.image
                else "starts from its VHD"
            )
            reason = f"the disk is reserved for this node; the VM {how}"
            if run.boots:
                self._out.fact(FactKind.VM_STARTING, reason, group=run.group, fencing_token=run.fencing_token)
            self._out.add(
                StartVm(
                    group=run.group,
                    fencing_token=run.fencing_token,
                    disks=run.disks,
                    boot_delay_us=run.boot_delay_us,
                    paths=paths,
                    image=run.image,
                    restore_us=None if run.assigned.power.discards else run.restore_us,
                    real=run.real if run.boots else None,
                    memory=run.memory,
                    restore=run.restore,
                    boots=run.boots,
                    group_key=run.assigned.definition.key,
                )
            )
            return
        run.since = None  # each resource has its own PendingTimeout
        control = ResourceControl(
            run.assigned, self._timing, self._out, send_call=self._send_call, address_problem=self._address_problem
        )
        self._controls[run.group] = run.fencing_token, control
        control.advance(now)
        self._settle(now, run.group)

    def stop(self, now: Instant, run: Run, how: Ending, reason: str, moved: bool = False) -> None:
        """Stop a group's VM or resources as specified by `how`."""
        if not run.has_resources:
            stop = StopVm(run.group, run.fencing_token, how.graceful, reason, moved, how.saving_us, how.forced)
            self._out.add(stop)
        elif run.group in self._controls:
            run.since = None
            self._stop_reasons.setdefault(run.group, reason)
            self._controls[run.group][1].stop(now, graceful=how.graceful)
            self._settle(now, run.group)

    def set_paused(self, run: Run, paused: bool) -> None:
        """Pause a running VM for an operator, or resume it unless it waits for its volume."""
        if run.suspended != paused and run.phase is Phase.RUNNING:
            run.suspended = paused
            self._out.add(SuspendVm(run.group, run.fencing_token, run.halted))

    def check(self, run: Run) -> None:
        """Request a VM's health. Resources are polled at their own intervals."""
        if not run.has_resources:
            self._out.add(CheckVm(run.group, run.fencing_token))

    def checked(self, run: Run, group: Group, result: VmChecked, *, watches: bool) -> None:
        """Power off a VM that failed its health check. A failed guest service is ignored unless `watches` is set."""
        if result.health is VmHealth.WELL:
            return
        policy = group.definition.policy
        failed = sorted(set(result.failed) & set(policy.monitored_services))
        if result.health is VmHealth.SILENT and policy.check_heartbeat:
            self.stop(self._out.now, run, POWER_OFF, result.health.value)
        elif result.health is VmHealth.CRITICAL and watches and failed:
            reason = f"{result.health.value}: {failed[0]}"
            self._out.fact(FactKind.APPLICATION_CRITICAL, reason, group=run.group, fencing_token=run.fencing_token)
            self.stop(self._out.now, run, POWER_OFF, reason)

    def use_path(self, run: Run, lun: LunId, path: PathName, login: int, *, allowed: bool = True) -> None:
        """Let a VM use an additional path, or take the path away if it is not `allowed`."""
        if not run.has_resources:
            self._out.add(UsePath(run.group, run.fencing_token, lun, path, login, allowed))

    def serves(self, run: Run, *, resumed: bool, restored: bool) -> None:
        """Record and announce that a VM is online."""
        if not run.has_resources:
            code = FactCode.RESTORED if restored else FactCode.RESUMED if resumed else FactCode.BOOTED
            self._out.fact(
                FactKind.VM_ONLINE, _STARTS[code], group=run.group, fencing_token=run.fencing_token, code=code
            )
            self._out.add(Announce(run.group, run.fencing_token))

    def follow(self, now: Instant, group: Group) -> None:
        """Apply operators' changes to a role's resources, and their requests for single ones."""
        found = self._controls.get(group.name)
        if found is not None and found[0] == group.fencing_token:
            found[1].follow(now, group)
            self._settle(now, group.name)

    def role_status(self, name: str, fencing_token: FencingToken) -> tuple[int, bool, States]:
        """Return a role's revision, whether it has come online, and the states of its resources."""
        found = self._controls.get(name)
        if found is None or found[0] != fencing_token:
            return 0, False, ()
        control = found[1]
        return control.revision, control.online, control.states()

    def problems(self, name: str, fencing_token: FencingToken) -> dict[str, tuple[str, Instant | None]]:
        """Return a role's failed resources, each with the reason and the next automatic retry time."""
        found = self._controls.get(name)
        return found[1].problems() if found is not None and found[0] == fencing_token else {}

    def checked_uptimes(self, now: Instant, run: Run) -> tuple[tuple[str, int], ...]:
        """Return `RunView.checked_us` for an instance of a group."""
        found = self._controls.get(run.group)
        return found[1].checked_uptimes(now) if found is not None and found[0] == run.fencing_token else ()

    def array_back(self, now: Instant, since: Instant) -> None:
        """Handle the end of an array outage that began at `since`."""
        for name, (_, control) in tuple(self._controls.items()):
            control.array_back(now, since)
            self._settle(now, name)

    # Called by the node core

    def handle_reply(self, now: Instant, event: ResourceReplied) -> None:
        """Pass the monitor's reply to the role that made the call."""
        name, fencing_token, resource = self._calls.pop(event.token, ("", FencingToken(0), ""))
        found = self._controls.get(name)
        if found is not None and found[0] == fencing_token:
            found[1].handle_reply(now, resource, event.token, event.ok, event.reason)
            self._settle(now, name)

    def monitor_died(self, now: Instant, reason: str) -> None:
        """Handle the exit of the resource monitor. Its replacement hosts no resources yet."""
        self._calls.clear()
        self._out.fact(FactKind.MONITOR_RESTARTED, reason)
        for name, (_, control) in tuple(self._controls.items()):
            control.died(now, "the resource monitor exited")
            self._settle(now, name)

    def end_monitor(self, reason: str) -> None:
        """Terminate the resource monitor and all its resources, even if calls are outstanding."""
        self._out.add(RestartMonitor(reason))

    def timer(self, now: Instant) -> None:
        """Run the health checks, restarts and timeouts that are due."""
        stuck = False
        for name, (_, control) in tuple(self._controls.items()):
            stuck = control.poll(now) or stuck
            self._settle(now, name)
        if stuck:
            self._out.add(RestartMonitor("a resource call did not return within DeadlockTimeout"))
        self._arm()

    # Internals

    def _send_call(self, control: ResourceControl, held: ControlledResource) -> int:
        self._token += 1
        fencing_token = self._controls[control.group][0]
        self._calls[self._token] = control.group, fencing_token, held.name
        assert held.call is not None, "set by the caller"
        call = CallResource(self._token, held.call, control.group, fencing_token, held.definition, control.group_key)
        self._out.add(call)
        return self._token

    def _settle(self, now: Instant, name: str) -> None:
        """Notify `groups` of a role's changes. Call this after each event."""
        fencing_token, control = self._controls[name]
        if self._reported.get(name) != control.revision:
            self._reported[name] = control.revision
            self.changed(name, fencing_token)
        if control.over:
            self._reported.pop(name, None)
            stop_reason = self._stop_reasons.pop(name, "")
            cause, reason = ("resource", control.reason) if control.reason else ("terminated", stop_reason)
            self.stopped(now, name, fencing_token, cause, reason)
            del self._controls[name]
            self._calls = {token: call for token, call in self._calls.items() if call[:2] != (name, fencing_token)}
        elif control.going and control.settled and not control.online:
            control.online = True
            self.started(now, name, fencing_token)
        self._arm()

    def _arm(self) -> None:
        moments = [control.due(self._out.now) for _, control in self._controls.values()]
        due = min((at for at in moments if at is not None), default=None)
        if due is not None:
            self._out.timer(TIMER, due)
