"""Print one hash of the decisions in many simulated histories.

Run it before and after a change that should not alter behaviour. Message texts are left out of the hash. One line per
seed shows where two builds diverge; the last line is JSON.
"""

from __future__ import annotations

import argparse
import hashlib
import json
import sys

from model.history.facts import Fact
from sim.explore.trace import digest
from sim.faults.labs import Plan, random_plan
from sim.faults.run_seed import run_seed

NAMES = ("group", "resource", "volume", "state")
"""The string attributes of a fact that are names rather than message text."""


def _decision(fact: Fact) -> str:
    """Return the fact's time, node, kind, numbers and names."""
    values = [value for key, value in fact.about if isinstance(value, int) or key in NAMES]
    return f"{fact.at} {fact.node} {fact.kind.name} {values}"


def main() -> int:
    """Simulate each seed in its random lab. Return 1 if an invariant was violated."""
    parser = argparse.ArgumentParser(prog="python -m tools.bench.histories", description=__doc__)
    parser.add_argument("--first", type=int, default=1, metavar="N", help="the first seed [1]")
    parser.add_argument("--seeds", type=int, default=1000, metavar="COUNT", help="number of seeds [1000]")
    parser.add_argument("--minutes", type=float, default=3.0, help="virtual minutes of faults in each [3]")
    args = parser.parse_args()
    whole = hashlib.sha256()
    facts = broken = 0
    for seed in range(args.first, args.first + args.seeds):
        verdict = run_seed(random_plan(seed, Plan(minutes=args.minutes)), seed, keep_facts=True)
        line = f"seed {seed}: {verdict.events} events, {digest([_decision(fact) for fact in verdict.facts])}"
        print(line, flush=True)
        whole.update(line.encode())
        facts += len(verdict.facts)
        broken += not verdict.ok
    print(json.dumps({"seeds": args.seeds, "facts": facts, "broken": broken, "hash": whole.hexdigest()[:16]}))
    return int(broken > 0)


if __name__ == "__main__":
    sys.exit(main())
