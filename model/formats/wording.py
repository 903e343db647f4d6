"""How messages and reports word durations, sizes and lists of names."""

from collections.abc import Collection, Iterable, Sequence
from typing import Final

_SIZE_UNITS: Final = ("B", "KiB", "MiB", "GiB", "TiB")


def format_seconds(seconds: float) -> str:
    """Format a measured duration: "40 ms", "9.6 s", "4 min 41 s" or "2 h 5 min"."""
    if round(seconds, 3) < 1:
        return f"{seconds * 1000:.0f} ms" if seconds else "0 s"
    if round(seconds, 1) < 60:
        return f"{round(seconds, 1):g} s"
    minutes, rest = divmod(round(seconds), 60)
    if minutes < 60:
        return f"{minutes} min {rest} s" if rest else f"{minutes} min"
    hours, minutes = divmod(minutes, 60)
    return f"{hours} h {minutes} min" if minutes else f"{hours} h"


def format_duration(seconds: float) -> str:
    """Format an estimated duration like `format_seconds`, but without tenths of a second, and as at least "1 ms"."""
    if seconds < 1:
        return format_seconds(max(seconds, 0.001))
    return format_seconds(round(seconds))


def describe_size(size: int) -> str:
    """Format a number of bytes for a message, such as "64 MiB" or "1.5 GiB". It is rounded down to one decimal."""
    power = _largest_unit(size)
    whole, tenths = divmod(size * 10 // 1024**power, 10)
    number = f"{whole}.{tenths}" if tenths else str(whole)
    return f"{number} {_SIZE_UNITS[power]}"


def format_size(size: int) -> str:
    """Format a number of bytes exactly, in the largest unit that divides it, so that `parse_size` reads it back."""
    power = _largest_unit(size)
    while size % 1024**power:
        power -= 1
    return f"{size // 1024**power} {_SIZE_UNITS[power]}"


def _largest_unit(size: int) -> int:
    """Return the index of the largest unit that is not more than `size` bytes."""
    return min(max(size.bit_length() - 1, 0) // 10, len(_SIZE_UNITS) - 1)


def format_memory(megabytes: int) -> str:
    """Format an amount of memory exactly, or rounded down to GiB if it is more than 64 GiB."""
    if megabytes % 1024 == 0 or megabytes > 64 * 1024:
        return f"{megabytes // 1024:,} GiB"
    return f"{megabytes:,} MiB"


def format_gib(megabytes: int) -> str:
    """Format an amount of memory as a number of GiB, without the unit, for a table."""
    return f"{round(megabytes / 1024, 1):g}"


def listed(names: Sequence[str], limit: int = 4, *, rest: str = "more") -> str:
    """Join names as in "A, B and C", or "A, B and 7 more" if there are more than `limit`."""
    shown = list(names)
    if len(names) > limit:
        shown = shown[: limit - 1]
        shown.append(f"{len(names) - len(shown):,} {rest}")
    if len(shown) < 2:
        return "".join(shown)
    return f"{', '.join(shown[:-1])} and {shown[-1]}"


def name_list(names: Sequence[str]) -> str:
    """Join names for a headline, which has room for three."""
    return listed(names, limit=3)


def join_names(names: Iterable[str], limit: int = 5) -> str:
    """Join the distinct names that are not empty. A long list has `limit` names, as in "A, B and 7 others"."""
    distinct = [name for name in dict.fromkeys(names) if name]
    return listed(distinct, limit + 1, rest="others")


def format_names(names: Collection[str]) -> str:
    """Join up to six valid choices with commas. Abbreviate a longer list as "FIRST to LAST"."""
    ordered = tuple(names)
    return ", ".join(ordered) if len(ordered) <= 6 else f"{ordered[0]} to {ordered[-1]}"


def without_clause(message: str, clause: str) -> str:
    """Return a message without a known last clause, which follows a semicolon."""
    return message.removesuffix(f"; {clause}")
