"""Parses the times in event exports, which Windows writes in the format of the exporting user's locale.

A date such as 03/04/2024 does not say whether the day is first, but a whole file often does. So the file is read in
each order, and the more plausible reading wins. Invariant: one order applies to the whole file, and a tie between
different readings is reported as an assumption.

Example: 03/04/2024 is 3 April in a file that also has 13/04/2024.
"""

import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Final, Literal

from .records import UNTIMED

DateOrder = Literal["dmy", "mdy"]
_JSON_DATE: Final = re.compile(r"/Date\((\d{1,13})(?:[+-]\d{4})?\)/")
_CLOCK: Final = re.compile(r"(\d{1,2}):(\d\d)(?::(\d\d)(?:[.,](\d+))?)?|(?<= )(\d{1,2})\.(\d\d)\.(\d\d)$")
_AM: Final = re.compile(r"(?<![a-z])a\.? ?m\b|上午|午前|오전|π\.?μ")
_PM: Final = re.compile(r"(?<![a-z])p\.? ?m\b|下午|午後|오후|μ\.?μ")
_MONTHS: Final = ("jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec")
_MONTH: Final = re.compile(rf"\b({'|'.join(_MONTHS)})")


@dataclass(frozen=True, slots=True)
class Times:
    """The times of one file. A time without an offset is labelled UTC, and a time that cannot be read is None.

    `is_local` is True if any time had no offset. `assumed` is the order that was used if the file allows both.
    """

    values: list[datetime | None]
    is_local: bool
    assumed: DateOrder | None


def parse(texts: Sequence[str], order: DateOrder | None = None) -> Times:
    """Parse all times of one file, in file order. Unless `order` is given, infer whether the day or the month is first.

    An order is ruled out by a month above 12, or by putting an otherwise sorted file out of sequence.
    """
    absolute = [_absolute(text) for text in texts]
    local = [text for text, time in zip(texts, absolute, strict=True) if time is None]
    orders = [order] if order else _by_convention(local)
    readings: dict[DateOrder, list[datetime | None]] = {}
    scores = {}
    for candidate in orders:
        times = [_local(text, candidate) for text in local]
        readings[candidate] = times
        scores[candidate] = (-times.count(None), _is_sorted(times))
    best = [candidate for candidate in orders if scores[candidate] == max(scores.values())]
    chosen = readings[best[0]]
    is_ambiguous = chosen != readings[best[-1]]
    local_times = iter(chosen)
    values = [time or next(local_times) for time in absolute]
    return Times(values, is_local=any(chosen), assumed=best[0] if is_ambiguous else None)


def _by_convention(texts: Sequence[str]) -> list[DateOrder]:
    """Return the possible orders, the more likely first. Only the US format has slashes and no leading zeros."""
    if any(re.match(r"\s*\d\d?\. ?\d\d?\.", text) for text in texts):
        return ["dmy"]
    for text in filter(None, texts):
        if "/" not in text or re.search(r"(?<!\d)0\d/", text):
            return ["dmy", "mdy"]
    return ["mdy", "dmy"]


def _is_sorted(times: Sequence[datetime | None]) -> bool:
    days = [time.date() for time in times if time]
    return sorted(days) in (days, days[::-1])


def _absolute(text: str) -> datetime | None:
    """Return the time in UTC if the text has an offset, or is in the JSON format of Windows PowerShell 5.1."""
    if found := _JSON_DATE.fullmatch(text):
        return datetime(1970, 1, 1, tzinfo=UTC) + timedelta(milliseconds=int(found[1]))
    with suppress(ValueError, OverflowError):
        if (time := datetime.fromisoformat(text)).tzinfo is not None and 1601 < time.year < 9999:
            return time.astimezone(UTC)
    return None


def _local(text: str, order: DateOrder) -> datetime | None:
    text = " ".join(text.lower().split())
    clock = _CLOCK.search(text)
    if clock is None:
        return None
    # Groups 1 to 4 match 14:05:09.25, and groups 5 to 7 match 14.05.09.
    hour = int(clock[1] or clock[5])
    minute = int(clock[2] or clock[6])
    second = int(clock[3] or clock[7] or 0)
    fraction = clock[4] or ""
    microsecond = int(fraction[:6].ljust(6, "0"))
    if _PM.search(text):
        hour = hour % 12 + 12
    elif _AM.search(text):
        hour %= 12
    try:
        year, month, day = _date(text[: clock.start()], order)
        time = datetime(year, month, day, hour, minute, second, microsecond, tzinfo=UTC)
    except ValueError, OverflowError:
        return None
    return time if 1601 < year < 9999 else None


def _date(text: str, order: DateOrder) -> tuple[int, int, int]:
    """Return year, month and day. Raises ValueError if the text is not a date."""
    numbers = [int(part) for part in re.findall(r"\d+", text)]
    if names := _MONTH.findall(text):
        month = _MONTHS.index(names[-1]) + 1
        if len(numbers) == 1:  # Get-EventLog's table has no year
            numbers.append(UNTIMED.year)
        day, year = numbers
    elif numbers and numbers[0] > 31:
        year, month, day = numbers
    elif order == "dmy":
        day, month, year = numbers
    else:
        month, day, year = numbers
    if year < 100:
        year += 2000
    return year, month, day
