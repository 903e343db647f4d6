"""Exponential backoff for messages that are repeated until they are answered.

A missing answer may mean that the receiver is overloaded, and then each repeat delays the answer further.
"""

from model.cluster.vocabulary import Instant


class Backoff:
    """The times at which one message is repeated. Each repeat waits as long as all earlier copies together.

    With waits from 2 to 8, a message that is sent at 0 is repeated at 2, 4, 8, 16, 24 and so on.
    """

    def __init__(self, sent_at: Instant, *, min_wait_us: int, max_wait_us: int) -> None:
        self.first_sent_at = sent_at
        self._due_at = Instant(sent_at + min_wait_us)
        self._max_wait_us = max_wait_us

    def try_repeat(self, now: Instant) -> bool:
        """Return True if the message is due, and then count it as sent."""
        if now < self._due_at:
            return False
        self._due_at = Instant(now + min(now - self.first_sent_at, self._max_wait_us))
        return True
