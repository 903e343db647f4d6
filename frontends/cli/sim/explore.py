"""`hvc sim explore`: random disasters by the thousand, a table of what they covered, and small stories of what broke.

Reads arguments, prints progress and verdicts. `sim.explore.campaign` runs the seeds, `sim.explore.shrink` makes
findings small.
"""

from __future__ import annotations

import argparse
import json
import os
import sys
import time
from collections.abc import Iterable, Iterator
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

from model.cluster.properties import DEFAULT_PROFILE, PROFILES
from model.cluster.vocabulary import US_PER_S
from model.history.facts import Fact
from model.scenario.write_file import format_scenario
from sim.explore.campaign import Assignment, Done, Journal, Pool, Report, Workers, explore, table, unusable
from sim.explore.shrink import DoesNotFail, History, NestedShrinker, Shrinker, as_scenario
from sim.explore.trace import DULL, sentence, story, trace
from sim.faults.labs import Plan
from sim.faults.run_seed import Verdict, run_seed
from sim.faults.schedule import ScheduledFault
from sim.nested.labs import random_nested
from sim.nested.run_seed import NestedVerdict, run_nested
from sim.scenario.run import run

from . import status_line
from .replay import trace_of

if TYPE_CHECKING:
    from sim.explore.campaign import Assignment, Done

# ----------------------------------------------------------------------------------------------------------------------
# `hvc sim explore --nested`: prints one seed with everything that was decided, and writes findings made small.
#
# `sim.nested.run_seed` runs the seeds, `sim.explore.shrink` makes findings small.


def nested_story(verdict: NestedVerdict) -> Iterator[str]:
    """Both levels in one order of time; what happened in the guest cluster is set in."""
    told = [*_told("hosts", "HyperV-", verdict.host_schedule, verdict.host_facts)]
    told += _told("    guests", "    G", verdict.guest_schedule, verdict.guest_facts)
    for at, _, text in sorted(told, key=lambda line: line[:2]):
        yield f"{at / US_PER_S:11.6f} s {text}"
    said = verdict.verdict
    yield said.broken or f"every invariant held; healthy {said.healed_s:g} s after everything was mended"


def _told(
    level: str, node: str, schedule: Iterable[ScheduledFault], facts: Iterable[Fact]
) -> Iterator[tuple[int, int, str]]:
    for scheduled in schedule:
        yield scheduled.at_us, 0, f"* {level}: {sentence(scheduled.fault)}"
    for fact in facts:
        if fact.kind not in DULL:
            yield fact.at, 1, f"  {node}{fact.node}: {fact.line()}"


def nested_seed(assignment: Assignment, as_json: bool) -> int:
    """One nested seed with everything that was recorded; returns the exit status."""
    plan = random_nested(assignment.first, assignment.plan.minutes)
    found = run_nested(plan, assignment.first)
    if as_json:
        for level, facts in (("hosts", found.host_facts), ("guests", found.guest_facts)):
            for fact in facts:
                about = {"node": fact.node, "kind": fact.kind.name, "reason": fact.reason, "about": dict(fact.about)}
                print(json.dumps({"level": level, "at_s": fact.at / US_PER_S, **about}))
        said = found.verdict
        print(json.dumps({"seed": said.seed, "ok": said.ok, "broken": said.broken, "counts": said.counts}))
    else:
        print(f"seed {assignment.first}: {plan.sentence()}")
        for line in nested_story(found):
            print(line)
    return int(not found.verdict.ok)


def shrink_nested(assignment: Assignment, done: Done, directory: Path, as_json: bool) -> None:
    """Make a finding small, and write its story."""
    plan = random_nested(done.seed, assignment.plan.minutes)
    try:
        shrinker = NestedShrinker(plan, run_nested(plan, done.seed))
    except DoesNotFail as error:
        print(f"{error}; the same command with --first {done.seed} --seeds 1 --facts tells it", file=sys.stderr)
        return
    small = shrinker.shrink(lambda text: print(f"  shrinking seed {done.seed}: {text}", file=sys.stderr))
    directory.mkdir(parents=True, exist_ok=True)
    file = directory / f"finding-nested-{done.seed}.txt"
    lines = [f"seed {done.seed}: {shrinker.plan.sentence()}", *nested_story(small)]
    file.write_text("\n".join(lines) + "\n", encoding="utf-8")
    if as_json:
        print(json.dumps({"finding": str(file), "seed": done.seed, "faults": len(shrinker.schedule)}))
    else:
        print(f"\nseed {done.seed}, made small ({len(shrinker.schedule)} faults, {shrinker.runs} runs), in {file}:")
        print("\n".join(lines))


# ----------------------------------------------------------------------------------------------------------------------
# The command.

EPILOG = """\
examples:
  hvc sim explore --seeds 1000                       5 nodes, 20 VMs, ten virtual minutes of disasters each
  hvc sim explore --seeds 20000 --random-lab --journal big.jsonl
                                                     another lab for every seed; run it again to go on after Ctrl-C
  hvc sim explore --nodes 4 --no-witness --profile ws2008r2 --seeds 500
  hvc sim explore --first 7 --seeds 1 --facts        one history, with every decision and its reason
  hvc sim explore --nested --seeds 5000              a guest cluster in a host cluster's VMs, both under fire
  hvc sim explore --seeds 5000 --dask tcp://10.0.0.1:8786

What breaks is shrunk to a scenario file with its trace (--findings DIR): `hvc sim replay FILE --story` tells it.
Exit status 0: every invariant held; 1: one was broken; 2: usage; 130: interrupted.
"""
MOST_SHRUNK = 3
"""How many findings of a campaign are made small: mostly they are all the same one."""


def parser() -> argparse.ArgumentParser:
    """The arguments."""
    plan = Plan()
    made = argparse.ArgumentParser(
        prog="hvc sim explore",
        description="Run random disasters in the simulator; every invariant is judged after every event.",
        epilog=EPILOG,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    seeds = made.add_argument_group("seeds")
    seeds.add_argument("--first", type=int, default=1, metavar="N", help="the first seed [1]")
    seeds.add_argument("--seeds", type=int, default=100, metavar="COUNT", help="how many from there on [100]")
    lab = made.add_argument_group("lab")
    lab.add_argument("--random-lab", action="store_true", help="a lab drawn from each seed instead of the one below")
    lab.add_argument(
        "--nested", action="store_true", help="a guest cluster in the VMs of a host cluster, both drawn from each seed"
    )
    lab.add_argument("--nodes", type=int, default=plan.nodes, help=f"nodes, 1 to 64 [{plan.nodes}]")
    lab.add_argument("--vms", type=int, default=plan.vms, help=f"VMs, 0 to 200 [{plan.vms}]")
    lab.add_argument(
        "--volumes", type=int, default=0, metavar="N", help="Cluster Shared Volumes with all VMs on them, 0 to 16 [0]"
    )
    lab.add_argument("--no-witness", action="store_true", help="Node Majority instead of Node and Disk Majority")
    lab.add_argument("--paths", type=int, default=plan.paths, help=f"paths from each node, 0 to 4 [{plan.paths}]")
    lab.add_argument("--no-aptpl", action="store_true", help="an array that forgets reservations with its power")
    lab.add_argument("--minutes", type=float, default=plan.minutes, help=f"virtual minutes [{plan.minutes:g}]")
    lab.add_argument(
        "--fault-every",
        type=float,
        default=plan.fault_every_s,
        metavar="S",
        help=f"mean pause [{plan.fault_every_s:g}]",
    )
    lab.add_argument("--profile", choices=PROFILES, default=DEFAULT_PROFILE, help=f"[{DEFAULT_PROFILE}]")
    lab.add_argument("--static-quorum", action="store_true", help="votes never change")
    lab.add_argument("--connection-loss-detection", action="store_true", help="a last will and a refused probe count")
    work = made.add_argument_group("work")
    work.add_argument("--workers", type=int, default=os.cpu_count() or 1, metavar="N", help="processes [all cores]")
    work.add_argument("--dask", metavar="ADDRESS", help="hand the seeds to this Dask cluster instead")
    work.add_argument("--journal", type=Path, metavar="FILE", help="go on where the campaign of this file stopped")
    work.add_argument("--findings", type=Path, metavar="DIR", help="where shrunk findings are written [.]")
    work.add_argument("--no-shrink", action="store_true", help="only say which seeds broke something")
    made.add_argument("--facts", action="store_true", help="with one seed: every recorded fact")
    made.add_argument("--json", action="store_true", help="one line of JSON for each seed, and one for the campaign")
    return made


def plan_of(asked: argparse.Namespace) -> Plan:
    """The lab that was asked for."""
    static = asked.static_quorum and asked.profile != "ws2008r2"
    return replace(
        Plan(),
        nodes=asked.nodes,
        vms=asked.vms,
        volumes=asked.volumes,
        on_volumes=asked.vms if asked.volumes else 0,
        witness=not asked.no_witness and asked.paths > 0,
        paths=asked.paths,
        aptpl=not asked.no_aptpl,
        minutes=asked.minutes,
        fault_every_s=asked.fault_every,
        profile=asked.profile,
        connection_loss_detection=asked.connection_loss_detection,
        properties=(("dynamic_quorum", False), ("dynamic_witness", False)) if static else (),
    )


def _check(made: argparse.ArgumentParser, asked: argparse.Namespace) -> None:
    wrong: list[str] = []
    for name, least, most in (
        ("nodes", 1, 64), ("vms", 0, 200), ("volumes", 0, 16), ("paths", 0, 4), ("seeds", 1, 10**9),
        ("first", 0, 2**62), ("minutes", 0.1, 1440), ("fault_every", 0.1, 86400), ("workers", 1, 256),
    ):  # fmt: skip
        if not least <= getattr(asked, name) <= most:
            wrong.append(f"--{name.replace('_', '-')} is {getattr(asked, name)}; from {least} to {most}")
    if asked.paths == 0 and asked.vms > 0 and not asked.random_lab:
        wrong.append("without a path no VM can run; add --vms 0")
    if asked.facts and asked.seeds != 1:
        wrong.append("--facts is for one seed; add --seeds 1")
    if asked.findings and asked.findings.exists() and not asked.findings.is_dir():
        wrong.append(f"--findings {asked.findings} is no directory; name another one, it is made where there is none")
    if asked.journal and (why := unusable(asked.journal)):
        wrong.append(f"--journal {asked.journal} {why}")
    if wrong:
        made.error("; ".join(wrong))


def main(arguments: list[str] | None = None) -> int:
    """Explore; returns the exit status."""
    made = parser()
    asked = made.parse_args(arguments)
    _check(made, asked)
    assignment = Assignment(plan_of(asked), asked.random_lab, asked.first, asked.seeds, asked.nested)
    if asked.facts and asked.nested:
        return nested_seed(assignment, asked.json)
    if asked.facts:
        return _one(assignment, asked.json)
    journal = Journal(asked.journal) if asked.journal else None
    screen = _Screen(assignment, asked.json)
    try:
        report = explore(assignment, _workers(made, asked), journal, screen.told)
    except ValueError as error:
        made.error(str(error))
    except KeyboardInterrupt:
        return _interrupted(f"after {screen.count} seeds", asked.journal)
    screen.finish(report)
    try:
        if report.broken and not asked.no_shrink:
            for done in [done for done in report.broken if done.events][:MOST_SHRUNK]:
                shrink = shrink_nested if assignment.nested else _shrink
                shrink(assignment, done, asked.findings or Path(), asked.json)
    except KeyboardInterrupt:
        return _interrupted("while a finding was made small", asked.journal)
    return int(bool(report.broken))


def _interrupted(when: str, journal: Path | None) -> int:
    again = f"the same command, with --journal {journal}, goes on"
    without = "nothing was kept; with --journal FILE the same command goes on where it stopped"
    print(f"\ninterrupted {when}; {again if journal else without}", file=sys.stderr)
    return 130


def _workers(made: argparse.ArgumentParser, asked: argparse.Namespace) -> Workers:
    if not asked.dask:
        return Pool(min(asked.workers, asked.seeds))
    try:
        from sim.explore.dask_workers import DaskCluster
    except ImportError:
        made.error("--dask needs the package `distributed`; install it with: pip install 'hvcluster[dask]'")
    return DaskCluster(asked.dask)


class _Screen:
    """What a person sees while a campaign runs."""

    def __init__(self, assignment: Assignment, as_json: bool) -> None:
        self._assignment = assignment
        self._json = as_json
        self._began = time.monotonic()
        self._bar = sys.stderr.isatty() and not as_json
        self.count = 0

    def told(self, report: Report, sentence: str) -> None:
        """After every seed, and when a worker died."""
        self.count = len(report.done)
        if sentence:
            self._clear()
            print(sentence, file=sys.stderr)
            return
        done = report.newest
        assert done is not None, "it is told after a seed"
        if self._json:
            print(json.dumps(_seed_json(done)), flush=True)
        elif done.broken:
            self._clear()
            print(done.broken, flush=True)
        if self._bar:
            rate = report.virtual_s / max(time.monotonic() - self._began, 1e-9)
            share = self.count / self._assignment.count
            bar = "#" * int(share * 30)
            so_far = f"{self.count}/{self._assignment.count} seeds, {len(report.broken)} broken, {rate:.0f} virtual s/s"
            status_line.show(f"[{bar:30}] {so_far}")

    def _clear(self) -> None:
        if self._bar:
            status_line.show("")

    def finish(self, report: Report) -> None:
        """The verdict over all."""
        wall = time.monotonic() - self._began
        values: dict[str, Any] = {
            "seeds": len(report.done),
            "first": self._assignment.first,
            "broken": [done.seed for done in report.broken],
            "virtual_s": round(report.virtual_s),
            "cpu_s": round(report.cpu_s, 1),
            "wall_s": round(wall, 1),
            "deaths": report.deaths,
            "coverage": report.coverage.as_json(),
            "pairs_never_met": report.coverage.pairs_never_met(),
        }
        if self._json:
            print(json.dumps(values))
            return
        self._clear()
        rate = report.virtual_s / report.cpu_s if report.cpu_s else 0.0
        print(f"{len(report.done)} seeds from {self._assignment.first}: {len(report.broken)} broke an invariant")
        print(f"{report.virtual_s:.0f} virtual seconds, {rate:.0f} for each second of one core, {wall:.1f} s in all")
        for line in table(report.coverage):
            print(line)


def _seed_json(done: Done) -> dict[str, Any]:
    return {
        "seed": done.seed,
        "ok": not done.broken,
        "broken": done.broken,
        "virtual_s": done.virtual_s,
        "cpu_s": round(done.cpu_s, 3),
        "events": done.events,
        "healed_s": done.healed_s,
        "faults": done.coverage.get("faults", {}),
        "facts": done.coverage.get("facts", {}),
    }


def _one(assignment: Assignment, as_json: bool) -> int:
    """One seed with everything that was recorded."""
    plan = assignment.plan_of(assignment.first)
    verdict = run_seed(plan, assignment.first, keep_facts=True)
    ending = verdict.broken or f"every invariant held; healthy {verdict.healed_s:g} s after everything was mended"
    if as_json:
        for fact in verdict.facts:
            about = {"node": fact.node, "kind": fact.kind.name, "reason": fact.reason, "about": dict(fact.about)}
            print(json.dumps({"at_s": fact.at / US_PER_S, **about}))
        print(json.dumps({"seed": verdict.seed, "ok": verdict.ok, "broken": verdict.broken, "counts": verdict.counts}))
    else:
        print(f"seed {assignment.first}: {plan.sentence()}")
        for line in story(verdict.performed, verdict.facts, ending):
            print(line)
    return int(not verdict.ok)


def _shrink(assignment: Assignment, done: Done, directory: Path, as_json: bool) -> None:
    """Make a finding small, write it, and tell it."""
    plan = assignment.plan_of(done.seed)
    verdict: Verdict = run_seed(plan, done.seed)
    say = (
        (lambda _: None) if as_json else (lambda text: print(f"  shrinking seed {done.seed}: {text}", file=sys.stderr))
    )
    try:
        shrinker = Shrinker(History(plan, done.seed, verdict.performed), progress=say)
    except DoesNotFail as error:
        print(
            f"{error}; run it as it was: the same command with --first {done.seed} --seeds 1 --facts", file=sys.stderr
        )
        return
    small = shrinker.shrink()
    name = f"finding-{done.seed}"
    why = f"Found by chance with seed {done.seed}, then made small: {shrinker.verdict.broken}"
    scenario = as_scenario(small, name, why)
    directory.mkdir(parents=True, exist_ok=True)
    file = directory / f"{name}.toml"
    file.write_text(format_scenario(scenario))
    outcome = run(scenario)
    trace_of(file).write_text("\n".join(trace(outcome.facts, outcome.problem)) + "\n")
    if as_json:
        print(json.dumps({"finding": str(file), "seed": done.seed, "size": small.size(), "problem": outcome.problem}))
        return
    print(f"\nseed {done.seed}, made small ({small.size()}, {shrinker.runs} runs), in {file}:")
    for line in story(outcome.performed, outcome.facts, outcome.problem):
        print(line)
    print(f"See it step by step: hvc sim run --console {file}")
