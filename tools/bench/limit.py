"""Simulate the largest cluster that Windows Server supports, with all invariants checked.

Scenarios: `kill` (one host dies), `storm` (half of the hosts die, including the leader) and `flap` (a rack repeatedly
loses its networks). The last line of output is JSON. Exit status 1: a VM stayed down, or an undisturbed host lost
quorum.
"""

from __future__ import annotations

import argparse
import json
import sys

from tools.bench.large_lab import LargeLab

SCENARIOS = ("kill", "storm", "flap")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--nodes", type=int, default=64, help="[64]")
    parser.add_argument("--vms", type=int, default=8000, help="[8000]")
    parser.add_argument("--scenarios", nargs="+", choices=SCENARIOS, default=SCENARIOS, help="[all]")
    parser.add_argument("--flap-minutes", type=int, default=60, help="virtual minutes for which the rack flaps [60]")
    parser.add_argument("--seed", type=int, default=1, help="[1]")
    args = parser.parse_args()
    lab = LargeLab(args.nodes, args.vms, args.seed)
    scenarios = {"up": lab.up, "kill": lab.kill, "storm": lab.storm, "flap": lambda: lab.flap(args.flap_minutes)}
    figures: dict[str, dict[str, float]] = {}
    for name in ("up", *args.scenarios):
        figures[name] = lab.measured(scenarios[name])
        print(f"{name}: {', '.join(f'{key} {value:g}' for key, value in figures[name].items())}", flush=True)
    print(json.dumps({"nodes": args.nodes, "vms": args.vms, **figures}))
    return int(any(each["problems"] or each["quorum_lost"] for each in figures.values()))


if __name__ == "__main__":
    sys.exit(main())
