"""Writes a history as a trace, so that two runs can be compared byte for byte.

A trace lists every fact in time order, followed by the verdict. It does not depend on the machine that produced it.
"""

import hashlib
from collections.abc import Iterable, Sequence

from model.history.facts import Fact

HEAD = "hvcluster trace 1"


def trace(facts: Iterable[Fact], verdict: str) -> list[str]:
    """Return the lines of a trace. `verdict` is the failure message, or "" if the run passed."""
    return [HEAD, *(_line(fact) for fact in facts), f"verdict: {verdict or 'every invariant held'}"]


def _line(fact: Fact) -> str:
    return f"{fact.at} node {fact.node} {fact.kind.name} {fact.line()}"


def digest(lines: Sequence[str]) -> str:
    """Return the SHA-256 of a trace in hexadecimal."""
    return hashlib.sha256("\n".join(lines).encode()).hexdigest()


def difference(before: Sequence[str], now: Sequence[str]) -> str:
    """Describe the first difference between two traces, or return "" if they are equal."""
    for number, (was, is_now) in enumerate(zip(before, now, strict=False), 1):
        if was != is_now:
            return f"line {number} was\n  {was}\nand is\n  {is_now}"
    if len(before) != len(now):
        return f"the line count changed from {len(before)} to {len(now)}"
    return ""
