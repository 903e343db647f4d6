"""The simulated array and the nodes' paths to it. The array runs the same state machine (core) as the real one.

Each path is an ordered stream. When a session breaks, its outstanding commands complete as UNKNOWN. A new login on the
same nexus makes the array drop commands still in flight on the old session.
"""

from collections.abc import Callable, Iterable
from typing import Any, ClassVar

from model.cluster.definition import initiator_name
from model.cluster.vocabulary import BLOCK_BYTES, LunId, NodeId, PathName
from model.links.impairment import PING_BYTES, command_bytes, result_bytes
from model.links.table import Hop, LinkKind, way_back
from model.storage.path_timeouts import PINGS_PER_TIMEOUT, session_deadline
from model.storage.scsi import UNKNOWN, Command, Nexus, Result
from san.core import interface as array_io
from san.core.array import Array

from .interface import MediumChange, NodeProcess, VmInstance
from .medium import SparseMedium
from .simulation import Simulation

LINK_LOW_US, LINK_HIGH_US = 100, 800
LOGIN_EVERY_US = 100_000
NO_INCARNATION = -1

Batch = list[tuple[int, LunId, Command, VmInstance | None]]
"""Commands sent together, each with its tag, its LUN and, unless the cluster service sent it, its VM."""


class SimArray:
    """The array process and its media."""

    def __init__(self, world: Simulation) -> None:
        self._world = world
        self.alive = False
        self.images: dict[LunId, array_io.LunImage] = {}
        self.media: dict[LunId, SparseMedium] = {}
        self.core = Array(array_io.ArrayImage(), ptpl=world.definition.aptpl)
        self.links: dict[int, ArrayPath] = {}
        self.masked: set[LunId] = set()
        self.crash_in: int | None = None
        self._sessions = 0
        self._sender: VmInstance | None = None  # of the command that is executing; only the watcher learns it
        self._cache: dict[tuple[LunId, int], bytes] = {}
        """Previous contents of blocks with unflushed writes. A power loss may restore them."""
        self._performs: dict[type, Callable[[Any], None]] = {
            array_io.Respond: self._respond,
            array_io.JournalEntry: self._journal,
            array_io.WriteBlocks: self._write,
            array_io.ReadBlocks: self._read,
            array_io.FillBlocks: self._unmap,
            array_io.MapBlocks: self._map,
            array_io.FlushBlocks: self._flush,
            array_io.SaveImage: self._save,
            array_io.AllocateBlocks: self._allocate,
            array_io.EndSession: self._end,
        }

    def start(self) -> None:
        """Start for the first time: create the LUNs and unmask them for every node."""
        definition = self._world.definition
        self.alive = True
        disks = [disk for _, disk in definition.virtual_disks()]
        luns = [(disk.lun, self._world.lun_blocks) for disk in disks if disk.extent is None]
        for volume in definition.volumes:
            ends = [disk.extent.end for disk in disks if disk.extent is not None and disk.lun == volume.lun]
            luns.append((volume.lun, max([volume.blocks, *ends])))
        if definition.witness_lun is not None:
            luns.append((definition.witness_lun, self._world.witness_blocks))
        for lun, blocks in luns:
            self.create_lun(lun, self._world.lun_sizes.get(lun, blocks))
        for lun, blocks in self._world.lun_sizes.items():
            if lun not in self.images:  # a LUN of the lab file that nothing uses yet
                self.create_lun(lun, blocks)

    def create_lun(self, lun: LunId, blocks: int) -> None:
        """Create a LUN and unmask it for every node."""
        self.feed(array_io.CreateLun(0, lun, blocks))
        for node in self._world.definition.nodes:
            self.feed(array_io.Unmask(0, lun, initiator_name(node.name)))

    def mask(self, lun: LunId, *, masked: bool = True) -> None:
        """Hide a LUN from every node, or present it again."""
        (self.masked.add if masked else self.masked.discard)(lun)
        request = array_io.Mask if masked else array_io.Unmask
        for node in self._world.definition.nodes:
            self.feed(request(0, lun, initiator_name(node.name)))

    def kill(self) -> None:
        """Simulate SIGKILL. Sessions are lost; written blocks and APTPL registrations survive."""
        if not self.alive:
            return
        self.alive = False
        self.crash_in = None
        links, self.links = self.links, {}
        for session in sorted(links):
            links[session].broken()

    @property
    def unflushed_blocks(self) -> int:
        """How many blocks a power loss could roll back."""
        return len(self._cache)

    def lose_power(self) -> None:
        """Kill the array and roll back about half of the unflushed blocks."""
        self.kill()
        for (lun, block), before in self._cache.items():
            if self._world.random.random() < 0.5 and lun in self.media:
                self.media[lun].write(block, before)
        if self._cache:
            self._world.watcher.lost_cache()
        self._cache.clear()

    def restart(self) -> None:
        if self.alive:
            return
        self.alive = True
        image = array_io.ArrayImage(tuple(self.images[lun] for lun in sorted(self.images)))
        self.core = Array(image, ptpl=self._world.definition.aptpl)
        self._world.watcher.powered_on()

    def login(self, link: ArrayPath, nexus: Nexus) -> int | None:
        """Return a new session id for the nexus, or None if the array is down."""
        if not self.alive:
            return None
        self._sessions += 1
        self.links[self._sessions] = link
        self.feed(array_io.Login(nexus, self._sessions))
        return self._sessions

    def logout(self, session: int) -> None:
        if self.links.pop(session, None) is not None and self.alive:
            self.feed(array_io.Logout(session))

    def receive(self, session: int, commands: Batch) -> None:
        for tag, lun, command, sender in commands:
            if not self.alive:
                return
            self._sender = sender
            self.feed(array_io.CommandReceived(session, tag, lun, command))
            self._sender = None

    def feed(self, event: array_io.Event) -> None:
        effects = self.core.handle(self._world.now, event)
        for effect in effects:
            if not self.alive:
                return
            if self.crash_in is not None:
                self.crash_in -= 1
                if self.crash_in <= 0:
                    if isinstance(effect, array_io.WriteBlocks):
                        self._tear(effect)
                    if isinstance(event, array_io.BlocksRead) and not isinstance(effect, array_io.Respond):
                        self._journal_ahead(effects)
                    self.kill()
                    return
            perform = self._performs.get(type(effect))
            if perform is not None:  # the other effects are replies to management requests, which are not simulated
                perform(effect)

    def _journal_ahead(self, effects: Iterable[array_io.Effect]) -> None:
        """Give the history the row of a claim that a crash interrupts. The real array writes that row first."""
        for effect in effects:
            if isinstance(effect, array_io.JournalEntry):
                self._world.listener.journal(effect)

    def _journal(self, entry: array_io.JournalEntry) -> None:
        self._world.listener.journal(entry)
        self._world.watcher.journal(entry)

    def _respond(self, effect: array_io.Respond) -> None:
        link = self.links.get(effect.session)
        if link is not None:
            link.send_result(effect.tag, effect.result)

    def _write(self, effect: array_io.WriteBlocks) -> None:
        medium = self.media[effect.lun]
        self._world.watcher.written(effect.lun, effect.lba, effect.data, medium)
        if self._cache or not effect.durable:
            self._remember(effect, medium)
        before = medium.write(effect.lba, effect.data)
        blocks = range(effect.lba, effect.lba + len(effect.data) // BLOCK_BYTES)
        self._world.watcher.changed(MediumChange(effect.lun, blocks, before, self._sender))

    def _tear(self, effect: array_io.WriteBlocks) -> None:
        """Simulate a torn write: only a random prefix of the blocks reaches the medium."""
        blocks = len(effect.data) // BLOCK_BYTES
        done = self._world.random.randrange(blocks + 1)
        if done:
            self._write(array_io.WriteBlocks(effect.lun, effect.lba, effect.data[: done * BLOCK_BYTES], effect.durable))

    def _remember(self, effect: array_io.WriteBlocks, medium: SparseMedium) -> None:
        for block in range(effect.lba, effect.lba + len(effect.data) // BLOCK_BYTES):
            if effect.durable:
                self._cache.pop((effect.lun, block), None)
            else:
                self._cache.setdefault((effect.lun, block), medium.read(block))

    def _unmap(self, effect: array_io.FillBlocks) -> None:
        assert effect.block is None, "nodes do not send WRITE SAME"
        blocks = range(effect.lba, effect.lba + effect.blocks)
        before = self.media[effect.lun].unmap(blocks)
        self._world.watcher.changed(MediumChange(effect.lun, blocks, before, self._sender))
        self._cache = {key: old for key, old in self._cache.items() if key[0] != effect.lun or key[1] not in blocks}

    def _map(self, effect: array_io.MapBlocks) -> None:
        self.feed(array_io.BlocksMapped(effect.token, *self.media[effect.lun].extent_at(effect.lba)))

    def unflushed(self, lun: LunId, blocks: range) -> bool:
        """Return True if a power loss could change one of these blocks."""
        return any(key[0] == lun and key[1] in blocks for key in self._cache)

    def _flush(self, effect: array_io.FlushBlocks) -> None:
        for key in [key for key in self._cache if key[0] == effect.lun]:
            del self._cache[key]

    def _read(self, effect: array_io.ReadBlocks) -> None:
        self.feed(array_io.BlocksRead(effect.token, self.media[effect.lun].read(effect.lba, effect.blocks)))

    def _allocate(self, effect: array_io.AllocateBlocks) -> None:
        if effect.fresh:
            self.media[effect.lun] = SparseMedium(effect.blocks)
        else:
            self.media[effect.lun].blocks = effect.blocks

    def _end(self, effect: array_io.EndSession) -> None:
        self.links.pop(effect.session, None)

    def _save(self, effect: array_io.SaveImage) -> None:
        if effect.image is None:
            self.images.pop(effect.lun, None)
        else:
            self.images[effect.lun] = effect.image


class ArrayPath:
    """One path from a node to the array: an I_T nexus, its session and its outstanding commands."""

    redirected: ClassVar[bool] = False
    """True if the path goes through another node."""

    def __init__(self, world: Simulation, array: SimArray, machine: NodeProcess, path: PathName) -> None:
        self._array = array
        self._world = world
        self._machine = machine
        self._run_id = machine.run_id
        self.path = path
        self.nexus = Nexus(initiator_name(machine.name), path)
        self.node = machine.node
        self.session: int | None = None
        self.cut_out = False
        self.cut_in = False
        self._tags = 0
        self._outstanding: dict[
            int, tuple[int, int, VmInstance | None, int]
        ] = {}  # tag -> (start time, run, owner, token)
        self._batch: Batch | None = None
        self._results: list[tuple[int, Result]] | None = None
        self._arrival = 0
        self._return = 0
        self._watching = False
        self._ping_answered_at = 0
        self._has_gap = False  # the session has lost a message, which no ping can overtake in a stream
        self._held: dict[int, int] = {}  # stalled session -> end of the stall
        self._waiting: dict[int, list[Batch | None]] = {}  # batches queued on each stalled session
        self._logins_from = 0
        self._hops: tuple[Hop, ...] = (Hop(LinkKind.ARRAY, self.node, path),)
        self._is_broken = False  # an impaired link has given up on a message, so nothing more passes in this session
        self._late_until = 0

    @property
    def _dead(self) -> bool:
        return self._run_id != self._machine.run_id

    def connect(self) -> None:
        """Log in, retrying until the array accepts."""
        if self._dead or self.session is not None:
            return
        if not self._can_log_in():
            self._world.after(LOGIN_EVERY_US, self.connect)
            return
        self.session = self._array.login(self, self.nexus)
        if self.session is None:
            self._world.after(LOGIN_EVERY_US, self.connect)
            return
        self._has_gap = False
        self._is_broken = False
        self._late_until = 0
        self._machine.path_changed(self.path, True)

    def _can_log_in(self) -> bool:
        if self._world.shaper.blocks(self._hops, PING_BYTES):
            return False
        return not (self._machine.frozen or self.cut_out or self.cut_in or self._world.now < self._logins_from)

    @property
    def works(self) -> bool:
        """True if the path is logged in and not cut."""
        return self.session is not None and not self.cut_out and not self.cut_in

    @property
    def held(self) -> bool:
        """True if commands or logins on this path are stalled."""
        now = self._world.now
        return now < self._logins_from or any(now < until for until in self._held.values())

    @property
    def lags(self) -> bool:
        """True if the session still suffers from an impairment, which may have ended."""
        return self._is_broken or self._world.now < self._late_until

    @property
    def oldest_command_us(self) -> int:
        """The age of the oldest outstanding command, or 0 if there is none."""
        oldest = next(iter(self._outstanding.values()), None)
        return 0 if oldest is None else self._world.now - oldest[0]

    def submit(self, owner: VmInstance | None, token: int, lun: LunId, command: Command) -> None:
        """Send a command. Its result goes to `owner`, or to the node if `owner` is None."""
        if self.session is None:
            self._world.after(1, self._machine.scsi_completed, self._run_id, owner, token, UNKNOWN)
            return
        self._tags += 1
        self._outstanding[self._tags] = (self._world.now, self._run_id, owner, token)
        if not self._watching:
            self._watching = True
            self._world.after(self._ping_every_us, self._watch)
        added = self._added_delay(self._hops, command_bytes(command)) if self._world.shaper.rules else 0
        if self._is_broken:
            return
        if self._batch is not None and not added:
            self._batch.append((self._tags, lun, command, owner))
            return
        self._batch = [(self._tags, lun, command, owner)]
        self._machine.batching = True
        delay = LINK_LOW_US + int(self._world.random.random() * (LINK_HIGH_US - LINK_LOW_US)) + added
        self._arrival = max(self._arrival, self._world.now + delay + self._detour())
        self._world.at(self._arrival, self._arrives, self.session, self._batch)

    def _added_delay(self, hops: tuple[Hop, ...], size: int) -> int:
        """Return the delay that impairments add to a message. If it never arrives, break the stream."""
        delay = self._world.shaper.stream_delay(hops, size)
        if delay is None:
            self._is_broken = True
            self._has_gap = True
            return 0
        self._late_until = max(self._late_until, self._world.now + delay)
        return delay

    def _detour(self) -> int:
        """Return the extra latency compared with a direct path, in microseconds."""
        return 0

    def sent(self) -> None:
        """Close the current batch; later commands start a new one."""
        self._batch = None

    @property
    def _ping_every_us(self) -> int:
        return self._machine.timing.link_down // PINGS_PER_TIMEOUT

    def hold(self, us: int, *, logins: bool) -> None:
        """Stall the current session for `us` microseconds. If `logins` is true, also block new sessions."""
        until = self._world.now + us
        if self.session is not None:
            self._held[self.session] = max(until, self._held.get(self.session, 0))
        if logins:
            self._logins_from = max(until, self._logins_from)

    def _arrives(self, session: int, batch: Batch | None) -> None:
        """Deliver a batch to the array in stream order. A `batch` of None ends the session."""
        if self._held:
            if session in self._waiting:
                self._waiting[session].append(batch)
                return
            if self._held.get(session, 0) > self._world.now:
                self._waiting[session] = [batch]
                self._world.at(self._held[session], self._release_held, session)
                return
        array = self._array
        if batch is None:
            array.logout(session)
        elif self.cut_out:
            self._drop(session)
        elif array.alive:
            array.receive(session, batch)
            self._results = None
        elif session == self.session:
            self.broken()

    def _release_held(self, session: int) -> None:
        """Deliver the stalled batches, unless the stall was extended."""
        if self._held[session] > self._world.now:
            self._world.at(self._held[session], self._release_held, session)
            return
        for batch in self._waiting.pop(session):
            self._arrives(session, batch)

    def send_result(self, tag: int, result: Result) -> None:
        if self.cut_in:
            self._drop(self.session)
            return
        added = self._added_delay(way_back(self._hops), result_bytes(result)) if self._world.shaper.rules else 0
        if self._is_broken:
            return
        if self._results is not None and not added:
            self._results.append((tag, result))
            return
        self._results = [(tag, result)]
        delay = LINK_LOW_US + int(self._world.random.random() * (LINK_HIGH_US - LINK_LOW_US))
        self._return = max(self._return, self._world.now + delay + added)
        self._world.at(self._return, self._results_arrive, self.session, self._results)

    def _results_arrive(self, session: int | None, results: list[tuple[int, Result]]) -> None:
        if session != self.session or self._dead or self.cut_in:
            self._drop(session)
            return
        if session is not None and not self.redirected:  # the node never sees a reply on a session that it gave up
            self._machine.array_answered_at = self._world.now
            self._machine.array_lost_at = None
        elif session is not None:
            self._machine.redirected_answer_at = self._world.now
        for tag, result in results:
            waiting = self._outstanding.pop(tag, None)
            if waiting is not None:
                self._machine.scsi_completed(*waiting[1:], result)

    def _watch(self) -> None:
        """Abandon the session when a command times out, as the real initiator does."""
        self._watching = False
        if self._dead or not self._outstanding:
            return
        now = self._world.now
        timing = self._machine.timing
        sent_at = now - self.oldest_command_us
        if now - sent_at >= self._ping_every_us and self._answers_ping():
            self._ping_answered_at = now
        deadline = session_deadline(sent_at, self._ping_answered_at, command=timing.scsi, link_down=timing.link_down)
        if deadline <= now and not self._machine.frozen:
            if self.session is not None and not self.cut_out:
                self._world.at(self._world.now, self._arrives, self.session, None)
            self.broken()
        else:
            self._watching = True
            self._world.at(max(min(deadline, now + self._ping_every_us), now + 1000), self._watch)

    def _answers_ping(self) -> bool:
        """Return True if a ping would be answered now. Pings do not wait for slow commands."""
        if self.session is None or self.session not in self._array.links:
            return False
        if self._world.shaper.blocks(self._hops, PING_BYTES):
            return False
        stalled = self._machine.frozen or self._held.get(self.session, 0) > self._world.now
        return self.works and not self._has_gap and not stalled

    def _drop(self, session: int | None) -> None:
        """Note that a message of a session was lost."""
        if session == self.session:
            self._has_gap = True

    def broken(self) -> None:
        """Handle a lost session: complete outstanding commands as UNKNOWN and log in again."""
        if self._dead:
            return
        had, self.session = self.session, None
        outstanding, self._outstanding = self._outstanding, {}
        self._batch = None
        self._arrival = 0  # a new connection does not wait for the old one's messages
        self._return = 0
        for tag in sorted(outstanding):
            _, run_id, owner, token = outstanding[tag]
            self._machine.scsi_completed(run_id, owner, token, UNKNOWN)
        if had is not None:
            self._machine.path_changed(self.path, False)
            self._world.after(LOGIN_EVERY_US, self.connect)

    def carrier_died(self, node: NodeId) -> None:
        """Handle the death of another node. A direct path is not affected."""

    def give_up(self) -> None:
        """Abandon this path permanently. Outstanding commands complete as UNKNOWN."""
        outstanding, self._outstanding = self._outstanding, {}
        self.close()
        self._run_id = NO_INCARNATION
        for tag in sorted(outstanding):
            _, run_id, owner, token = outstanding[tag]
            self._world.after(1, self._machine.scsi_completed, run_id, owner, token, UNKNOWN)

    def close(self) -> None:
        """End the session. The array sees the logout unless the link is cut."""
        if self.session is not None and not self.cut_out:
            self._world.after(LINK_HIGH_US, self._arrives, self.session, None)
        self.session = None
