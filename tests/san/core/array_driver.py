"""A test driver for the array's core, with in-memory blocks and saved images."""

from collections.abc import Sequence

from model.cluster.vocabulary import BLOCK_BYTES, Instant, LunId, PathName
from model.storage.scsi import (
    DeviceCommand,
    Nexus,
    PersistentReserveOut,
    ReservationType,
    ReserveOut,
    Result,
    TestUnitReady,
)
from san.core.array import Array
from san.core.interface import (
    AdminError,
    AdminEvent,
    AdminReply,
    AllocateBlocks,
    ArrayImage,
    BlocksMapped,
    BlocksRead,
    CommandReceived,
    DiscardBlocks,
    Effect,
    EndSession,
    Event,
    FillBlocks,
    FlushBlocks,
    JournalEntry,
    Login,
    LoginReply,
    Logout,
    LunImage,
    MapBlocks,
    ReadBlocks,
    Respond,
    SaveImage,
    WriteBlocks,
)

LUN = LunId(2)
BLOCKS = 64


def nexus(name: str, port: str = "A") -> Nexus:
    return Nexus(name, PathName(port))


A, B, C, D = (nexus(name) for name in "abcd")


class Bench:
    """An array with one LUN, visible to initiators a, b, c and d by default. Records all effects."""

    def __init__(self, initiators: Sequence[str] = "abcd", reported: bool = True, ptpl: bool = True) -> None:
        """With `reported`, consume the POWER ON unit attentions first. `ptpl` is passed to `Array`."""
        self._ptpl = ptpl
        self.media: dict[LunId, bytearray] = {LUN: bytearray(BLOCKS * BLOCK_BYTES)}
        self.images: dict[LunId, LunImage] = {LUN: LunImage(LUN, BLOCKS, tuple(sorted(initiators)))}
        self.array = Array(ArrayImage(tuple(self.images.values())), ptpl=ptpl)
        self.effects: list[Effect] = []
        self.readable = True
        self._sessions: dict[Nexus, int] = {}
        self._numbers = 0
        if reported:
            for name in initiators:
                self.execute(nexus(name), TestUnitReady())

    def feed(self, event: Event) -> list[Effect]:
        """Deliver an event, perform its effects, and return them in order."""
        done: list[Effect] = []
        waiting = [event]
        while waiting:
            for effect in self.array.handle(Instant(len(self.effects)), waiting.pop(0)):
                done.append(effect)
                answer = self._perform(effect)
                if answer is not None:
                    waiting.append(answer)
        self.effects += done
        return done

    def _perform(self, effect: Effect) -> BlocksRead | BlocksMapped | None:
        match effect:
            case SaveImage():
                if effect.image is None:
                    del self.images[effect.lun]
                else:
                    self.images[effect.lun] = effect.image
            case AllocateBlocks():
                old = b"" if effect.fresh else bytes(self.media[effect.lun])
                self.media[effect.lun] = bytearray(old.ljust(effect.blocks * BLOCK_BYTES, b"\0"))
            case DiscardBlocks():
                del self.media[effect.lun]
            case WriteBlocks():
                start = effect.lba * BLOCK_BYTES
                self.media[effect.lun][start : start + len(effect.data)] = effect.data
            case ReadBlocks():
                start = effect.lba * BLOCK_BYTES
                data = bytes(self.media[effect.lun][start : start + effect.blocks * BLOCK_BYTES])
                return BlocksRead(effect.token, data if self.readable else None)
            case FillBlocks():
                start, block = effect.lba * BLOCK_BYTES, effect.block or bytes(BLOCK_BYTES)
                self.media[effect.lun][start : start + effect.blocks * BLOCK_BYTES] = block * effect.blocks
            case MapBlocks():
                return BlocksMapped(effect.token, len(self.media[effect.lun]) // BLOCK_BYTES - effect.lba, True)
            case FlushBlocks() | Respond() | LoginReply() | EndSession() | AdminReply() | JournalEntry():
                pass
        return None

    def login(self, who: Nexus) -> int:
        """Start a new session and return its number."""
        self._numbers += 1
        self._sessions[who] = self._numbers
        assert LoginReply(self._numbers) in self.feed(Login(who, self._numbers))
        return self._numbers

    def logout(self, who: Nexus) -> None:
        self.feed(Logout(self._sessions.pop(who)))

    def send(self, session: int, command: DeviceCommand, lun: LunId = LUN) -> list[Effect]:
        """Send a command on a session and return all of its effects."""
        return self.feed(CommandReceived(session, 7, lun, command))

    def execute(self, who: Nexus, command: DeviceCommand, lun: LunId = LUN) -> Result:
        """Return the result of a command, logging in first if necessary."""
        session = self._sessions.get(who) or self.login(who)
        answers = [effect for effect in self.send(session, command, lun) if isinstance(effect, Respond)]
        assert [(answer.session, answer.tag) for answer in answers] == [(session, 7)]
        return answers[0].result

    def administer(self, event: AdminEvent) -> AdminError | None:
        """Return the error of an administrative request, or None."""
        last = self.feed(event)[-1]
        assert isinstance(last, AdminReply)
        assert last.request == event.request
        return last.error

    def register(self, who: Nexus, key: int, *, aptpl: bool = True) -> Result:
        """Send REGISTER AND IGNORE EXISTING KEY."""
        ignore = ReserveOut.REGISTER_AND_IGNORE_EXISTING_KEY
        return self.execute(who, PersistentReserveOut(ignore, service_key=key, aptpl=aptpl))

    def out(
        self,
        who: Nexus,
        action: ReserveOut,
        key: int,
        service_key: int = 0,
        type: ReservationType = ReservationType.WRITE_EXCLUSIVE_REGISTRANTS_ONLY,
    ) -> Result:
        """Send PERSISTENT RESERVE OUT."""
        return self.execute(who, PersistentReserveOut(action, key, service_key, type))

    def power_cycle(self) -> None:
        """Restart the array from its saved images."""
        self.array = Array(ArrayImage(tuple(self.images[lun] for lun in sorted(self.images))), ptpl=self._ptpl)
        self._sessions.clear()
