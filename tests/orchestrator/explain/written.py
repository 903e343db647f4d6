"""Short logs that tests write themselves, and what they are said to mean."""

from __future__ import annotations

from orchestrator.explain import story
from orchestrator.explain.cause import Cause
from orchestrator.explain.logs.case import Case, read_lines
from orchestrator.explain.together import Incident, incidents

LOST = "INFO  [CORE] Node {here}: New View is <ViewChanged joiners=() downers=({lost}) newView=9({left}) oldView=8()/>"


def log(node: int, *rows: str) -> Case:
    """The log of HV-1, HV-2, ...; each row begins with day and time in May 2024."""
    head = f"Current node: name (HV-{node}) id ({node})"
    lines = [f"00000b1c.00000a0c::2024/05/{row[:2]}-{row[3:11]}.000 {row[12:]}" for row in rows]
    return read_lines(f"HV-{node}.log", [head, *lines])


def explained(*cases: Case) -> Incident:
    """Logs of one incident, told without an error."""
    (found,) = incidents(cases)
    assert list(story.told(found, evidence=True))
    assert story.as_document(found)
    return found


def causes(*cases: Case) -> tuple[Cause, ...]:
    """Why, the most likely cause first."""
    return explained(*cases).causes


def lost(node: int, left: str, here: int = 1) -> str:
    """A change of membership."""
    return LOST.format(here=here, lost=node, left=left)
