"""How long a client waits. A lab's time scale changes neither limit."""

from typing import Final

REQUEST_S: Final = 5.0
"""Request timeout. Without it, a request to a frozen owner would hang until the switch resets the connection."""
STALL_S: Final = 0.5
"""A verdict counts a request that takes this long as a gap in service. Requests normally take milliseconds."""
