"""The sticky time that a voter guarantees its leader, while the heartbeat settings change (decision 0078).

Nodes apply a change at different times, and some miss it. So each heartbeat states its sender's sticky time, and the
leader's lease counts what each voter has guaranteed. The voter follows three rules:

1. It saves a longer guarantee before it sends it.
2. It makes a shorter guarantee at once, but keeps the longer one until its leader has received the shorter one, or
   until the longer one has run out.
3. After a restart, it keeps the saved guarantee in the same way, whatever its database says.
"""

from model.cluster.vocabulary import Instant
from node.core.interface.outbox import Outbox


class Guarantee:
    """The sticky time that this node offers, and the one that it must still keep. Both are in microseconds."""

    def __init__(self, saved_us: int, out: Outbox) -> None:
        self._out = out
        self.offered_us = 0
        """What heartbeats guarantee. It is 0 until the first call of `offer`."""
        self.offered_at = Instant(0)
        self.kept_us = saved_us
        """The longest guarantee that a leader may rely on. It is always saved."""

    def offer(self, now: Instant, sticky_us: int) -> None:
        """Guarantee `sticky_us` from now on."""
        if sticky_us == self.offered_us:
            return
        self.offered_us = sticky_us
        self.offered_at = now
        if sticky_us > self.kept_us:
            self._keep(sticky_us)

    def release(self, now: Instant, *, is_received: bool) -> None:
        """Drop an earlier, longer guarantee if it has run out, or if the current one `is_received` by the leader."""
        has_run_out = now >= self.offered_at + self.kept_us
        if self.kept_us > self.offered_us and (is_received or has_run_out):
            self._keep(self.offered_us)

    def _keep(self, guarantee_us: int) -> None:
        self.kept_us = guarantee_us
        self._out.save_guarantee(guarantee_us)
