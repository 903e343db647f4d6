"""Compares the reservation code with a naive model of SPC-4 5.13 over random commands and power losses."""

from dataclasses import dataclass, field

from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, rule

from model.cluster.vocabulary import BLOCK_BYTES
from model.storage.scsi import (
    CONFLICT,
    GOOD,
    FullStatus,
    Nexus,
    PersistentReserveIn,
    PersistentReserveOut,
    Reservation,
    ReservationType,
    ReserveIn,
    ReserveOut,
    Result,
    Sense,
    Write,
)
from model.storage.scsi import TestUnitReady as UnitReady
from model.values import replace
from san.core import sense
from tests.san.core.array_driver import A, B, Bench, C, D

WE, EA, WE_RO, EA_RO, WE_AR, EA_AR = ReservationType
EVERYONE = (A, B, C, D)
KEYS = (0, 1, 2, 3)


@dataclass
class Unit:
    """The naive model of a logical unit's reservation state."""

    key: dict[Nexus, int] = field(default_factory=dict)
    type: ReservationType | None = None
    owner: Nexus | None = None
    generation: int = 0
    capable: bool = True  # PTPL_C
    aptpl: bool = False  # the APTPL bit of the last registration
    pending: dict[Nexus, list[Sense]] = field(default_factory=lambda: {who: [] for who in EVERYONE})

    def holders(self) -> list[Nexus]:
        if self.type in (WE_AR, EA_AR):
            return sorted(self.key)
        return [self.owner] if self.owner is not None and self.type is not None else []

    def notify(self, listeners: list[Nexus], what: Sense, sender: Nexus) -> None:
        for who in listeners:
            if who != sender and what not in self.pending[who]:
                self.pending[who].append(what)

    def free(self) -> None:
        self.type = self.owner = None

    def execute(self, who: Nexus, command: PersistentReserveOut) -> Result:
        """Apply one PERSISTENT RESERVE OUT, checking conflicts and unit attentions in SAM-4 order."""
        action = command.action
        registering = action in (ReserveOut.REGISTER, ReserveOut.REGISTER_AND_IGNORE_EXISTING_KEY)
        if self.type is not None and not registering:
            if who not in self.key:
                return CONFLICT
            if action in (ReserveOut.RESERVE, ReserveOut.REGISTER_AND_MOVE) and who not in self.holders():
                return CONFLICT
        if self.pending[who]:
            return sense.attention(self.pending[who].pop(0))
        if command.aptpl and not self.capable and (registering or action is ReserveOut.REGISTER_AND_MOVE):
            return sense.INVALID_FIELD
        if action is ReserveOut.REGISTER and command.key != self.key.get(who, 0):
            return CONFLICT
        if not registering and (who not in self.key or command.key != self.key[who]):
            return CONFLICT
        if registering:
            self.generation += 1
            self.aptpl = command.aptpl
            if command.service_key:
                self.key[who] = command.service_key
            elif who in self.key:
                self.unregister(who)
            return GOOD
        return getattr(self, action.name.lower())(who, command)  # type: ignore[no-any-return]

    def unregister(self, who: Nexus) -> None:
        held, type = who in self.holders(), self.type
        del self.key[who]
        if held and not (type in (WE_AR, EA_AR) and self.key):
            self.free()
            if type in (WE_RO, EA_RO):
                self.notify(sorted(self.key), sense.RESERVATIONS_RELEASED, who)

    def reserve(self, who: Nexus, command: PersistentReserveOut) -> Result:
        if self.type is None:
            self.type, self.owner = command.type, who
            return GOOD
        return GOOD if self.type is command.type else CONFLICT

    def release(self, who: Nexus, command: PersistentReserveOut) -> Result:
        if who not in self.holders():
            return GOOD
        if self.type is not command.type:
            return sense.INVALID_RELEASE
        if self.type not in (WE, EA):
            self.notify(sorted(self.key), sense.RESERVATIONS_RELEASED, who)
        self.free()
        return GOOD

    def clear(self, who: Nexus, command: PersistentReserveOut) -> Result:
        self.notify(sorted(self.key), sense.RESERVATIONS_PREEMPTED, who)
        self.key.clear()
        self.free()
        self.generation += 1
        return GOOD

    def preempt(self, who: Nexus, command: PersistentReserveOut) -> Result:
        wanted, shared = command.service_key, self.type in (WE_AR, EA_AR)
        if not wanted and not shared:
            return sense.INVALID_PARAMETER
        victims = [name for name in sorted(self.key) if not wanted or self.key[name] == wanted]
        if not victims:
            return CONFLICT
        taking = not wanted if shared else any(name in victims for name in self.holders())
        if taking:
            victims = [name for name in victims if name != who]
        for name in victims:
            del self.key[name]
        self.notify(victims, sense.REGISTRATIONS_PREEMPTED, who)
        if taking:
            if self.type is not command.type:
                self.notify(sorted(self.key), sense.RESERVATIONS_RELEASED, who)
            self.type, self.owner = command.type, who
        elif shared and not self.key:
            self.free()
        self.generation += 1
        return GOOD

    preempt_and_abort = preempt

    def lose_power(self) -> None:
        """SPC-4 5.13.5: keep everything or nothing, and reset PRgeneration."""
        if not self.aptpl:
            self.key.clear()
            self.free()
        self.generation = 0

    def register_and_move(self, who: Nexus, command: PersistentReserveOut) -> Result:
        if self.type is None:
            return sense.INVALID_FIELD
        if self.type in (WE_AR, EA_AR):
            return CONFLICT
        if command.service_key == 0 or command.move_to is None or command.move_to == who:
            return sense.INVALID_PARAMETER
        self.key[command.move_to] = command.service_key
        self.owner = command.move_to
        self.aptpl = command.aptpl
        if command.unregister:
            del self.key[who]
        self.generation += 1
        return GOOD


nexuses = st.sampled_from(EVERYONE)
commands = st.builds(
    PersistentReserveOut,
    action=st.sampled_from(ReserveOut),
    key=st.sampled_from(KEYS),
    service_key=st.sampled_from(KEYS),
    type=st.sampled_from(ReservationType),
    move_to=st.none() | nexuses,
    unregister=st.booleans(),
    aptpl=st.booleans(),
)


class ModelComparison(RuleBasedStateMachine):
    """Sends the same commands to the array and to the model."""

    @initialize(capable=st.booleans())
    def begin(self, capable: bool) -> None:
        self.bench = Bench(ptpl=capable)
        self.unit = Unit(capable=capable)

    @rule(who=nexuses, command=commands)
    def any_command(self, who: Nexus, command: PersistentReserveOut) -> None:
        assert self.bench.execute(who, command) == self.unit.execute(who, command)

    @rule(who=nexuses, command=commands)
    def command_with_registered_key(self, who: Nexus, command: PersistentReserveOut) -> None:
        """Use the registered key, because most random keys fail the key check."""
        self.any_command(who, replace(command, key=self.unit.key.get(who, 0)))

    @rule(who=nexuses, aptpl=st.booleans())
    def unregister(self, who: Nexus, aptpl: bool) -> None:
        """Random registrations rarely unregister."""
        self.any_command(who, PersistentReserveOut(ReserveOut.REGISTER_AND_IGNORE_EXISTING_KEY, aptpl=aptpl))

    @rule(command=commands)
    def command_from_holder(self, command: PersistentReserveOut) -> None:
        """Reach the service actions that require the holder."""
        for who in self.unit.holders()[:1]:
            self.drain_attentions(who)
            self.command_with_registered_key(who, command)

    @rule(who=nexuses)
    def drain_attentions(self, who: Nexus) -> None:
        """Drain the pending unit attentions."""
        while self.unit.pending[who]:
            assert self.bench.execute(who, UnitReady()) == sense.attention(self.unit.pending[who].pop(0))
        assert self.bench.execute(who, UnitReady()) == GOOD

    @rule(
        keys=st.tuples(*[st.sampled_from(KEYS[1:])] * len(EVERYONE)),
        holder=nexuses,
        type=st.sampled_from(ReservationType),
        persists=st.booleans(),
    )
    def all_register_and_one_reserves(
        self, keys: tuple[int, ...], holder: Nexus, type: ReservationType, persists: bool
    ) -> None:
        """Set up a state that random commands rarely reach."""
        for who, key in zip(EVERYONE, keys, strict=True):
            self.drain_attentions(who)
            ignore = ReserveOut.REGISTER_AND_IGNORE_EXISTING_KEY
            self.any_command(who, PersistentReserveOut(ignore, 0, key, aptpl=persists and self.unit.capable))
        for who in EVERYONE:
            self.command_with_registered_key(who, PersistentReserveOut(ReserveOut.RELEASE, type=self.unit.type or type))
        for who in EVERYONE:
            self.drain_attentions(who)
        self.command_with_registered_key(holder, PersistentReserveOut(ReserveOut.RESERVE, type=type))
        assert self.unit.type is type

    @rule(who=nexuses)
    def write(self, who: Nexus) -> None:
        unit, result = self.unit, self.bench.execute(who, Write(0, bytes(BLOCK_BYTES)))
        if unit.type is not None and who not in (unit.holders() if unit.type in (WE, EA) else unit.key):
            assert result == CONFLICT
        elif unit.pending[who]:
            assert result == sense.attention(unit.pending[who].pop(0))
        else:
            assert result == GOOD

    @rule()
    def lose_power(self) -> None:
        self.bench.power_cycle()
        self.unit.lose_power()
        for who in EVERYONE:
            self.unit.pending[who].clear()
            assert self.bench.execute(who, UnitReady()) == sense.attention(sense.POWER_ON_OCCURRED)

    @invariant()
    def agree(self) -> None:
        """Compare READ FULL STATUS and READ RESERVATION with the model, via a nexus without unit attentions."""
        reader = next((who for who in EVERYONE if not self.unit.pending[who]), None)
        if reader is None:
            return
        status = self.bench.execute(reader, PersistentReserveIn(ReserveIn.READ_FULL_STATUS)).payload
        assert isinstance(status, FullStatus)
        assert status.pr_generation == self.unit.generation
        assert {row.nexus: row.key for row in status.registrations} == self.unit.key
        assert [row.nexus for row in status.registrations if row.holder] == self.unit.holders()
        held = self.bench.execute(reader, PersistentReserveIn(ReserveIn.READ_RESERVATION)).payload
        assert isinstance(held, Reservation)
        assert held.type is self.unit.type
        assert held.type is None or self.unit.holders(), "a reservation must have a holder"


TestModelComparison = ModelComparison.TestCase
TestModelComparison.settings = settings(max_examples=100, stateful_step_count=40, deadline=None)
