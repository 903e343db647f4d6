"""When an initiator gives up on a session. Real and simulated paths share this rule (decision 0050)."""

from typing import Final

PINGS_PER_TIMEOUT: Final = 4
"""While a command is late, its path is pinged this many times per link down time."""


def session_deadline[TimeT: (int, float)](
    sent_at: TimeT, ping_answered_at: TimeT, *, command: TimeT, link_down: TimeT
) -> TimeT:
    """Return when to end a session whose oldest command began at `sent_at`. All values have the same unit."""
    return min(sent_at + command, max(sent_at, ping_answered_at) + link_down)
