"""An initiator outside the simulated cluster."""

from model.cluster.vocabulary import LunId, PathName
from model.storage.scsi import Command, Nexus, PersistentReserveOut, ReservationType, ReserveOut, Result
from san.core import interface as array_io
from sim.checkers.lab import CheckedWorld

FOREIGN_KEY = 0xBACC


class ForeignInitiator:
    """An initiator that is not a cluster node."""

    def __init__(self, world: CheckedWorld) -> None:
        self.nexus = Nexus("iqn.2026-01.lab:backup", PathName("A"))
        self.results: list[Result] = []
        self._world = world
        self._session: int | None = None

    def broken(self) -> None:
        """Drop the session after the array has failed."""
        self._session = None

    def send_result(self, _: int, result: Result) -> None:
        """Record a result from the array."""
        self.results.append(result)

    def send(self, lun: LunId, *commands: Command) -> None:
        """Send each command twice, because the first may only return a unit attention."""
        array = self._world.array
        if self._session is None:
            array.feed(array_io.Unmask(0, lun, self.nexus.initiator))
            self._session = array.login(self, self.nexus)  # type: ignore[arg-type]
        if self._session is not None:
            array.receive(self._session, [(0, lun, command, None) for command in commands for _ in range(2)])

    def take(self, lun: LunId, type: ReservationType) -> None:
        """Register and preempt the current reservation holder, if there is one."""
        if not self._world.array.alive:
            return
        self.send(
            lun, PersistentReserveOut(ReserveOut.REGISTER_AND_IGNORE_EXISTING_KEY, service_key=FOREIGN_KEY, aptpl=True)
        )
        image = self._world.array.core.image_of(lun)
        held = dict(image.registrations).get(image.holder) if image.holder is not None else 0 if image.type else None
        if held not in (None, FOREIGN_KEY):
            self.send(lun, PersistentReserveOut(ReserveOut.PREEMPT, FOREIGN_KEY, held, type))
