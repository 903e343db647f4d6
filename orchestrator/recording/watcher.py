"""Records the faults that another program, or a scenario's steps, cause in a lab."""

import asyncio
import time
from collections.abc import Iterator, Sequence
from itertools import chain
from typing import Final

from model import operations as op
from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import NO_NODE, US_PER_S, NodeId
from model.errors import Failure
from model.history.events import PUBLISHED_PORTS
from model.links.table import unexpired
from model.scenario.actions import Submit, describe_action
from model.scenario.faults import BreakVm, CutGuestPower, Fault, FaultImpact, KillApplications, KillProcess
from model.status.view import InjectedFaultView
from orchestrator.driver.compose import Compose
from orchestrator.driver.driver import LabMember
from runs.recording.conditions import onset_s
from runs.recording.schedule import FaultSchedule
from runs.recording.visible_faults import VisibleFault, link_fault, nested_node_fault, stopped_groups, volume_faults
from runs.verdict import records as rec
from runs.verdict.timeline import BROKEN_VM, GUEST_NODE, LEFT_OFFLINE
from runtime.process.link_store import wall_clock_us

from .cluster_evidence import ClusterEvidence
from .process_faults import own_disconnection, process_fault, process_faults
from .recorder import RunRecorder

POLL_S: Final = 0.2


class FaultWatcher:
    """Polls for faults during an `async with` block, and adds them to the history and to `schedule`.

    A scenario records its own stops, power cuts and broken VMs. With `has_other_source`, another program causes the
    faults, so the watcher must find those too.
    """

    def __init__(self, recorder: RunRecorder, *, has_other_source: bool) -> None:
        self._has_other_source = has_other_source
        self._recorder = recorder
        self._driver = recorder.clusters[rec.HOSTS].observer.driver
        self.schedule = FaultSchedule([cluster.snapshot.definition for cluster in recorder.clusters], recorder.clock)
        self._active: dict[str, tuple[int, VisibleFault]] = {}
        self._onset_s = max(onset_s(cluster.snapshot.definition) for cluster in recorder.clusters)
        self._began_us = wall_clock_us()
        self._ended_us: dict[str, int] = {}  # by the text of the fault
        self._instances: dict[str, str] = {}
        self._known_resets: set[tuple[str, str]] = set()
        self._known_moves = 0
        self._known_vm_faults: set[InjectedFaultView] = set()
        self._seen_nodes: set[tuple[int, NodeId]] = set()  # with the numbers of their clusters
        self._polling = asyncio.Lock()
        self._task: asyncio.Task[None] | None = None

    async def __aenter__(self) -> FaultWatcher:
        await self.poll(is_first=True)
        if self._active:
            self._recorder.note(f"the run began with these faults: {'; '.join(self._active)}")
        self._task = asyncio.create_task(self._run(), name="watch for faults")
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._cancel()

    async def until_faults_took_effect(self) -> None:
        """Wait out the cluster's timers if a fault is still in force. A VM runs on for a while without quorum."""
        await self._recorder.poll()
        await self.poll()
        if self._active:
            await asyncio.sleep(max(0.0, self._recorder.timeline.last_change_s + self._onset_s - time.monotonic()))

    async def stop(self) -> None:
        """Poll for the last time, if the watcher runs. Raises Failure."""
        if self._task is not None:
            await self._cancel()
            if self._has_other_source:  # only the facts show a reset just before the end
                await self._recorder.clusters[rec.HOSTS].read_facts()
            await self.poll()

    async def _cancel(self) -> None:
        task = self._task
        self._task = None
        if task is not None:
            task.cancel()
            await asyncio.wait([task])
            if not task.cancelled():
                task.result()

    @property
    def unrepaired(self) -> list[str]:
        """The faults that are in force."""
        return [fault.text for _, fault in self._active.values()]

    @property
    def _hosts(self) -> ClusterDefinition:
        return self._recorder.clusters[rec.HOSTS].snapshot.definition

    async def _run(self) -> None:
        while self._task is not None:
            await asyncio.sleep(POLL_S)
            try:
                await self.poll()
            except Failure as error:
                self._recorder.error(f"cannot watch for faults: {error.text}")

    async def poll(self, *, is_first: bool = False) -> None:
        """Record the faults that have begun or ended. The first poll dates them at the run's start. Raises Failure."""
        async with self._polling:
            members = await self._driver.members()
            seen_us = wall_clock_us()
            visible = {fault.text: fault for fault in self._visible(members)}
            await self._begin_missed_restarts(members)
            self._begin_power_cut()
            self._record_moves()
            self._record_vm_faults()
            new = [fault for text, fault in visible.items() if text not in self._active]
            for text, (_, fault) in list(self._active.items()):
                if text not in visible and not any(fault.is_ended_by(other) for other in new):
                    self._end(text)
            for fault in new:
                if is_first:
                    self._begin(fault, age_s=time.monotonic() - self._recorder.timeline.begin_s, is_earlier=True)
                else:
                    await self._begin_observed(fault, await self._onset_us(fault, seen_us))
            self._notice_recovery()

    async def _begin_observed(self, fault: VisibleFault, onset_us: int) -> None:
        """Record a fault. A host that was stopped looks as dead as a killed one, so the logs decide."""
        recorded = fault
        if isinstance(fault.step, KillProcess) and fault.step.nodes():
            host = fault.step.target
            if stop_us := await self._orderly_stop_us(host, fault):
                recorded = VisibleFault.of(self._hosts, Submit(op.Stop(host)), f"stop {host}")
                onset_us = stop_us
        age_s = (wall_clock_us() - onset_us) / US_PER_S
        self._end_replaced(fault, age_s)
        self._begin(recorded, age_s, key=fault.text)

    async def _orderly_stop_us(self, host: str, death: VisibleFault) -> int | None:
        if not self._has_other_source:
            return None
        hosts = self._recorder.clusters[rec.HOSTS]
        await self._recorder.poll()
        await hosts.read_facts()
        node = next((node.id for node in hosts.snapshot.definition.nodes if node.name == host), NO_NODE)
        return self._recorder.timeline.orderly_stop_us(node, self._ended_us.get(death.text, self._began_us))

    async def _onset_us(self, fault: VisibleFault, seen_us: int) -> int:
        """Return when a fault began. A busy engine lists a killed container only seconds later."""
        after_us = self._ended_us.get(fault.text, self._began_us)
        if fault.since_us is not None:
            return min(max(fault.since_us, after_us), seen_us)
        if fault.change is None or not isinstance(self._driver, Compose):
            return seen_us
        # An event that is still to come would be later than `seen_us`, and other faults would be missed meanwhile.
        return min(await self._driver.changed_at(*fault.change, after_us=after_us) or seen_us, seen_us)

    def _end_replaced(self, new: VisibleFault, age_s: float) -> None:
        """Record the end of a freeze whose process was killed. Nothing was repaired."""
        for text, (number, fault) in list(self._active.items()):
            if fault.is_ended_by(new):
                del self._active[text]
                self._ended_us[text] = wall_clock_us()
                self._recorder.end_fault(number, age_s=age_s)

    def _visible(self, members: Sequence[LabMember]) -> Iterator[VisibleFault]:
        yield from process_faults(self._hosts, members)
        if isinstance(self._driver, Compose):
            for network in sorted(self._driver.own_lost_networks):
                yield own_disconnection(self._driver.own_service, network)
        for cluster in self._recorder.clusters:
            snapshot = cluster.snapshot
            for rule in unexpired(cluster.observer.driver.link_store.read().rules, wall_clock_us()):
                yield link_fault(snapshot.definition, rule)
            if cluster.number != rec.HOSTS:
                yield from _guest_node_faults(cluster)
            yield from volume_faults(snapshot)
            runs = chain.from_iterable(reply.runs for reply in snapshot.replies.values())
            yield from self._recorder.broken_vms(cluster, (run.group for run in runs if run.broken))
            yield from stopped_groups(cluster)

    async def _begin_missed_restarts(self, members: Sequence[LabMember]) -> None:
        """Record the death of each process that was replaced between two polls."""
        for member in members:
            if not member.instance:
                continue
            fault = process_fault(self._hosts, member, KillProcess)
            if self._instances.get(member.name, member.instance) != member.instance and fault.text not in self._active:
                await self._begin_observed(fault, wall_clock_us())
            self._instances[member.name] = member.instance

    def _begin_power_cut(self) -> None:
        """Record the VMs that were reset since the last poll."""
        timeline = self._recorder.timeline
        reset = tuple(dict.fromkeys(vm for vm, _ in sorted(timeline.resets - self._known_resets)))
        self._known_resets |= timeline.resets
        cut = VisibleFault.of(self._hosts, CutGuestPower(reset))
        if reset and self._has_other_source and cut.text not in self._active:
            self._begin(cut)

    def _record_moves(self) -> None:
        """Record the moves that have stopped a VM or role, such as a quick migration, since they explain its gap."""
        moves = self._recorder.timeline.interrupting_moves[self._known_moves :]
        self._known_moves += len(moves)
        for name, wall_us in moves if self._has_other_source else ():
            group = self._recorder.group(name)
            if group is None or wall_us < self._began_us:
                continue
            text = f"move {name}"
            age_s = max(0, wall_clock_us() - wall_us) / US_PER_S
            self._recorder.say(text, age_s)
            fault = self._recorder.begin_fault(
                op.Move.NAME, text, FaultImpact.LASTING, client=group.client, age_s=age_s
            )
            self._recorder.end_fault(fault, age_s=age_s)

    def _record_vm_faults(self) -> None:
        """Record what other programs have injected into VMs."""
        if not self._has_other_source:
            return
        for cluster in self._recorder.clusters:
            new = []
            for node, reply in cluster.snapshot.replies.items():
                unknown = set(reply.injected) - self._known_vm_faults
                self._known_vm_faults |= unknown
                # A node's clock may differ from this one, so it dates only what the node's first reply has.
                was_seen = (cluster.number, node) in self._seen_nodes
                self._seen_nodes.add((cluster.number, node))
                new += [found for found in unknown if was_seen or found.wall_us >= self._began_us]
            for found in sorted(new, key=lambda found: found.wall_us):
                self._record_vm_fault(found, cluster.snapshot.definition)

    def _record_vm_fault(self, found: InjectedFaultView, cluster: ClusterDefinition) -> None:
        step: Fault
        if found.fault == KillApplications.NAME:
            step = KillApplications((found.group,))
        else:
            step = BreakVm(found.group, found.fault)
        age_s = max(0, wall_clock_us() - found.wall_us) / US_PER_S
        self._recorder.say(describe_action(step), age_s)
        self._recorder.record_step(step, cluster, age_s=age_s)
        self.schedule.catch_up()
        self.schedule.action(step)

    def _begin(self, fault: VisibleFault, age_s: float = 0.0, key: str = "", *, is_earlier: bool = False) -> None:
        """Record a fault. `key` is the text under which `_visible` yields it, if that differs."""
        self._recorder.say(fault.text, age_s)
        process, _, network = fault.change or ("", "", "")
        if network and process.startswith("switch"):
            self._recorder.note(f"{fault.text}: {PUBLISHED_PORTS}")
        number = self._recorder.begin_fault(
            fault.kind,
            fault.text,
            fault.impact,
            client=fault.client,
            onset_s=self._onset_s,
            lun=fault.lun,
            scope=fault.scope,
            is_earlier=is_earlier,
            lasts_s=fault.lasts_s,
            age_s=age_s,
        )
        self._active[key or fault.text] = (number, fault)
        self.schedule.catch_up()
        is_consequence = fault.kind in (BROKEN_VM, LEFT_OFFLINE) or (fault.kind == GUEST_NODE and len(self._active) > 1)
        if fault.step is not None:
            self.schedule.action(fault.step)
        elif not is_consequence:
            self.schedule.omitted.append(f"the fault '{fault.text}'")

    def _end(self, text: str) -> None:
        number, fault = self._active.pop(text)
        self._ended_us[text] = wall_clock_us()
        self._recorder.say(f"  repaired: {fault.text}")
        self._recorder.end_fault(number)
        if fault.step is not None and (repair := fault.step.repair()) is not None:
            self.schedule.catch_up()
            self.schedule.action(repair)

    def _notice_recovery(self) -> None:
        clusters = self._recorder.clusters
        self._recorder.notice_recovery(lambda: not any(cluster.snapshot.unhealthy() for cluster in clusters))


def _guest_node_faults(cluster: ClusterEvidence) -> Iterator[VisibleFault]:
    """Yield the guest nodes that have stopped. One that hangs counts as running until its VM is reset."""
    for member in cluster.snapshot.members:
        for fault in process_faults(cluster.snapshot.definition, [member] if member.node else []):
            yield nested_node_fault(fault, cluster.silent_since_us.get(member.node))
