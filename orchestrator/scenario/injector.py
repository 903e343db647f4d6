"""Injects a scenario's faults into a lab of processes or containers.

`orchestrator.operate.faults.injection` acts on the lab. This module adds what a scenario needs: it resolves
targets, tolerates a repeated kill or start, and remembers what to repair.

Injecting a fault either takes effect immediately or raises Failure. Operations are sent as requests without
waiting for the reply, which `model.scenario.replies` checks later. This module and the simulator both follow the
rules in `model.scenario.injection`.
"""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from typing import Any, Final, Protocol

from model import operations as op
from model.cluster.vocabulary import DrainStatus, NodeId, NodeState, NodeStatus
from model.errors import Exit, Failure
from model.lab.lab import LAB_TIME_SCALE
from model.links.table import LinkRule, unexpired
from model.scenario import guest_aims, targets
from model.scenario.actions import Action, Submit, describe_action
from model.scenario.faults import (
    BreakVm,
    CutGuestPower,
    CutLinks,
    Fault,
    FreezeProcess,
    GuestFault,
    HealLinks,
    KillApplications,
    KillProcess,
    LinkFault,
    PartitionNodes,
    PauseGuests,
    ProcessFault,
    RepairAll,
    ResumeGuests,
    SplitGuests,
    StartProcess,
    ThawProcess,
)
from model.scenario.injection import ROLE_TIMEOUT_S, NodeRoles, NoSuchRole, OwedRepairs, readmissions
from model.scenario.link_changes import affected_links, with_links_restored
from model.scenario.replies import PollReply, RequestReply
from model.scenario.scenario import OK
from model.scenario.targets import LEADER, OWNER_OF, is_role
from model.status.view import View
from model.values import replace
from orchestrator.clients.stale_clients import StaleClients
from orchestrator.driver import link_sync
from orchestrator.driver.chaos import FaultsDisabled
from orchestrator.driver.driver import Driver
from orchestrator.driver.state import ProcessRole, ProcessState
from orchestrator.observe.observer import Observer
from orchestrator.observe.snapshot import Snapshot
from orchestrator.operate.faults import fault_domains, injection, vm_faults
from orchestrator.operate.requests import ELECTION_S, OutgoingRequest
from runs.chaos.lab import ApplicationUnderTest

from .requests import StepRequests, reply_to
from .undo_log import UndoLog

RETRY_S: Final = 0.2


class Orchestrator(Protocol):
    """The process that started a lab."""

    async def kill(self) -> None:
        """Send SIGKILL. May be called only once."""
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
        self.application: ApplicationUnderTest | None = None
        """It is set while a user's client knows the guests' members and leader."""
        self.owed = OwedRepairs()
        self.earlier_links: tuple[LinkRule, ...] | None = None
        """The link faults from before the run. If they are set, a repair undoes only the run's own changes."""
        self._changed_links: list[LinkRule] = []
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

    async def resolve(self, action: Action) -> Action:
        """Return a fault or operation with node names in place of roles. Raises Failure after ROLE_TIMEOUT_S."""
        names = action.roles() if isinstance(action, Submit) else action.nodes()
        if not any(map(is_role, names)):
            return action
        return await self._with_roles(lambda roles: roles.resolved(action))

    async def node(self, target: str) -> str:
        """Return the name of the node with a role, or any other name as it is. Raises Failure as `resolve` does."""
        return await self._with_roles(lambda roles: roles.node(target)) if is_role(target) else target

    async def _with_roles[T](self, look_up: Callable[[NodeRoles], T]) -> T:
        loop = asyncio.get_running_loop()
        end = loop.time() + ROLE_TIMEOUT_S * max(LAB_TIME_SCALE, self._driver.definition.properties.time_scale)
        while True:
            try:
                return look_up(_roles(await self._observer.poll_all()))
            except NoSuchRole:
                if loop.time() >= end:
                    raise
            await asyncio.sleep(RETRY_S)

    async def with_vm_names(self, fault: GuestFault) -> GuestFault:
        """Return a fault with the names of its VMs in place of words such as "leader". Raises Failure."""
        # A split of only the application's members would leave them together, apart from the lab's other guests.
        is_each_alone = isinstance(fault, SplitGuests) and guest_aims.ALL in fault.vms
        if self.application is None or is_each_alone:
            return await vm_faults.with_vm_names(self._observer, fault)
        needs_leader = not {guest_aims.LEADER, guest_aims.MINORITY}.isdisjoint(fault.vms)
        leader = await self.application.leader() if needs_leader else ""
        vms = guest_aims.aimed_vms(self._driver.definition, fault.vms, self.application.members, leader)
        if guest_aims.ALL in fault.vms and not isinstance(fault, KillApplications):
            every_guest = await vm_faults.with_vm_names(self._observer, replace(fault, vms=(guest_aims.ALL,)))
            vms = tuple(dict.fromkeys((*vms, *every_guest.vms)))  # a VM behind the members may hold their data
        return replace(fault, vms=vms)

    def _id(self, name: str) -> NodeId:
        return next(node.id for node in self._driver.definition.nodes if node.name == name)

    async def _in_state(self, *states: ProcessState, role: ProcessRole | None = None) -> list[str]:
        members = await self._driver.members()
        return [m.name for m in members if m.state in states and (role is None or m.role is role)]

    # Faults

    def fault_state(self) -> object:
        """Return a value that differs before and after `inject` if the fault took effect."""
        return self._effects

    async def inject(self, action: Action) -> None:
        """Inject a fault or submit an operation. Raises Failure if its target does not exist."""
        action = await self.resolve(action)
        self._progress(describe_action(action))
        cluster = self._driver.definition
        match action:
            case Submit():
                await self._submit(action)
            case KillProcess(targets.ORCHESTRATOR):
                assert self._orchestrator is not None, "this scenario needs a detached orchestrator"
                await self._orchestrator.kill()
                self._effects += 1
            case ProcessFault():
                parts = tuple(action.parts(cluster))
                if isinstance(action, KillProcess):
                    await fault_domains.halt(self._driver, [part.target for part in parts])
                await asyncio.gather(*map(self._change_process, parts))
            case BreakVm():
                owner = await self.node(OWNER_OF + action.target)
                if owner not in await self._in_state(ProcessState.RUNNING):
                    frozen_host = owner if owner in await self._in_state(ProcessState.FROZEN) else ""
                    raise Failure(Exit.NOT_FOUND, guest_aims.why_unbreakable(action.target, frozen_host))
                await self._apply(action, owner)
            case GuestFault():
                if isinstance(action, PauseGuests | ResumeGuests | CutGuestPower):
                    await self.node(LEADER)  # these are requests, and the election may change which VMs run
                await self._on_guests(await self.with_vm_names(action))
            case PartitionNodes():
                self.other_side = action.other_side(cluster)
                await self._apply(action)
            case CutLinks() if action.nodes():
                await self._cut(action)
            case RepairAll():
                await self.repair_all()
            case _:
                await self._apply(action)

    async def _cut(self, fault: CutLinks) -> None:
        """Cut those of a node's links that exist. A role may stand for the node itself, which a command refuses."""
        cuts = [replace(fault, links=(link,)) for link in fault.links]
        links = tuple(cut.links[0] for cut in cuts if cut.selected(self._driver.definition)[0].ends)
        if links:
            await self._apply(replace(fault, links=links))

    async def _on_guests(self, fault: GuestFault) -> None:
        if isinstance(fault, PauseGuests):  # what an operator has paused is not resumed at the end
            paused = {group.name for group in (await self._observer.poll()).groups if group.paused}
            fault = PauseGuests(tuple(vm for vm in fault.vms if vm not in paused))
        if fault.vms:
            await self._apply(fault)

    async def _change_process(self, fault: ProcessFault) -> None:
        """Inject a fault of one process, unless that is in another state. A command would refuse it then."""
        if isinstance(fault, StartProcess) and fault.target in self._leaving:
            await asyncio.wait((self._leaving.pop(fault.target),))  # let a pending stop finish first
        if not await injection.changes_state(self._driver, fault):
            return
        if isinstance(fault, FreezeProcess) and fault.nodes():
            await self.stale_clients.connect(self._id(fault.target))
        if isinstance(fault, ThawProcess) and fault.nodes():
            await self.stale_clients.replay_writes(self._id(fault.target))
        await self._apply(fault)

    async def _apply(self, fault: Fault, owner: str = "") -> None:
        """Pass a fault with resolved targets to its handler. `owner` is the node of the VM that it targets, if any."""
        cluster = self._driver.definition
        if isinstance(fault, LinkFault):
            self._owns_links = True
            self._changed_links += affected_links(cluster, self._driver.link_store.read().rules, fault)
        self.owed.add(fault, cluster)
        await self._before(fault)
        scale = cluster.properties.time_scale
        try:
            result = await injection.inject(
                fault, self._driver, self._observer, owner=owner, advise=False, time_scale=scale, boot_wait_s=0
            )
        except Failure as error:
            is_of_the_lab = isinstance(fault, ProcessFault | LinkFault) or isinstance(error, FaultsDisabled)
            if error.status is not Exit.REFUSED or is_of_the_lab:
                raise
            # It has nothing to act on, which fails a step as it does in the simulator.
            raise Failure(Exit.NOT_FOUND, error.text, error.remedy) from None
        if result.changed:
            self._effects += 1
        self.owed.settle(fault, cluster)
        await self._after(fault)

    async def _before(self, action: Action) -> None:
        if self.undo_log is not None:
            await self.undo_log.before(action)

    async def _after(self, action: Action) -> None:
        if self.undo_log is not None:
            await self.undo_log.after(action)

    # Operator requests

    def _later[T](self, work: Coroutine[None, None, T], name: str) -> asyncio.Task[T]:
        task = asyncio.create_task(work, name=name)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    @property
    def last_reply(self) -> PollReply:
        """Polls the reply to the latest operation."""
        task = self._last_request
        return lambda: task.result() if task is not None and task.done() else None

    async def until_answered(self) -> None:
        """Wait for the reply to the latest operation."""
        if self._last_request is not None:
            await self._last_request

    async def _reply(self, operation: op.Operation, request: Awaitable[RequestReply]) -> RequestReply:
        reply = await request
        self._progress(f"request {reply}")
        if reply.code == OK:
            await self._after(Submit(operation))
            with suppress(Failure):  # the next step needs the new sites and names, which a poll caches
                await self._observer.poll_all()
        return reply

    async def _submit(self, submit: Submit) -> None:
        """Send the request of a step in the background. With `retry`, wait for its reply."""
        if self._has_paused_node and not submit.retry:  # the election would interrupt the only attempt
            with suppress(Failure):
                await self._observer.until(_has_no_handover, "a drained leader to hand over", ELECTION_S)
        self._has_paused_node |= submit.kind is op.Pause
        at = None if submit.retry and not submit.via else await self._receiver(submit.receiver)
        await self._before(submit)
        self.owed.submitted(submit)
        request = await self.requests.prepared(submit, at, self.owed.unchecked_luns(submit))
        self._last_request = self._later(self._reply(submit.operation, request), "a step's request")
        if at is not None and submit.kind in (op.Stop, op.Shutdown):
            self._leaving[self._driver.definition.node_name(at)] = self._last_request
        if submit.retry:
            await self._last_request

    async def _receiver(self, target: str) -> NodeId:
        """Return the node to which a request goes. If `target` names no node, the leader will refuse the request."""
        name, nodes = (await self.node(target)).lower(), self._driver.definition.nodes
        found = next((node.id for node in nodes if name in (node.name.lower(), str(node.id))), None)
        return found or self._id(await self.node(LEADER))

    # Repair

    async def repair_all(self, *, start: bool = True) -> None:
        """Do what `undo_faults` does, and put all nodes and volumes back into service in the background."""
        self._owns_links = True
        self.owed.begin_repair()
        self._later(self._readmit_all(await self.undo_faults(start=start)), "resume all nodes")

    async def undo_faults(self, *, start: bool) -> set[str]:
        """Repair all links and thaw every process. If `start` is set, start the dead processes, and return them."""
        can_heal = await self._in_state(ProcessState.RUNNING, role=ProcessRole.NODE)  # containers store the faults
        if self._owns_links and can_heal:
            await self._heal_links()
        for name in await self._in_state(ProcessState.FROZEN):
            await self._change_process(ThawProcess(name))
        starting = {*await self._in_state(ProcessState.DEAD), *self._leaving} if start else ()
        await asyncio.gather(*(self._change_process(StartProcess(name)) for name in sorted(starting)))
        if self._owns_links and not can_heal:
            await self._heal_links()
        for repair in self.owed:
            with suppress(Failure):  # it stays owed, which fails the recovery, and the run's claim keeps it
                await self._apply(repair)
        return set(starting)

    async def _heal_links(self) -> None:
        earlier = self.earlier_links
        if earlier is None:
            await self._apply(HealLinks())
            return

        def restore(rules: tuple[LinkRule, ...], now: int) -> tuple[LinkRule, ...]:
            return with_links_restored(rules, unexpired(earlier, now), self._changed_links)

        await link_sync.change(self._driver, restore)
        self._changed_links.clear()
        if self.undo_log is not None:
            await self.undo_log.forget_links()

    async def _readmit_all(self, joining: set[str]) -> None:
        """Resume paused nodes, re-add evicted nodes and clear all quarantines, retrying until nothing is left to do.

        A new leader briefly reports a stale database, so two consecutive polls must confirm the result. A node shows
        that it is paused only once it has joined, so the processes in `joining` are awaited unless they die again.
        """
        clear = 0
        while clear < 2:
            best = (await self._observer.poll_all()).best
            rows = best.nodes if best is not None and best.quorum else ()
            requests = self.owed.still_due(readmissions_in(best))
            if rows:
                joining &= {row.name for row in rows if not row.active}
                joining -= set(await self._in_state(ProcessState.DEAD))
            clear = clear + 1 if rows and not requests and not joining else 0
            for request in requests:
                await self._reply(request, reply_to(OutgoingRequest(self._observer, request).once()))
            await asyncio.sleep(RETRY_S)


def readmissions_in(best: View | None) -> list[op.Operation]:
    """Return the `readmissions` for the state that a node reports. There are none without quorum."""
    if best is None or not best.quorum:
        return []
    return readmissions(
        paused=(row.name for row in best.nodes if row.state is NodeState.PAUSED),
        evicted=(row.name for row in best.nodes if row.outside),
        quarantined=(row.name for row in best.nodes if row.status is NodeStatus.QUARANTINED),
        hung=(row.name for row in best.nodes if row.migrations_hang),
        volumes=best.volumes,
    )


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
