"""The period that `--since` and `--until` choose."""

import re
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime, timedelta, tzinfo
from typing import Final

from model.errors import Exit, Failure

MARGIN: Final = timedelta(minutes=15)
"""How much is read on each side of a period. A cause precedes its incident, and the recovery follows it."""
_TIME: Final = re.compile(r"(\d{4})[-/](\d\d)[-/](\d\d)(?:[-T ](\d\d?)(:\d\d[\d:.]*) ?(Z|UTC|[+-][\d:]+)?)?")


@dataclass(frozen=True, slots=True)
class Period:
    """A span of time that includes both ends. None is an open end. A time without an offset is a clock reading."""

    since: datetime | None = None
    until: datetime | None = None

    @classmethod
    def parse(cls, since: str | None, until: str | None) -> Period:
        """Parse times such as "2025-03-18 02:00", with optional seconds and offset, or as a cluster log writes them.

        A date without a time includes that whole day. Raises Failure if a time is invalid.
        """
        return cls(_parse("--since", since, "00:00"), _parse("--until", until, "23:59:59.999"))

    @property
    def is_chosen(self) -> bool:
        """False if both ends are open."""
        return bool(self.since or self.until)

    @property
    def needs_zone(self) -> bool:
        """True if an end has no offset."""
        return any(time and not time.tzinfo for time in (self.since, self.until))

    def in_zone(self, zone: tzinfo, *, keep_clock: bool = False) -> Period:
        """Return the period in `zone`. An end without an offset keeps its clock reading; with `keep_clock`, both do.

        Raises Failure if the period ends before it begins.
        """
        since, until = (
            time and (time.astimezone(zone) if time.tzinfo and not keep_clock else time.replace(tzinfo=zone))
            for time in (self.since, self.until)
        )
        if since and until and until < since:
            raise Failure(Exit.USAGE, "--until is earlier than --since", "swap the two times")
        return Period(since, until)

    def widened(self) -> Period:
        """Return the period with `MARGIN` on each side."""
        return Period(self.since and self.since - MARGIN, self.until and self.until + MARGIN)

    def overlaps(self, start: datetime, end: datetime) -> bool:
        """Return True if any time from `start` to `end` is in the period, which must have a zone."""
        return (self.since is None or self.since <= end) and (self.until is None or start <= self.until)


ALWAYS: Final = Period()


def _parse(option: str, text: str | None, default_clock: str) -> datetime | None:
    if text is None:
        return None
    if (found := _TIME.fullmatch(text.strip())) and 1900 < int(found[1]) < 9999:
        year, month, day, hour, rest, offset = found.groups("")
        clock = f"{hour:0>2}{rest}" if hour else default_clock
        with suppress(ValueError):
            return datetime.fromisoformat(f"{year}-{month}-{day}T{clock}{offset.replace('UTC', 'Z')}")
    remedy = "write 2025-03-18, '2025-03-18 02:00', or with an offset '2025-03-18 02:00+01:00'"
    raise Failure(Exit.USAGE, f"{option} {text!r} is not a valid time", remedy)
