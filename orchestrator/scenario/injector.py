"""Performs the faults of a scenario on a lab of processes or containers.

Does at once what a fault says, or says why it cannot. Faults that an operator makes become a request to a node,
which is not waited for: what becomes of it is for the story to expect.

`Wires` remembers what the story has cut and degraded, and tells nodes. A process that died has forgotten its cuts, and
a frozen one cannot be told: both are told as soon as they run.
"""

from __future__ import annotations

import asyncio
import tempfile
from collections.abc import Callable, Coroutine, Iterable
from dataclasses import replace
from pathlib import Path
from typing import Final, Protocol

from hvcluster.v1 import node_pb2
from hvcluster.v1 import node_pb2 as pb
from model.cluster.vocabulary import US_PER_MS, NodeId
from model.scenario.faults import (
    A_FOLLOWER,
    HOLDER,
    LEADER,
    OWNER_OF,
    VM_FAULTS,
    WITH_LINK,
    Direction,
    Fault,
    FaultKind,
)
from orchestrator.clients.probe import Probe
from orchestrator.clients.stale_clients import StaleClients
from orchestrator.disks import checkpoint
from orchestrator.driver.driver import Cut, Driver, How, Quality, Way, Wire
from orchestrator.driver.state import Life, Role
from orchestrator.errors import Exit, Failure
from orchestrator.observe.observer import Observer
from orchestrator.observe.snapshot import Snapshot
from orchestrator.operate import faults

# ----------------------------------------------------------------------------------------------------------------------
# Takes and restores the checkpoints of a story on real processes: one file for each VM.
#
# Does what `hvc checkpoint vm` and `hvc restore vm` do. What clients wrote after a checkpoint is gone with a restore,
# and does not count as lost.


class Checkpoints:
    """The newest checkpoint of each VM. `clients`: those who write to the VMs meanwhile."""

    def __init__(self, observer: Observer) -> None:
        self._observer = observer
        self._folder: tempfile.TemporaryDirectory[str] | None = None
        self._known: dict[str, dict[str, int]] = {}
        self.clients: Probe | None = None

    async def take(self, vm: str) -> None:
        """Write a VM to its file. Raises Failure."""
        if self._folder is None:
            self._folder = tempfile.TemporaryDirectory(prefix="hvcluster-checkpoints-")

        def offline(_: int) -> None:
            if self.clients is not None:
                self._known[vm] = dict(self.clients.seen[vm].acknowledged)

        await checkpoint.checkpoint(self._observer, vm, Path(self._folder.name) / f"{vm}.vhd", offline, force=True)

    async def restore(self, vm: str) -> None:
        """Put a VM back to its file. Raises Failure."""
        if self._folder is None:
            raise Failure(Exit.USAGE, f"{vm} has no checkpoint", "write `checkpoint_vm` before `restore_vm`")

        def offline(_: int) -> None:
            if self.clients is not None:
                self.clients.seen[vm].acknowledged = dict(self._known[vm])

        await checkpoint.restore(self._observer, vm, Path(self._folder.name) / f"{vm}.vhd", offline)

    def end(self) -> None:
        """Remove all files."""
        if self._folder is not None:
            self._folder.cleanup()


# ----------------------------------------------------------------------------------------------------------------------
# The faults.


def request_of(fault: Fault, node: int = 0) -> pb.OperatorRequest | None:
    """The operator's request that a fault stands for; None for other faults. `node`: the target's id, if it is one."""
    word, target = fault.kind, fault.target
    match word:
        case FaultKind.MOVE:
            return pb.OperatorRequest(move_group=pb.MoveGroupRequest(group=target, type=fault.type))
        case FaultKind.CANCEL_MOVE:
            return pb.OperatorRequest(cancel_move=pb.CancelMoveRequest(group=target))
        case FaultKind.OFFLINE | FaultKind.ONLINE:
            online = word is FaultKind.ONLINE
            return pb.OperatorRequest(set_group_online=pb.SetGroupOnlineRequest(group=target, online=online))
        case FaultKind.OFFLINE_RESOURCE | FaultKind.ONLINE_RESOURCE:
            online = word is FaultKind.ONLINE_RESOURCE
            return pb.OperatorRequest(set_resource_online=pb.SetResourceOnlineRequest(resource=target, online=online))
        case FaultKind.FAIL_RESOURCE:
            return pb.OperatorRequest(fail_resource=pb.FailResourceRequest(resource=target))
        case FaultKind.USE_WITNESS:
            return pb.OperatorRequest(set_quorum=pb.SetQuorumRequest(witness=bool(fault.amount), only=fault.amount > 1))
        case FaultKind.SET_PROPERTY:
            wanted = pb.SetClusterPropertyRequest(name=target, value=int(fault.amount))
            return pb.OperatorRequest(set_cluster_property=wanted)
        case FaultKind.PAUSE | FaultKind.DRAIN | FaultKind.RESUME:
            pauses, drains = word is not FaultKind.RESUME, word is FaultKind.DRAIN
            pause = pb.SetNodePausedRequest(node=node, paused=pauses, drain=drains)
            return pb.OperatorRequest(set_node_paused=pause)
        case FaultKind.SET_WEIGHT:
            vote = pb.SetNodeWeightRequest(node=node, weight=int(fault.amount))
            return pb.OperatorRequest(set_node_weight=vote)
        case FaultKind.EVICT:
            return pb.OperatorRequest(evict_node=pb.EvictNodeRequest(node=node, force=True))
        case FaultKind.ADD_NODE:
            return pb.OperatorRequest(add_node=pb.AddNodeRequest(node=node))
        case _:
            return None


PERFECT = Quality()


class Wires:
    """All wires of all nodes of one lab. Nodes are meant by name."""

    def __init__(self, driver: Driver) -> None:
        self._driver = driver
        self._ids = {node.name: str(node.id) for node in driver.definition.nodes}
        self._wanted: dict[str, list[Cut]] = {}
        self._told: dict[str, list[Cut]] = {}
        self.quality = PERFECT

    async def cut(self, name: str, cuts: Iterable[Cut]) -> None:
        """Cut a node from wires."""
        self._wanted.setdefault(name, []).extend(cuts)
        await self._tell(name)

    async def heal(self, name: str = "") -> None:
        """Heal every wire of a node, or all wires of all."""
        if name:
            self._wanted.pop(name, None)
            self._wanted = {other: self._without(other, cuts, name) for other, cuts in self._wanted.items()}
        else:
            self._wanted.clear()
        await asyncio.gather(*(self._tell(other) for other in self._ids))

    def _without(self, owner: str, cuts: list[Cut], healed: str) -> list[Cut]:
        """What is left of a node's cuts when the direct wire to another one is healed."""
        left: list[Cut] = []
        for cut in cuts:
            if cut.wire is not Wire.PEERS:
                left.append(cut)
                continue
            names = [cut.name] if cut.name else [number for name, number in self._ids.items() if name != owner]
            left += [Cut(Wire.PEERS, number, cut.way) for number in names if number != self._ids[healed]]
        return left

    async def degrade(self, quality: Quality) -> None:
        """Let all wires work that well from now on."""
        if quality == self.quality:
            return
        self.quality = quality
        await asyncio.gather(*(self._say(name, self._driver.degrade(name, quality)) for name in await self._running()))

    async def woken(self, name: str) -> None:
        """A process runs again: tell it everything."""
        if self.quality != PERFECT:
            await self._say(name, self._driver.degrade(name, self.quality))
        await self._bring(name, forgotten=True)

    async def _tell(self, name: str) -> None:
        """Tell a node what has changed; one that does not run is told when it does."""
        if self._wanted.get(name, []) != self._told.get(name, []) and name in await self._running():
            await self._bring(name, forgotten=False)

    async def _bring(self, name: str, *, forgotten: bool) -> None:
        """Bring a node's own cuts to what is wanted. `forgotten`: it may know nothing of what it was told."""
        wanted, told = list(self._wanted.get(name, [])), self._told.get(name, [])
        if any(cut not in wanted for cut in told):
            await self._say(name, self._driver.heal(name, None))
            told = []
        for cut in wanted:
            if forgotten or cut not in told:
                await self._say(name, self._driver.cut(name, cut))
        self._told[name] = wanted

    async def _say(self, name: str, word: Coroutine[None, None, None]) -> None:
        """Tell a node one thing; a failure does not count if the node has ended since it was looked at."""
        try:
            await word
        except Failure:
            if name in await self._running():
                raise

    async def _running(self) -> list[str]:
        return [m.name for m in await self._driver.members() if m.node and m.life is Life.RUNNING]


LOOKS: Final = 3
MESSAGE_US: Final = 1_100
"""What a message between nodes takes in the simulator, on average: a slowness is told in multiples of it."""
RESUME_EVERY_S: Final = 0.2
DUTY_S: Final = 5.0
"""How long a story waits for somebody who leads or holds the witness: real nodes are slower than simulated ones."""

_WAYS: Final = {Direction.BOTH: Way.BOTH, Direction.OUT: Way.OUT, Direction.IN: Way.IN}
_CUTS: Final = {
    FaultKind.CUT_BUSES: Wire.BUS,
    FaultKind.CUT_PEERS: Wire.PEERS,
    FaultKind.CUT_ARRAY: Wire.ARRAY,
    FaultKind.CUT_WITNESS: Wire.WITNESS,
    FaultKind.CUT_NETWORK: Wire.NETWORK,
}


class Orchestrator(Protocol):
    """Whatever started a lab and may be killed."""

    async def kill(self) -> None:
        """SIGKILL, once."""
        ...


async def poll_all(observer: Observer) -> Snapshot:
    """A snapshot with every running node in it, as far as a few looks can give one: silence is no answer."""
    snapshot = await observer.poll()
    for _ in range(LOOKS):
        alive = {m.node for m in snapshot.members if m.node and m.life is Life.RUNNING}
        if alive <= snapshot.replies.keys():
            break
        snapshot = await observer.poll()
    return snapshot


class FaultInjector:
    """Injects faults into one lab. `end` lets go of everything it still holds."""

    def __init__(
        self,
        driver: Driver,
        observer: Observer,
        tell: Callable[[str], None],
        orchestrator: Orchestrator | None = None,
    ) -> None:
        self._driver = driver
        self._observer = observer
        self._say = tell
        self._orchestrator = orchestrator
        self._wires = Wires(driver)
        self.checkpoints = Checkpoints(observer)
        self.stale_clients = StaleClients(driver, observer)
        self._scale = driver.definition.properties.time_scale
        self._asked: set[asyncio.Task[None]] = set()
        self._leaving: dict[str, asyncio.Task[None]] = {}
        self.other_side: tuple[str, ...] = ()
        """Names of the nodes that the last partition did not name."""

    async def end(self) -> None:
        """Wait for no request any more, remove the checkpoints, and close the connections of old clients."""
        tasks = tuple(self._asked)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        self.checkpoints.end()
        await self.stale_clients.end()

    # who

    async def resolve(self, target: str, taken: Iterable[str] = ()) -> str:
        """A node by its name or by what it does; another running one if that is taken. Raises Failure."""
        loop = asyncio.get_running_loop()
        end = loop.time() + DUTY_S
        while not (found := await self._named(target, taken)):
            if loop.time() >= end:
                raise Failure(Exit.NOT_FOUND, f"there is no {target!r} now", "wait for it in a step before")
            await asyncio.sleep(RESUME_EVERY_S)
        return found

    async def _named(self, target: str, taken: Iterable[str]) -> str:
        snapshot = await poll_all(self._observer)
        found = _by_duty(snapshot, target)
        if found in taken:
            running = sorted((m.node, m.name) for m in snapshot.members if m.node and m.life is Life.RUNNING)
            found = next((name for _, name in running if name not in taken), "")
        return found

    def _id(self, name: str) -> NodeId:
        return next(node.id for node in self._driver.definition.nodes if node.name == name)

    async def _of_life(self, *lives: Life, role: Role | None = None) -> list[str]:
        members = await self._driver.members()
        return [m.name for m in members if m.life in lives and (role is None or m.role is role)]

    # what

    async def inject(self, fault: Fault) -> None:
        """Make one fault. Raises Failure where there is nobody to do it to."""
        word = fault.kind
        if word in _ON_A_NODE:
            await self._on_node(await self.resolve(fault.target), fault)
            return
        if word is not FaultKind.PARTITION:
            self._say(_sentence(fault, fault.target))
        asked = request_of(fault)
        if asked is not None:
            await self._ask(fault, asked)
            return
        match word:
            case _ if word in VM_FAULTS:
                owner = await self.resolve(f"{OWNER_OF}{fault.target}")
                await faults.break_on(self._driver, owner, fault.target, VM_FAULTS[word])
            case FaultKind.CHECKPOINT_VM:
                await self.checkpoints.take(fault.target)
            case FaultKind.RESTORE_VM:
                await self.checkpoints.restore(fault.target)
            case FaultKind.PARTITION:
                await self._partition(fault.side)
            case FaultKind.HEAL:
                await self._wires.heal(await self.resolve(fault.target) if fault.target else "")
            case FaultKind.LOSS:
                await self._wires.degrade(replace(self._wires.quality, loss=fault.amount))
            case FaultKind.DUPLICATION:
                await self._wires.degrade(replace(self._wires.quality, doubling=fault.amount))
            case FaultKind.SLOWDOWN:
                late_us = int((fault.amount - 1.0) * MESSAGE_US * self._scale)
                await self._wires.degrade(replace(self._wires.quality, message_delay_us=late_us))
            case FaultKind.SAN_SLOW:
                slow_us = int(fault.amount * US_PER_MS * self._scale)
                await self._wires.degrade(replace(self._wires.quality, array_delay_us=slow_us))
            case FaultKind.BUS_KILL:
                await self._kill(f"bus-{fault.target}")
            case FaultKind.BUS_START:
                await self._start(f"bus-{fault.target}")
            case FaultKind.SAN_KILL | FaultKind.SAN_CRASH | FaultKind.SAN_POWER_LOSS:
                await self._kill("san")
            case FaultKind.SAN_START:
                await self._start("san")
            case FaultKind.WITNESS_KILL:
                await self._kill("witness")
            case FaultKind.WITNESS_START:
                await self._start("witness")
            case FaultKind.WITNESS_SLOW:
                slow_us = int(fault.amount * US_PER_MS * self._scale)
                await self._wires.degrade(replace(self._wires.quality, witness_delay_us=slow_us))
            case FaultKind.KILL_ALL:
                await asyncio.gather(*(self._kill(node.name) for node in self._driver.definition.nodes))
            case FaultKind.START_ALL:
                await asyncio.gather(*(self._start(node.name) for node in self._driver.definition.nodes))
            case FaultKind.REPAIR:
                await self.repair_all()
            case FaultKind.ORCHESTRATOR_KILL:
                assert self._orchestrator is not None, "a lab of such a scenario has an orchestrator of its own"
                await self._orchestrator.kill()
            case _:
                raise AssertionError(f"{word} is for a node, or for the simulator alone")

    async def _on_node(self, name: str, fault: Fault) -> None:
        self._say(_sentence(fault, name))
        asked = request_of(fault, self._id(name))
        if asked is not None:
            await self._ask(fault, asked)
            return
        match fault.kind:
            case FaultKind.KILL | FaultKind.CRASH:
                await self._kill(name)
            case FaultKind.START | FaultKind.START_FORCED | FaultKind.START_PREVENTED | FaultKind.START_IGNORING:
                await self._start(name, _HOW[fault.kind])
            case FaultKind.FREEZE:
                if name in await self._of_life(Life.RUNNING):
                    await self.stale_clients.come(self._id(name))
                    await faults.freeze(self._driver, name)
            case FaultKind.THAW:
                await self._thaw(name)
            case FaultKind.WIPE:
                await faults.wipe(self._driver, name)
            case FaultKind.STOP:
                via = self._id(await self.resolve(fault.via)) if fault.via else None
                self._leaving[name] = self._later(self._stop(name, via), f"stop {name}")
            case FaultKind.SHUTDOWN:
                self._leaving[name] = self._later(self._stop(name, None, shutdown=True), f"shut down {name}")
            case FaultKind.CRASH_MONITOR | FaultKind.HANG_MONITOR:
                await faults.break_on(self._driver, name, "", _BREAKS[fault.kind])
            case word if word in _CUTS:
                await self._cut(name, fault)
            case _:
                raise AssertionError(f"{fault.kind} is not for a node")

    async def _kill(self, name: str) -> None:
        if name in await self._of_life(Life.RUNNING, Life.FROZEN):
            await faults.kill(self._driver, name)

    async def _start(self, name: str, how: How = How.NORMAL) -> None:
        if name in self._leaving:
            await asyncio.wait((self._leaving.pop(name),))  # a node that is being stopped is started only after that
        if name in await self._of_life(Life.DEAD):
            await faults.start(self._driver, name, how)
            if name in await self._of_life(Life.RUNNING, role=Role.NODE):
                await self._wires.woken(name)

    async def _thaw(self, name: str) -> None:
        if name in await self._of_life(Life.FROZEN):
            await self.stale_clients.replay_writes(self._id(name))
            await faults.thaw(self._driver, name)
            if name in await self._of_life(Life.RUNNING, role=Role.NODE):
                await self._wires.woken(name)

    # wires

    async def _cut(self, name: str, fault: Fault) -> None:
        wire, way = _CUTS[fault.kind], _WAYS[fault.direction]
        names = [fault.link if fault.kind in WITH_LINK else ""]
        if fault.side:
            side = [await self.resolve(target) for target in fault.side]
            names = [str(self._id(other)) for other in side if other != name]
        await self._wires.cut(name, [Cut(wire, each, way) for each in names])

    async def _partition(self, targets: Iterable[str]) -> None:
        """Two sides on every wire but the array. A bus cannot be split by peers, so both sides lose it where needed."""
        side: list[str] = []
        for target in targets:
            side.append(await self.resolve(target, side))
        nodes = self._driver.definition.nodes
        here = [node for node in nodes if node.name in side]
        there = [node for node in nodes if node.name not in side]
        if not here or not there:
            raise Failure(Exit.USAGE, "a partition needs nodes on both sides", "name some of them in `side`")
        self.other_side = tuple(node.name for node in there)
        self._say(f"partition: {', '.join(side)} from {', '.join(self.other_side)}")
        between = [Cut(Wire.PEERS, str(other.id)) for other in there]
        cuts = {node.name: [Cut(Wire.BUS), *between] for node in here}
        if len(here) > 1:
            cuts |= {node.name: [Cut(Wire.BUS)] for node in there}
        await asyncio.gather(*(self._wires.cut(name, what) for name, what in cuts.items()))

    # operators

    def _later(self, work: Coroutine[None, None, None], name: str) -> asyncio.Task[None]:
        task = asyncio.create_task(work, name=name)
        self._asked.add(task)
        task.add_done_callback(self._asked.discard)
        return task

    async def _ask(self, fault: Fault, request: node_pb2.OperatorRequest) -> None:
        at = self._id(await self.resolve(fault.via or LEADER))
        self._later(self._request(request, at), _sentence(fault, fault.target))

    async def _request(self, request: node_pb2.OperatorRequest, at: NodeId | None) -> None:
        try:
            reply = await self._observer.request(request, at)
        except Failure as error:
            self._say(f"the operator is refused: {error.text}")
        else:
            self._say(f"the operator is answered: {reply.text}")

    async def _stop(self, name: str, via: NodeId | None, *, shutdown: bool = False) -> None:
        try:
            await faults.leave(self._observer, name, via, shutdown=shutdown)
        except Failure as error:
            self._say(f"the operator is refused: {error.text}")

    # the end of all faults

    async def repair_all(self, *, start: bool = True) -> None:
        """Wires, array and buses are well again, and every process runs; without `start`, those that are not dead."""
        await self._wires.heal()
        await self._wires.degrade(PERFECT)
        for name in await self._of_life(Life.FROZEN):
            await self._thaw(name)
        starting = {*await self._of_life(Life.DEAD), *self._leaving} if start else ()
        await asyncio.gather(*(self._start(name) for name in sorted(starting)))
        self._later(self._let_all_in(), "resume all nodes")

    async def _let_all_in(self) -> None:
        """An operator asks until nobody is paused, evicted or quarantined; who asks a node too early is refused.

        A leader that has just been elected shows an older database for a moment, so it is looked at twice.
        """
        clear = 0
        while clear < 2:
            best = (await poll_all(self._observer)).best
            rows = best.nodes if best is not None and best.quorum else ()
            requests = [request_of(Fault(FaultKind.RESUME, row.name), row.id) for row in rows if row.state == "PAUSED"]
            requests += [request_of(Fault(FaultKind.ADD_NODE, row.name), row.id) for row in rows if row.outside]
            requests += [_let_in(row.id) for row in rows if row.status == "QUARANTINED"]
            clear = clear + 1 if best is not None and best.quorum and not requests else 0
            for asked in requests:
                if asked is not None:
                    await self._request(asked, None)
            await asyncio.sleep(RESUME_EVERY_S)


_BREAKS: Final = {
    FaultKind.CRASH_MONITOR: "crash-monitor",
    FaultKind.HANG_MONITOR: "hang-monitor",
}

_HOW: Final = {
    FaultKind.START: How.NORMAL,
    FaultKind.START_FORCED: How.FORCE_QUORUM,
    FaultKind.START_PREVENTED: How.PREVENT_QUORUM,
    FaultKind.START_IGNORING: How.IGNORE_PERSISTENT_STATE,
}
_ON_A_NODE: Final = frozenset(
    {
        FaultKind.KILL, FaultKind.CRASH, FaultKind.START, FaultKind.START_FORCED, FaultKind.START_PREVENTED,
        FaultKind.START_IGNORING,
        FaultKind.FREEZE, FaultKind.THAW, FaultKind.WIPE, FaultKind.STOP, FaultKind.SHUTDOWN,
        FaultKind.PAUSE, FaultKind.DRAIN,
        FaultKind.RESUME, FaultKind.CUT_BUSES, FaultKind.CUT_PEERS, FaultKind.CUT_ARRAY,
        FaultKind.CUT_WITNESS, FaultKind.CUT_NETWORK, FaultKind.CRASH_MONITOR, FaultKind.HANG_MONITOR,
        FaultKind.SET_WEIGHT,
        FaultKind.EVICT, FaultKind.ADD_NODE,
    }
)  # fmt: skip


def _let_in(node: int) -> node_pb2.OperatorRequest:
    return node_pb2.OperatorRequest(clear_quarantine=node_pb2.ClearQuarantineRequest(node=node))


def _sentence(fault: Fault, whom: str) -> str:
    """What is done, in the words of the file."""
    told = [fault.kind.name.lower(), whom, *fault.side, fault.link, fault.type]
    told += [f"{fault.amount:g}"] if fault.amount else []
    told += [fault.direction.name.lower()] if fault.direction is not Direction.BOTH else []
    return " ".join(word for word in told if word)


def _by_duty(snapshot: Snapshot, target: str) -> str:
    """The name of the node that does what `target` says; a name is its own, and nobody is an empty text."""
    best = snapshot.best
    if target == LEADER:
        # Followers keep naming a dead leader until they detect its failure.
        return snapshot.node_name(best.leader) if best is not None and best.leader in snapshot.replies else ""
    if target == A_FOLLOWER:
        alive = [number for number in sorted(snapshot.replies) if best is not None and number != best.leader]
        return snapshot.node_name(alive[0]) if alive else ""
    if target == HOLDER:
        held = [n for n, answer in sorted(snapshot.replies.items()) if answer.quorum_row.witness_held_here]
        return snapshot.node_name(held[0]) if held else ""
    if target.startswith(OWNER_OF):
        group = snapshot.group(target.removeprefix(OWNER_OF))
        return snapshot.node_name(group.owner) if group is not None and group.owner else ""
    return target
