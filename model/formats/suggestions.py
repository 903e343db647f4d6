"""Helps error messages name the valid alternatives to an unknown name."""

from __future__ import annotations

import difflib
from collections.abc import Collection, Iterable


def suggest(name: str, known: Iterable[str]) -> str:
    """Return "did you mean 'x'?" with the closest of `known`, ignoring case, or "" if none is close."""
    lowered = {candidate.lower(): candidate for candidate in reversed(list(known))}
    found = difflib.get_close_matches(name.lower(), lowered, n=2, cutoff=0.6)
    return f"did you mean {' or '.join(repr(lowered[match]) for match in found)}?" if found else ""


def format_names(names: Collection[str]) -> str:
    """Join up to six names with commas. Abbreviate a longer list as "FIRST to LAST"."""
    ordered = tuple(names)
    return ", ".join(ordered) if len(ordered) <= 6 else f"{ordered[0]} to {ordered[-1]}"
