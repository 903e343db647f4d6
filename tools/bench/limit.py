"""Simulates the largest cluster that Windows Server allows, with every invariant judged, and measures what it costs.

Three stories: `kill` (one host dies), `storm` (half of the hosts die at once, the leader among them) and `flap` (a rack
loses its networks again and again). The last line is JSON. The exit status is 1 when a VM does not come back, or a host
that was left alone loses quorum.
"""

from __future__ import annotations

import argparse
import json
import sys

from tools.bench.large_lab import LargeLab

STORIES = ("kill", "storm", "flap")


def main() -> int:
    """Tell the stories one after the other in one lab."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--nodes", type=int, default=64, help="[64]")
    parser.add_argument("--vms", type=int, default=8000, help="[8000]")
    parser.add_argument("--stories", nargs="+", choices=STORIES, default=STORIES, help="[all]")
    parser.add_argument("--flap-minutes", type=int, default=60, help="virtual minutes for which the rack flaps [60]")
    parser.add_argument("--seed", type=int, default=1, help="[1]")
    asked = parser.parse_args()
    lab = LargeLab(asked.nodes, asked.vms, asked.seed)
    stories = {"up": lab.up, "kill": lab.kill, "storm": lab.storm, "flap": lambda: lab.flap(asked.flap_minutes)}
    figures: dict[str, dict[str, float]] = {}
    for name in ("up", *asked.stories):
        figures[name] = lab.measured(stories[name])
        print(f"{name}: {', '.join(f'{key} {value:g}' for key, value in figures[name].items())}", flush=True)
    print(json.dumps({"nodes": asked.nodes, "vms": asked.vms, **figures}))
    return int(any(each["problems"] or each["quorum_lost"] for each in figures.values()))


if __name__ == "__main__":
    sys.exit(main())
