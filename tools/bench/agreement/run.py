"""Injects assessed failures into a lab of real processes, and compares each result with the predictions."""

import asyncio
import contextlib
import secrets
import time
from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from analysis.assess.cases import catalogue_of
from analysis.assess.engine import assess
from analysis.assess.result import CaseResult, FailureCase, FailureKind
from analysis.assess.what_if import Question
from frontends.running_lab import read_running_lab
from model.lab.embedded import at_time_scale
from model.lab.lab import Lab
from model.scenario.scenario import Expectation
from orchestrator.driver.state import LabDir
from orchestrator.launch import launcher
from orchestrator.observe.observer import Observer
from orchestrator.scenario.cluster import ClusterUnderTest
from orchestrator.scenario.running_lab import HEALTHY_S
from runs.scenario.lab import SLACK_S

from .compare import Observed, allowed, disagreement, followers

POLL_S: Final = 0.2
STABLE_S: Final = 10
"""How long a state must last to count as final, before `time_scale` is applied."""
_SEVERAL_HOSTS: Final = (FailureKind.SITE, FailureKind.RACK, FailureKind.LINK)
"""Where VMs go after these depends on which host is missed first. What if tries each; an assessment gives a verdict."""


@dataclass(frozen=True, slots=True)
class CaseComparison:
    """One failure on real processes.

    Attributes:
        problems: The disagreement of each prediction, "assess" or "What if", that was wrong.
        facts: The last facts of the lab, if there are problems.
    """

    case: FailureCase
    after: Observed
    problems: Mapping[str, str]
    facts: tuple[str, ...]


class RealLab:
    """A running lab in which failures are compared with predictions."""

    def __init__(self, lab: Lab, cluster: ClusterUnderTest) -> None:
        self.lab, self.cluster = lab, cluster

    async def compare(self, case: FailureCase, assessed: CaseResult | None = None) -> CaseComparison:
        """Inject a single failure. Compare the result with What if, and with `assessed` if it is given."""
        before = await self.settled()
        question = Question(*await read_running_lab(self.cluster.observer), case)
        predictions = {"What if": (await asyncio.to_thread(question.predict)).results[0]}
        predictions |= {} if assessed is None else {"assess": assessed}
        expected_s = max(outcome.settled_s for result in predictions.values() for outcome in result.outcomes)
        expected_s *= self.lab.properties.time_scale
        anywhere = followers(self.lab, predictions["What if"])
        faults = catalogue_of(self.lab)[case.first]
        await asyncio.gather(*(self.cluster.injector.inject(fault) for fault in faults))
        began = time.monotonic()
        while True:
            after = await self.settled(not_before=began + expected_s)
            found = {name: disagreement(result, before, after, anywhere) for name, result in predictions.items()}
            if assessed is not None and case.first.kind in _SEVERAL_HOSTS and allowed(assessed, before, after):
                found["assess"] = ""
            problems = {name: text for name, text in found.items() if text}
            if not problems or time.monotonic() > began + 2 * expected_s + SLACK_S:
                break
        facts = sorted(await self.cluster.last_facts()) if problems else []
        lines = tuple(f"{at_us / 1e6 - began:+8.3f} s  {line}" for at_us, line in facts)
        return CaseComparison(case, after, problems, lines)

    async def settled(self, not_before: float = 0.0) -> Observed:
        """Return the state once it has lasted for STABLE_S, and the monotonic clock has reached `not_before`.

        Raises TimeoutError if the state keeps changing.
        """
        stable_s = STABLE_S * self.lab.properties.time_scale
        async with asyncio.timeout(max(0.0, not_before - time.monotonic()) + HEALTHY_S):
            state, since = await self._observe(), time.monotonic()
            while time.monotonic() < max(not_before, since + stable_s):
                await asyncio.sleep(POLL_S)
                if (now := await self._observe()) != state:
                    state, since = now, time.monotonic()
        return state

    async def _observe(self) -> Observed:
        seen = await self.cluster.observe(Expectation(within_s=0, served=("all",)))
        hosts = {vm: " and ".join(hosts) for vm, hosts in seen.running.items() if not seen.why_unserved[vm]}
        return Observed(bool(seen.nodes), hosts)


@contextlib.asynccontextmanager
async def real_lab(lab: Lab, home: Path, time_scale: float) -> AsyncIterator[RealLab]:
    """Run a lab in a new directory of `home` for the duration of the block. Raises Failure unless it gets healthy."""
    lab = at_time_scale(lab, time_scale)
    directory = LabDir(home / f"agreement-{secrets.token_hex(6)}")
    async with launcher.tied(lab, directory) as driver, Observer(driver) as observer:
        cluster = ClusterUnderTest(driver, observer, launcher.silent)
        try:
            await observer.until_healthy(HEALTHY_S)
            yield RealLab(lab, cluster)
        finally:
            await cluster.injector.end()


async def compare_in_new_lab(
    lab: Lab, case: FailureCase, home: Path, time_scale: float, then: FailureCase | None = None
) -> list[CaseComparison]:
    """Compare a failure with the assessment of the lab file and with What if.

    If the lab keeps quorum, also compare the failure `then` with What if, which now starts from a degraded lab.
    """
    assessed = (await asyncio.to_thread(assess, lab, [case])).results[0]
    async with real_lab(lab, home, time_scale) as real:
        first = await real.compare(case, assessed)
        return [first, await real.compare(then)] if then is not None and first.after.quorum else [first]
