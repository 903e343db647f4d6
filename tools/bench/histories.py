"""Hash 1,000 simulated histories, to check that a refactoring changes no decision.

Use --against, or compare the hash before and after the change. Message texts are left out of the hash. The progress has
one line per seed, which shows where two builds diverge. The run fails if an invariant is violated.
"""

import hashlib
import time

from model.history.facts import Fact
from sim.explore.trace import digest
from sim.faults.labs import Plan, random_plan
from sim.faults.run_seed import run_seed

from .harness import BenchRun, entry, option, progress

NAMES = ("group", "resource", "volume", "state")
"""The string attributes of a fact that are names rather than message text."""


def _decision(fact: Fact) -> str:
    """Return the fact's time, node, kind, numbers and names."""
    values = [value for key, value in fact.about if isinstance(value, int) or key in NAMES]
    return f"{fact.at} {fact.node} {fact.kind.name} {values}"


@entry(comparable=True)
@option("--first", 1, "The first seed.", minimum=0)
@option("--seeds", 1000, "Seeds, each in its own random lab.")
@option("--minutes", 3.0, "Virtual minutes of faults per seed.")
def command(run: BenchRun, first: int, seeds: int, minutes: float) -> None:
    whole, facts, virtual_s, began = hashlib.sha256(), 0, 0.0, time.process_time()
    for seed in range(first, first + seeds):
        verdict = run_seed(random_plan(seed, Plan(minutes=minutes)), seed, keep_facts=True)
        line = f"seed {seed}: {verdict.events} events, {digest([_decision(fact) for fact in verdict.facts])}"
        progress(line)
        whole.update(line.encode())
        facts += len(verdict.facts)
        virtual_s += verdict.virtual_s
        run.check(verdict.ok, verdict.broken)
    speed = virtual_s / (time.process_time() - began)
    run.record("histories", seeds=seeds, facts=facts, virtual_s_per_cpu_s=speed, hash=whole.hexdigest()[:16])


if __name__ == "__main__":
    command()
