"""Print the history of a single seed, and shrink a failing seed to a minimal reproduction."""

import json
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path

from frontends.cli.terminal.new_file import write_private
from model.cluster.vocabulary import US_PER_S
from model.formats.counts import count
from model.history.facts import Fact
from model.lab.write_scenario import format_scenario
from model.scenario.actions import describe_action
from model.scenario.criteria import Criteria
from model.values import replace
from sim.explore.campaign import Campaign, SeedResult
from sim.explore.shrink import DoesNotFail, History, NestedShrinker, Shrinker, as_scenario
from sim.explore.timeline import ROUTINE_FACTS, timeline
from sim.explore.trace import trace
from sim.faults.run_seed import SeedVerdict, run_seed
from sim.faults.schedule import ScheduledAction
from sim.nested.labs import random_nested
from sim.nested.run_seed import NestedVerdict, run_nested
from sim.scenario.run import run

from .replay import trace_path


def print_seed(assignment: Campaign, as_json: bool) -> int:
    """Run one seed, print its faults and facts, and return the exit status."""
    plan = assignment.plan_of(assignment.first)
    verdict = run_seed(plan, assignment.first, keep_facts=True, with_verdict=True)
    ending = verdict.broken or f"every invariant held; healthy {verdict.healed_s:g} s after the last repair"
    if as_json:
        for fact in verdict.facts:
            about = {"node": fact.node, "kind": fact.kind.name, "reason": fact.reason, "about": dict(fact.about)}
            print(json.dumps({"at_s": fact.at / US_PER_S, **about}))
        print(json.dumps({"seed": verdict.seed, "ok": verdict.ok, "broken": verdict.broken, "counts": verdict.counts}))
    else:
        print(f"seed {assignment.first}: {plan.describe()}")
        for line in timeline(plan.definition(), verdict.performed, verdict.facts, ending):
            print(line)
    return int(not verdict.ok)


def shrink(assignment: Campaign, done: SeedResult, directory: Path, as_json: bool) -> None:
    """Shrink a failing seed, write it as a scenario with its trace, and print its timeline."""
    plan = assignment.plan_of(done.seed)
    verdict: SeedVerdict = run_seed(plan, done.seed, with_verdict=True)
    progress = (
        (lambda _: None) if as_json else (lambda text: print(f"  shrinking seed {done.seed}: {text}", file=sys.stderr))
    )
    try:
        shrinker = Shrinker(History(plan, done.seed, verdict.performed, with_verdict=True), progress=progress)
    except DoesNotFail as error:
        print(
            f"{error}; to see the original run, repeat the command with --first {done.seed} --seeds 1 --facts",
            file=sys.stderr,
        )
        return
    small = shrinker.shrink()
    name = f"finding-{done.seed}"
    why = f"Found with random seed {done.seed} and shrunk: {shrinker.verdict.broken}"
    scenario = as_scenario(small, name, why)
    if shrinker.verdict.run_verdict is not None:  # only the verdict has failed, and it needs limits to check outages
        scenario = replace(scenario, criteria=Criteria())
    if small.plan.real_vms:
        print(
            f"seed {done.seed} still has real VMs, which a scenario simulates as journal VMs, so it may pass; "
            f"to see the original run, repeat the command with --first {done.seed} --seeds 1 --facts",
            file=sys.stderr,
        )
    directory.mkdir(parents=True, exist_ok=True)
    file = directory / f"{name}.toml"
    write_private(file, format_scenario(scenario))
    outcome = run(scenario)
    trace_path(file).write_text("\n".join(trace(outcome.facts, outcome.problem)) + "\n", encoding="utf-8", newline="\n")
    problem = outcome.problem or shrinker.verdict.broken
    if as_json:
        print(json.dumps({"finding": str(file), "seed": done.seed, "size": small.size(), "problem": problem}))
        return
    print(f"\nseed {done.seed}, shrunk ({small.size()}, {shrinker.runs} runs), in {file}:")
    for line in timeline(scenario.definition, outcome.performed, outcome.facts, problem):
        print(line)
    print(f"See it step by step: hvc sim run --console {file}")


def _nested_timeline(verdict: NestedVerdict) -> Iterator[str]:
    """Merge the host and guest histories by time, indenting the guest cluster's entries."""
    entries = [*_timeline_entries("hosts", "HyperV-", verdict.host_schedule, verdict.host_facts)]
    entries += _timeline_entries("    guests", "    G", verdict.nested_schedule, verdict.nested_facts)
    for at, _, text in sorted(entries, key=lambda line: line[:2]):
        yield f"{at / US_PER_S:11.6f} s {text}"
    result = verdict.verdict
    yield result.broken or f"every invariant held; healthy {result.healed_s:g} s after the last repair"


def _timeline_entries(
    level: str, node: str, schedule: Iterable[ScheduledAction], facts: Iterable[Fact]
) -> Iterator[tuple[int, int, str]]:
    for scheduled in schedule:
        yield scheduled.at_us, 0, f"* {level}: {describe_action(scheduled.action)}"
    for fact in facts:
        if fact.kind not in ROUTINE_FACTS:
            yield fact.at, 1, f"  {node}{fact.node}: {fact.line()}"


def print_nested_seed(assignment: Campaign, as_json: bool) -> int:
    """Run one seed of a nested lab, print its faults and facts, and return the exit status."""
    plan = random_nested(assignment.first, assignment.plan.minutes)
    found = run_nested(plan, assignment.first, with_verdict=True)
    if as_json:
        for level, facts in (("hosts", found.host_facts), ("guests", found.nested_facts)):
            for fact in facts:
                about = {"node": fact.node, "kind": fact.kind.name, "reason": fact.reason, "about": dict(fact.about)}
                print(json.dumps({"level": level, "at_s": fact.at / US_PER_S, **about}))
        result = found.verdict
        print(json.dumps({"seed": result.seed, "ok": result.ok, "broken": result.broken, "counts": result.counts}))
    else:
        print(f"seed {assignment.first}: {plan.describe()}")
        for line in _nested_timeline(found):
            print(line)
    return int(not found.verdict.ok)


def shrink_nested(assignment: Campaign, done: SeedResult, directory: Path, as_json: bool) -> None:
    """Shrink a failing seed of a nested lab, then save its timeline to a file and print it."""
    plan = random_nested(done.seed, assignment.plan.minutes)
    try:
        shrinker = NestedShrinker(plan, run_nested(plan, done.seed, with_verdict=True))
    except DoesNotFail as error:
        print(
            f"{error}; to see the original run, repeat the command with --first {done.seed} --seeds 1 --facts",
            file=sys.stderr,
        )
        return
    small = shrinker.shrink(lambda text: print(f"  shrinking seed {done.seed}: {text}", file=sys.stderr))
    directory.mkdir(parents=True, exist_ok=True)
    file = directory / f"finding-nested-{done.seed}.txt"
    lines = [f"seed {done.seed}: {shrinker.plan.describe()}", *_nested_timeline(small)]
    file.write_text("\n".join(lines) + "\n", encoding="utf-8", newline="\n")
    if as_json:
        print(json.dumps({"finding": str(file), "seed": done.seed, "faults": len(shrinker.schedule)}))
    else:
        print(
            f"\nseed {done.seed}, shrunk ({count(len(shrinker.schedule), 'fault')}, {shrinker.runs} runs), in {file}:"
        )
        print("\n".join(lines))
