"""Injects a scenario's faults into a lab of processes or containers.

`orchestrator.operate.faults.injection` acts on the lab. This module adds what a scenario needs: it resolves
targets, tolerates a repeated kill or start, and remembers what to repair.

Injecting a fault either takes effect immediately or raises Failure. Operations are sent as requests without
waiting for the reply, which `model.scenario.replies` checks later. This module and the simulator both follow the
rules in `model.scenario.injection`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Coroutine, Iterable, Sequence
from contextlib import suppress
from typing import Any, Final, Protocol, TypeVar

from model import operations as op
from model.cluster.vocabulary import DrainStatus, NodeId, NodeState, NodeStatus
from model.errors import Exit, Failure
from model.links.table import AttackChangeKind
from model.scenario import guest_aims
from model.scenario.actions import Action, Submit, describe_action
from model.scenario.fault_domains import is_domain
from model.scenario.fault_fields import LEADER, OWNER_OF
from model.scenario.faults import (
    CrashArray,
    CrashNode,
    CutArrayPower,
    CutPeers,
    CutRoutes,
    DegradeLinks,
    Fault,
    FaultInVm,
    FreezeProcess,
    GuestFault,
    HealLinks,
    HideLun,
    KillAll,
    KillArray,
    KillBus,
    KillOrchestrator,
    KillProcess,
    KillWitness,
    PartitionNodes,
    PauseGuests,
    RepairAll,
    ResumeGuests,
    SplitGuests,
    StartAll,
    StartArray,
    StartBus,
    StartInMode,
    StartOption,
    StartProcess,
    StartWitness,
    TargetedFault,
    ThawProcess,
    target_of,
)
from model.scenario.injection import NodeRoles, no_such_role, readmissions
from model.scenario.link_changes import LinkFault
from model.scenario.replies import PollReply, RequestReply
from model.scenario.scenario import OK
from model.values import replace
from orchestrator.clients.stale_clients import StaleClients
from orchestrator.driver.driver import Driver
from orchestrator.driver.state import ProcessRole, ProcessState
from orchestrator.observe.observer import Observer
from orchestrator.observe.snapshot import Snapshot
from orchestrator.operate.faults import injection, vm_faults
from orchestrator.operate.faults.fault_domains import processes_of
from orchestrator.operate.faults.lun_masks import mask_lun
from orchestrator.operate.requests import ELECTION_S, OutgoingRequest

from .requests import StepRequests, reply_to
from .undo_log import UndoLog

RETRY_S: Final = 0.2
ROLE_TIMEOUT_S: Final = 5.0
"""How long a step that targets a node by its role, such as the leader, waits for some node to take that role."""

_T = TypeVar("_T")


class Orchestrator(Protocol):
    """The process that started a lab."""

    async def kill(self) -> None:
        """Send SIGKILL. May be called only once."""
        ...


class GuestCluster(Protocol):
    """The cluster that guests form, as a client sees it."""

    @property
    def members(self) -> Sequence[str]: ...

    async def leader(self) -> str:
        """Return the member that leads, or "" if that is unknown."""
        ...


class LabFaultInjector:
    """Injects faults into one lab. Call `end` to release its resources."""

    def __init__(
        self,
        driver: Driver,
        observer: Observer,
        progress: Callable[[str], None],
        orchestrator: Orchestrator | None = None,
    ) -> None:
        self._driver = driver
        self._observer = observer
        self._progress = progress
        self._orchestrator = orchestrator
        self.requests = StepRequests(observer)
        self.stale_clients = StaleClients(driver, observer)
        self.undo_log: UndoLog | None = None
        """It is set if the lab outlives the run."""
        self._tasks: set[asyncio.Task[Any]] = set()
        self.application: GuestCluster | None = None
        """It is set while a user's client knows the guests' members and leader."""
        self._masked: set[int] = set()
        self._paused: set[str] = set()
        self._has_paused_node = False
        self._owns_links = False
        """Whether a step has acted on links. If none has, the faults that the lab already had are kept."""
        self._effects = 0
        """How many faults have taken effect on a process, a link or a VM."""
        self._leaving: dict[str, asyncio.Task[RequestReply]] = {}
        self._last_request: asyncio.Task[RequestReply] | None = None
        self.other_side: tuple[str, ...] = ()
        """The nodes on the other side of the last partition."""

    async def end(self) -> None:
        """Cancel pending requests and close the clients."""
        await asyncio.sleep(0)  # a task that is cancelled before it starts would never await its request
        tasks = tuple(self._tasks)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        await self.stale_clients.close()

    # Targets

    async def resolve(self, target: str, taken: Collection[str] = ()) -> str:
        """Return the node name for a target, avoiding the names in `taken`. Raises Failure after ROLE_TIMEOUT_S."""
        loop = asyncio.get_running_loop()
        end = loop.time() + ROLE_TIMEOUT_S
        while not (found := _roles(await self._observer.poll_all()).resolve(target, taken)):
            if loop.time() >= end:
                raise Failure(Exit.NOT_FOUND, no_such_role(target), "wait for it in an earlier step")
            await asyncio.sleep(RETRY_S)
        return found

    async def with_vm_names(self, fault: GuestFault) -> GuestFault:
        """Return a fault with the names of its VMs in place of words such as "leader". Raises Failure."""
        # A split of only the application's members would leave them together, apart from the lab's other guests.
        is_each_alone = isinstance(fault, SplitGuests) and guest_aims.ALL in fault.vms
        if self.application is None or is_each_alone:
            return await vm_faults.with_vm_names(self._observer, fault)
        needs_leader = not {guest_aims.LEADER, guest_aims.MINORITY}.isdisjoint(fault.vms)
        leader = await self.application.leader() if needs_leader else ""
        vms = guest_aims.aimed_vms(self._driver.definition, fault.vms, self.application.members, leader)
        return replace(fault, vms=vms)

    def _id(self, name: str) -> NodeId:
        return next(node.id for node in self._driver.definition.nodes if node.name == name)

    async def _in_state(self, *states: ProcessState, role: ProcessRole | None = None) -> list[str]:
        members = await self._driver.members()
        return [m.name for m in members if m.state in states and (role is None or m.role is role)]

    # Faults

    def fault_state(self) -> object:
        """Return a value that differs before and after `inject` if the fault took effect."""
        return self._effects, set(self._masked)

    async def inject(self, fault: Action) -> None:
        """Inject a fault or submit an operation. Raises Failure if its target does not exist."""
        if isinstance(fault, Submit):
            await self._submit(fault.renamed({role: await self.resolve(role) for role in fault.roles()}, op.Ref.NODE))
            return
        fault = fault.as_step()
        if is_domain(target_of(fault)):
            await self._on_domain(fault)
            return
        if isinstance(fault, TargetedFault) and fault.needs_node():
            await self._on_node(replace(fault, target=await self.resolve(fault.target)))
            return
        if not isinstance(fault, PartitionNodes):
            self._progress(describe_action(fault))
        match fault:
            case FaultInVm():
                owner = await self.resolve(f"{OWNER_OF}{fault.target}")
                await self._apply(fault, owner)
            case GuestFault():
                await self._on_guests(await self.with_vm_names(fault))
            case PartitionNodes():
                await self._apply(await self._resolve_partition(fault.side))
            case HealLinks() | DegradeLinks() if fault.target:
                await self._apply(replace(fault, target=await self.resolve(fault.target)))
            case KillBus():
                await self._kill(f"bus-{fault.target}")
            case StartBus():
                await self._start(f"bus-{fault.target}")
            case KillArray() | CrashArray() | CutArrayPower():
                await self._kill("san")
            case HideLun():
                if "san" in await self._in_state(ProcessState.RUNNING):
                    await self._before(fault)
                    self._masked.add(fault.lun)
                    await injection.inject(fault, self._driver, self._observer)  # `_masked` shows the effect
            case StartArray():
                await self._start("san")
            case KillWitness():
                await self._kill("witness")
            case StartWitness():
                for name in await self._in_state(ProcessState.DEAD, role=ProcessRole.WITNESS):
                    await self._start(name)
            case KillAll():
                await asyncio.gather(*(self._kill(node.name) for node in self._driver.definition.nodes))
            case StartAll():
                await asyncio.gather(*(self._start(node.name) for node in self._driver.definition.nodes))
            case RepairAll():
                await self.repair_all()
            case KillOrchestrator():
                assert self._orchestrator is not None, "this scenario needs a detached orchestrator"
                await self._orchestrator.kill()
                self._effects += 1
            case _:
                await self._apply(fault)

    async def _on_domain(self, fault: Fault) -> None:
        """Inject a fault of a site or rack."""
        self._progress(describe_action(fault))
        cluster = self._driver.definition
        if fault.kind in (KillProcess, StartProcess):
            act = self._kill if isinstance(fault, KillProcess) else self._start
            await asyncio.gather(*(act(name) for name in processes_of(cluster, fault)))
        else:
            await self._apply(fault)

    async def _on_guests(self, fault: GuestFault) -> None:
        if isinstance(fault, PauseGuests):
            paused = {group.name for group in (await self._observer.poll()).groups if group.paused}
            running = tuple(vm for vm in fault.vms if vm not in paused)
            if not running:
                return
            fault = replace(fault, vms=running)  # what an operator has paused is not resumed at the end
            self._paused.update(running)
        await self._apply(fault)
        if isinstance(fault, ResumeGuests):
            self._paused.difference_update(fault.vms)

    async def _on_node(self, fault: TargetedFault) -> None:
        self._progress(describe_action(fault))
        name = fault.target
        match fault:
            case KillProcess() | CrashNode():
                await self._kill(name)
            case StartProcess() | StartInMode():
                await self._start(name, fault.mode)
            case FreezeProcess():
                if name in await self._in_state(ProcessState.RUNNING):
                    await self.stale_clients.connect(self._id(name))
                    await self._apply(FreezeProcess(name))
            case ThawProcess():
                await self._thaw(name)
            case CutRoutes() | CutPeers():
                side = [await self.resolve(target) for target in fault.side]
                await self._apply(replace(fault, side=tuple(side)))
            case _:
                await self._apply(fault)

    async def _apply(self, fault: Fault, owner: str = "") -> None:
        """Pass a fault with resolved targets to its handler. `owner` is the node of the VM that it targets, if any."""
        self._owns_links |= isinstance(fault, LinkFault)
        scale = self._driver.definition.properties.time_scale
        await self._before(fault)
        result = await injection.inject(
            fault, self._driver, self._observer, owner=owner, advise=False, time_scale=scale
        )
        if result.changed:
            self._effects += 1
        await self._after(fault)

    async def _before(self, action: Fault | op.Operation) -> None:
        if self.undo_log is not None:
            await self.undo_log.before(action)

    async def _after(self, action: Fault | op.Operation) -> None:
        if self.undo_log is not None:
            await self.undo_log.after(action)

    async def _kill(self, name: str) -> None:
        if name in await self._in_state(ProcessState.RUNNING, ProcessState.FROZEN):
            await self._apply(KillProcess(name))

    async def _start(self, name: str, mode: StartOption = "normal") -> None:
        if name in self._leaving:
            await asyncio.wait((self._leaving.pop(name),))  # let a pending stop finish first
        if name in await self._in_state(ProcessState.DEAD):
            await self._apply(StartProcess(name, mode))

    async def _thaw(self, name: str) -> None:
        if name in await self._in_state(ProcessState.FROZEN):
            await self.stale_clients.replay_writes(self._id(name))
            await self._apply(ThawProcess(name))

    async def _resolve_partition(self, targets: Iterable[str]) -> PartitionNodes:
        """Return the partition with one node for every target, and remember its other side."""
        side: list[str] = []
        for target in targets:
            side.append(await self.resolve(target, side))
        nodes = self._driver.definition.nodes
        here = [node for node in nodes if node.name in side]
        there = [node for node in nodes if node.name not in side]
        if not here or not there:
            raise Failure(
                Exit.USAGE,
                "a partition needs nodes on both sides",
                "`side` must name at least one node, but not all of them",
            )
        self.other_side = tuple(node.name for node in there)
        self._progress(f"partition: {', '.join(side)} from {', '.join(self.other_side)}")
        return PartitionNodes(tuple(side))

    # Operator requests

    def _later(self, work: Coroutine[None, None, _T], name: str) -> asyncio.Task[_T]:
        task = asyncio.create_task(work, name=name)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    @property
    def last_reply(self) -> PollReply:
        """Polls the reply to the latest operation."""
        task = self._last_request
        return lambda: task.result() if task is not None and task.done() else None

    async def _reply(self, operation: op.Operation, request: Awaitable[RequestReply]) -> RequestReply:
        reply = await request
        self._progress(f"request {reply}")
        if reply.code == OK:
            await self._after(operation)
        return reply

    async def _submit(self, submit: Submit) -> None:
        """Send the request of a step in the background. With `retry`, wait for its reply."""
        self._progress(describe_action(submit))
        if self._has_paused_node and not submit.retry:  # the election would interrupt the only attempt
            with suppress(Failure):
                await self._observer.until(_has_no_handover, "a drained leader to hand over", ELECTION_S)
        self._has_paused_node |= submit.kind is op.Pause
        at = None if submit.retry and not submit.via else await self._receiver(submit.receiver)
        await self._before(submit.operation)
        request = await self.requests.prepared(submit, at)
        self._last_request = self._later(self._reply(submit.operation, request), "a step's request")
        if at is not None and submit.kind in (op.Stop, op.Shutdown):
            self._leaving[self._driver.definition.node_name(at)] = self._last_request
        if submit.retry:
            await self._last_request

    async def _receiver(self, target: str) -> NodeId:
        """Return the node to which a request goes. If `target` names no node, the leader will refuse the request."""
        name, nodes = (await self.resolve(target)).lower(), self._driver.definition.nodes
        found = next((node.id for node in nodes if name in (node.name.lower(), str(node.id))), None)
        return found or self._id(await self.resolve(LEADER))

    # Repair

    async def repair_all(self, *, start: bool = True) -> None:
        """Do what `undo_faults` does, and put all nodes and volumes back into service in the background."""
        self._owns_links = True
        self._later(self._readmit_all(await self.undo_faults(start=start)), "resume all nodes")

    async def undo_faults(self, *, start: bool) -> set[str]:
        """Repair all links and thaw every process. If `start` is set, start the dead processes, and return them."""
        can_heal = await self._in_state(ProcessState.RUNNING, role=ProcessRole.NODE)  # containers store the faults
        if self._owns_links and can_heal:
            await self._apply(HealLinks())
        for name in await self._in_state(ProcessState.FROZEN):
            await self._thaw(name)
        starting = {*await self._in_state(ProcessState.DEAD), *self._leaving} if start else ()
        await asyncio.gather(*(self._start(name) for name in sorted(starting)))
        if self._owns_links and not can_heal:
            await self._apply(HealLinks())
        for lun in sorted(self._masked):
            if "san" in await self._in_state(ProcessState.RUNNING):
                self._masked.discard(lun)
                await mask_lun(self._observer, lun, masked=False)
                if self.undo_log is not None:
                    await self.undo_log.forget(AttackChangeKind.HIDE_LUN, str(lun))
        if self._paused and (await self._observer.poll_all()).quorum:
            await self._on_guests(ResumeGuests(tuple(sorted(self._paused))))
        return set(starting)

    async def _readmit_all(self, joining: set[str]) -> None:
        """Resume paused nodes, re-add evicted nodes and clear all quarantines, retrying until nothing is left to do.

        A new leader briefly reports a stale database, so two consecutive polls must confirm the result. A node shows
        that it is paused only once it has joined, so the processes in `joining` are awaited unless they die again.
        """
        clear = 0
        while clear < 2:
            best = (await self._observer.poll_all()).best
            rows = best.nodes if best is not None and best.quorum else ()
            requests = readmissions(
                paused=(row.name for row in rows if row.state is NodeState.PAUSED),
                evicted=(row.name for row in rows if row.outside),
                quarantined=(row.name for row in rows if row.status is NodeStatus.QUARANTINED),
                volumes=best.volumes if best is not None and rows else (),
            )
            if rows:
                joining &= {row.name for row in rows if not row.active}
                joining -= set(await self._in_state(ProcessState.DEAD))
            clear = clear + 1 if rows and not requests and not joining else 0
            for request in requests:
                await self._reply(request, reply_to(OutgoingRequest(self._observer, request).once()))
            await asyncio.sleep(RETRY_S)


def _roles(snapshot: Snapshot) -> NodeRoles:
    best, replies, name = snapshot.best, snapshot.replies, snapshot.node_name
    return NodeRoles(
        nodes=[node.name for node in snapshot.definition.nodes],
        running=[name(node) for node in sorted(replies)],
        # Followers keep reporting a dead node as the leader until they detect its failure.
        leader=name(best.leader) if best is not None and best.leader in replies else "",
        witness_holder=snapshot.witness_holder or "",
        owners={group.name: name(group.owner) for group in snapshot.groups if group.owner},
    )


def _has_no_handover(snapshot: Snapshot) -> bool:
    """Return False while Cluster Group leaves the leader, or is about to because its drain has ended."""
    best = snapshot.best
    if best is None:
        return True
    leader = next((node for node in best.nodes if node.id == best.leader), None)
    is_drained = leader is not None and leader.drain is DrainStatus.COMPLETED
    has_successor = any(node.state is NodeState.UP and node.weight for node in best.nodes)
    return not best.core.moving_to and not (is_drained and has_successor)
