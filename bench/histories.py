"""Prints one hash of all facts of many simulated histories: two builds that decide alike print the same.

Run it before and after a change that is to leave behaviour alone. A line for each seed shows where two builds part; the
last line is JSON.
"""

from __future__ import annotations

import argparse
import hashlib
import json
import sys

from sim.explore.trace import digest, trace
from sim.faults.labs import Plan, random_plan
from sim.faults.run_seed import run_seed


def main() -> int:
    """Simulate the seeds, each in its random lab; returns 1 when one of them breaks an invariant."""
    parser = argparse.ArgumentParser(prog="python -m bench.histories", description=__doc__)
    parser.add_argument("--first", type=int, default=1, metavar="N", help="the first seed [1]")
    parser.add_argument("--seeds", type=int, default=1000, metavar="COUNT", help="how many from there on [1000]")
    parser.add_argument("--minutes", type=float, default=3.0, help="virtual minutes of faults in each [3]")
    asked = parser.parse_args()
    whole = hashlib.sha256()
    facts = broken = 0
    for seed in range(asked.first, asked.first + asked.seeds):
        verdict = run_seed(random_plan(seed, Plan(minutes=asked.minutes)), seed, keep_facts=True)
        line = f"seed {seed}: {verdict.events} events, {digest(trace(verdict.facts, verdict.broken))}"
        print(line, flush=True)
        whole.update(line.encode())
        facts += len(verdict.facts)
        broken += not verdict.ok
    print(json.dumps({"seeds": asked.seeds, "facts": facts, "broken": broken, "hash": whole.hexdigest()[:16]}))
    return int(broken > 0)


if __name__ == "__main__":
    sys.exit(main())
