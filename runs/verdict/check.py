"""The result of one check."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from model.formats.junit import JunitOutcome
from model.status.health import summarize
from model.values import replace

from .gaps import Gap

PASSED: Final = JunitOutcome.PASSED
FAILED: Final = JunitOutcome.FAILED
INCONCLUSIVE: Final = JunitOutcome.INCONCLUSIVE
NOT_CHECKED: Final = JunitOutcome.SKIPPED
"""The check does not apply to this run. The result says so, but does not depend on it."""

IDLE_MACHINE: Final = "run it on an idle machine, or give the lab a larger `time_scale`"


@dataclass(frozen=True, slots=True)
class CheckResult:
    """`text` is the evidence or the reason. `client` and `period` say where to look for the cause of a failure."""

    name: str
    outcome: JunitOutcome
    text: str
    remedy: str = ""
    client: str = ""
    period: Gap | None = None


def worst_of(problems: Sequence[CheckResult]) -> CheckResult:
    """Combine the problems that one check has found. Failures come first, and decide the outcome."""
    ordered = sorted(problems, key=lambda problem: problem.outcome is not FAILED)
    return replace(ordered[0], text=summarize(list(dict.fromkeys(problem.text for problem in ordered)), limit=3))
