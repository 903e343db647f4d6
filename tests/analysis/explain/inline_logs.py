"""Helpers that build and explain short inline logs."""

from collections.abc import Iterable

from analysis.explain import report
from analysis.explain.analyse import LogReport, analyse
from analysis.explain.cause import Cause
from analysis.explain.document import as_document
from analysis.explain.logs.case import PHRASES, Case, build_case
from analysis.explain.logs.read_log import parse

LOST = "INFO  [CORE] Node {here}: New View is <ViewChanged joiners=() downers=({lost}) newView=9({left}) oldView=8()/>"


def read_lines(name: str, lines: Iterable[str]) -> Case:
    """Parse a log given as lines of text."""
    (parsed,) = parse(name, ["\n".join(lines)], PHRASES)
    return build_case(parsed)


def log(node: int, *rows: str) -> Case:
    """Return the log of HV-<node>. Each row starts with "DD HH:MM:SS", a time in May 2024."""
    head = f"Current node: name (HV-{node}) id ({node})"
    lines = [f"00000b1c.00000a0c::2024/05/{row[:2]}-{row[3:11]}.000 {row[12:]}" for row in rows]
    return read_lines(f"HV-{node}.log", [head, *lines])


def explained(*cases: Case) -> LogReport:
    """Return the report on the logs of one cluster, and check that both report formats can be produced."""
    (found,) = analyse(cases)
    assert list(report.text_lines(found, evidence=True))
    assert as_document(found)
    return found


def causes_in(found: LogReport) -> list[Cause]:
    """Return the causes in and near the chosen incident, then those of the others, newest first, then the rest."""
    others = (cause for incident in found.incidents[::-1] if incident is not found.chosen for cause in incident.causes)
    return [*found.focus.causes, *found.focus.also_seen, *others, *found.other]


def causes(*cases: Case) -> list[Cause]:
    """Return all causes in the logs of one cluster, in the order of `causes_in`."""
    return causes_in(explained(*cases))


def lost(node: int, left: str, here: int = 1) -> str:
    """Return a view change line in which `node` leaves and the nodes in `left` remain."""
    return LOST.format(here=here, lost=node, left=left)
