"""Helps error messages name the valid alternatives to an unknown name."""

import difflib
from collections.abc import Iterable


def suggest(name: str, known: Iterable[str]) -> str:
    """Return "did you mean 'x'?" with the closest of `known`, ignoring case, or "" if none is close."""
    lowered = {candidate.lower(): candidate for candidate in reversed(list(known))}
    found = difflib.get_close_matches(name.lower(), lowered, n=2, cutoff=0.6)
    return f"did you mean {' or '.join(repr(lowered[match]) for match in found)}?" if found else ""
