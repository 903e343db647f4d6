"""Counts what a cluster sends and keeps as it grows: heartbeats, log, database, status, facts and metrics.

The cores run in the simulator, and what they say is encoded as it would be on the wire. So every machine gets the same
figures. The last line is JSON.
"""

from __future__ import annotations

import argparse
import json
import sys
from pathlib import Path

from sim.explore import compiled

NODES = (3, 8, 16, 32, 64)
VMS = (10, 100, 1000, 8000)
VMS_AS_NODES_GROW = 256
NODES_AS_VMS_GROW = 16

Series = dict[int, dict[str, float]]


def table(what: str, series: Series) -> str:
    """Markdown, with a column for each size."""
    rows = [[what, *(f"{size:,}" for size in series)], ["---", *("---:" for _ in series)]]
    rows += [[name, *(f"{each[name]:,.0f}" for each in series.values())] for name in next(iter(series.values()))]
    return "\n".join(f"| {' | '.join(row)} |" for row in rows)


def draw(figures: dict[str, Series], file: Path) -> None:
    """Each cost as a multiple of what it is in the smallest lab, beside a straight line."""
    import matplotlib
    from matplotlib.figure import Figure

    matplotlib.rcParams.update({"svg.fonttype": "none", "svg.hashsalt": "growth"})
    figure = Figure(figsize=(11, 5.5), layout="constrained")
    for at, (what, series) in enumerate(figures.items(), 1):
        axes, sizes = figure.add_subplot(1, len(figures), at), list(series)
        for name, first in series[sizes[0]].items():
            axes.loglog(sizes, [each[name] / first for each in series.values()], marker="o", label=name)
        axes.loglog(sizes, [size / sizes[0] for size in sizes], "k--", label="linear")
        axes.minorticks_off()
        axes.set_xticks(sizes, [f"{size:,}" for size in sizes])
        axes.set(xlabel=what, ylabel="times the cost in the smallest lab")
    figure.legend(*figure.axes[0].get_legend_handles_labels(), loc="outside lower center", ncols=3)
    figure.savefig(file, metadata={"Date": None})


def main() -> int:
    """Count, print, and draw if that is asked for."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--plot", type=Path, metavar="FILE", help="draw the figures, as in docs/growth.svg")
    asked = parser.parse_args()
    print(f"simulator: {compiled.use()}", flush=True)

    from bench.costs import costs_of  # only now: what is loaded first is what runs

    def count(nodes: int, vms: int) -> dict[str, float]:
        print(f"{nodes} hosts and {vms} VMs ...", file=sys.stderr, flush=True)
        return costs_of(nodes, vms)

    figures = {
        f"hosts, with {VMS_AS_NODES_GROW} VMs": {nodes: count(nodes, VMS_AS_NODES_GROW) for nodes in NODES},
        f"VMs, on {NODES_AS_VMS_GROW} hosts": {vms: count(NODES_AS_VMS_GROW, vms) for vms in VMS},
    }
    for what, series in figures.items():
        print(table(what, series), end="\n\n")
    if asked.plot is not None:
        draw(figures, asked.plot)
    print(json.dumps(figures))
    return 0


if __name__ == "__main__":
    sys.exit(main())
