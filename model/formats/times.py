"""Reads the lengths of time that people write on the command line."""

import re
from typing import Final

US_IN: Final = {
    "us": 1,
    "ms": 1000,
    "s": 10**6,
    "m": 60 * 10**6,
    "min": 60 * 10**6,
    "h": 3600 * 10**6,
    "d": 86400 * 10**6,
}
"""The microseconds in each unit."""
_TIME: Final = re.compile(rf"([0-9]{{1,15}}(?:\.[0-9]+)?) ?({'|'.join(US_IN)})")


def parse_seconds(text: str) -> float | None:
    """Return the seconds in a number with a unit, such as "200ms" or "1.5h". Return None for any other text."""
    found = _TIME.fullmatch(text.strip())
    return None if found is None else float(found[1]) * US_IN[found[2]] / 10**6
