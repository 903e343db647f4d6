"""The rounds in which a live migration copies the memory of a running VM, and when the VM is paused for the rest."""

from typing import Final, NamedTuple

from model.cluster.properties import Properties, Timing
from model.cluster.vm import Vm
from model.cluster.vocabulary import US_PER_S

MIB: Final = 1 << 20
SMALL: Final = MIB
"""The VM is paused when no more than this many bytes remain. Copying them takes milliseconds on any network."""
COMPRESSED: Final = 2
"""The compression ratio of memory. The CPU cost is not modeled."""
MAX_ROUNDS: Final = 10
"""After this many rounds, a VM that changes memory faster than it can be copied is paused anyway (our assumption)."""
MAX_PAUSE_DELAYS: Final = 4
"""If that pause would last more heartbeat intervals, the VM is taken to be slowed down, as by QEMU's auto-converge."""


def bytes_to_send(size: int, properties: Properties) -> int:
    """Return how many bytes the network carries for `size` bytes of memory."""
    return max(1, size // COMPRESSED if properties.virtual_machine_migration_performance_option else size)


class Precopy:
    """The progress of one migration.

    Attributes:
        size: The bytes of the current round, or of the copy during the pause.
        throttled: True if the pause would have been too long at the VM's own rate, so that `dirty_per_s` is lower.
    """

    def __init__(self, memory_mb: int, dirty_mb_per_s: int, timing: Timing) -> None:
        self._memory = memory_mb * MIB
        self._max_pause_us = MAX_PAUSE_DELAYS * timing.delay
        self.size = self._memory
        self.dirty_per_s = dirty_mb_per_s * MIB
        self.rounds = 0
        self.throttled = False

    def end_round(self, took_us: int) -> bool:
        """Note what the VM has changed during a round. Return True if the VM is to be paused for copying that."""
        self.rounds += 1
        copied = max(1, self.size)
        self.size = min(self._memory, self.dirty_per_s * took_us // US_PER_S)
        if self.size > SMALL and self.rounds < MAX_ROUNDS:
            return False
        if took_us * self.size // copied <= self._max_pause_us:
            return True
        self.dirty_per_s //= 2
        self.throttled = True
        return False


class Forecast(NamedTuple):
    """The time for which a migration copies while the VM runs, and while it is paused."""

    copy_us: int
    pause_us: int
    throttled: bool


def forecast(vm: Vm, bytes_per_s: int, properties: Properties, timing: Timing) -> Forecast:
    """Return how a VM would migrate alone on a network with a constant speed."""
    precopy = Precopy(min(vm.active_mb, vm.memory_mb), vm.dirty_mb_per_s, timing)

    def round_us() -> int:
        return bytes_to_send(precopy.size, properties) * US_PER_S // bytes_per_s

    copy_us = 0
    pauses = False
    while not pauses:  # the rate of change is halved until this ends
        took_us = round_us()
        copy_us += took_us
        pauses = precopy.end_round(took_us)
    return Forecast(copy_us, round_us(), precopy.throttled)
