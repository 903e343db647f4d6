"""The console's clock: the time of day in UTC, as in `hvc log`, and durations as they were measured."""

from typing import Final

from model.formats.wording import format_duration
from orchestrator.observe.events.logs import stamp

ZONE: Final = "UTC"
SIMULATED_NOTE: Final = "Durations are simulated with the timers of Windows Server, whatever the lab's speed."


def time_of_day(wall_us: int) -> str:
    """Format an instant, such as "14:03:27". The heading or the sentence around it must name ZONE."""
    return stamp(wall_us, form="%H:%M:%S").partition(".")[0]


def on_windows(measured_s: float, time_scale: float) -> str:
    """Return a labelled estimate of a measured duration with unscaled timers, or "" if the lab does not scale them."""
    if time_scale == 1:
        return ""
    return f"roughly {format_duration(measured_s / time_scale)} at Windows speed"
