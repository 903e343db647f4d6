"""Play default chaos runs on random labs in the simulator, and compare each verdict with `hvc assess`."""

from __future__ import annotations

import random
from collections import Counter
from concurrent.futures import ProcessPoolExecutor
from dataclasses import dataclass
from typing import Final

from analysis.assess import acceptance, engine
from analysis.assess.advice import advise
from analysis.assess.chaos import simulated_chaos
from analysis.assess.result import Verdict
from model.lab.lab import Lab
from model.lab.lab_file import parse
from model.scenario.criteria import Criteria
from model.values import replace
from runs.chaos.plan import USUAL_SECONDS, ChaosPlan
from runs.verdict.check import PASSED
from tools.bench.agreement.labs import random_lab
from tools.bench.harness import BenchRun, entry, option, progress, random_seed

VARIANTS: Final = ("as drawn", "with the advice", "with the advice", "with its weaknesses accepted")
"""Few labs are sound as they are drawn, so others get the changes that `hvc assess` advises."""


@dataclass(frozen=True, slots=True)
class DesignComparison:
    """What `hvc assess` and a chaos run say about one lab. `problem` is set if they contradict each other."""

    seed: int
    assessed: str
    outcome: str
    problem: str


def random_design(seed: int) -> Lab:
    """Return a random lab. Some have hosts that differ, a witness on one of their VMs, or a low FailoverThreshold."""
    rng = random.Random(f"{seed}/design")
    lab = parse(random_lab(seed))
    if rng.random() < 0.15:
        lab = replace(lab, nodes=(*lab.nodes[:-1], replace(lab.nodes[-1], processor_vendor="amd")))
    if rng.random() < 0.3 and lab.file_witness is not None and lab.file_witness.name == "FILE_SHARE":
        lab = replace(lab, witness_server=lab.vms[0].name, witness_site="")
    if rng.random() < 0.15:
        lab = replace(lab, properties=replace(lab.properties, failover_threshold=rng.randint(0, 1)))
    variant = VARIANTS[seed % len(VARIANTS)]
    if variant == "as drawn":
        return lab
    assessment = engine.assess(lab)
    if variant == "with the advice":
        steps = advise(lab, assessment).steps
        return steps[-1].lab if steps else lab
    return replace(lab, accepted_failures=tuple(str(result.case) for result in acceptance.weaknesses(assessment)))


def compare(seed: int) -> DesignComparison:
    """Assess the lab of a seed, and attack it."""
    lab = random_design(seed)
    weaknesses = acceptance.weaknesses(engine.assess(lab))
    verdicts = {result.verdict for result in weaknesses if not acceptance.is_accepted(lab, result.case)}
    assessed = "fails" if Verdict.FAILS in verdicts else "uncertain" if verdicts else "survives"
    verdict = simulated_chaos(lab, ChaosPlan(USUAL_SECONDS, seed, Criteria()))
    problem = ""
    if assessed == "fails" and verdict.outcome is PASSED:
        problem = "the run passes, but the design fails"
    elif assessed == "survives" and verdict.outcome is not PASSED:
        problem = f"the design survives, but: {verdict.problems[0].name}: {verdict.problems[0].text}"
    elif assessed == "fails" and verdict.outcome.value != "failed":
        problem = f"the run does not show the failure: {verdict.problems[0].text}"
    return DesignComparison(seed, assessed, verdict.outcome.value, problem)


@entry()
@option("--labs", 500, "Random labs.")
@option("--workers", 2, "Processes that simulate at the same time.")
@random_seed()
def command(run: BenchRun, labs: int, workers: int, seed: int) -> None:
    counts: Counter[tuple[str, str]] = Counter()
    with ProcessPoolExecutor(workers) as pool:
        for found in pool.map(compare, range(seed, seed + labs)):
            counts[found.assessed, found.outcome] += 1
            progress(f"seed {found.seed}: {found.assessed}, {found.outcome}")
            run.check(not found.problem, f"seed {found.seed}: {found.problem}")
    for (assessed, outcome), number in sorted(counts.items()):
        run.record(f"{assessed}, {outcome}", labs=number)
