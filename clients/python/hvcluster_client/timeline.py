"""Formats a lab's state and recent facts for a test report."""

from collections.abc import Sequence
from typing import Final

from .models import ClusterStatus, Fact

MAX_FACTS: Final = 80


def format_timeline(status: ClusterStatus, facts: Sequence[Fact], since_us: int) -> str:
    """Return the lab's state and its newest facts as text.

    Times are in seconds after `since_us`, or after the first fact if `since_us` is 0.
    """
    lines = [f"{status.cluster} is healthy" if status.healthy else f"{status.cluster}: {'; '.join(status.problems)}"]
    lines += [f"  {group.name}: {group.state} on {group.owner or 'no node'}; {group.reason}" for group in status.groups]
    if len(facts) > MAX_FACTS:
        lines.append(f"  ... {len(facts) - MAX_FACTS} earlier facts omitted")
    for fact in facts[-MAX_FACTS:]:
        seconds = (fact.wall_us - (since_us or facts[0].wall_us)) / 1e6
        attributes = " ".join(f"{name}={value}" for name, value in fact.attributes.items())
        lines.append(f"{seconds:9.3f} {fact.node:10} {fact.kind}: {fact.reason}{attributes and f' ({attributes})'}")
    return "\n".join(lines)
