"""The failover walkthrough in ARCHITECTURE.md must match the order of calls in a simulated failover."""

import re
import sys
from itertools import pairwise
from types import FrameType
from typing import Final

from model.cluster.vocabulary import US_PER_MS, US_PER_S
from model.history.facts import FactKind
from sim.checkers.lab import CheckedWorld
from sim.faults.run_seed import Plan
from tests.repo import tree

MAX_FILES: Final = 21
ROW: Final = re.compile(r"\| \d+ \| `([\w/]+\.py)` \| (?:`([\w.]+)`)? *\|")
"""A step's file and function. The function is omitted where the simulator replaces that file."""


def _steps() -> list[tuple[str, str]]:
    text = (tree.ROOT / "ARCHITECTURE.md").read_text(encoding="utf-8")
    return [(file, function) for file, function in ROW.findall(text)]


def _calls_after_a_kill() -> list[tuple[str, str]]:
    """Return all calls, in order, from the death of a leader with a VM until that VM runs elsewhere."""
    world = CheckedWorld(Plan(nodes=3, vms=3).definition(), seed=1)
    world.start()
    world.run_for(60 * US_PER_S)
    leader = next(machine for machine in world.machines.values() if machine.core.state.leads)
    (vm,) = leader.vms
    leader.kill()
    killed = world.now
    calls: list[tuple[str, str]] = []
    root = f"{tree.ROOT}/"

    def called(frame: FrameType, event: str, _: object) -> None:
        if event == "call" and frame.f_code.co_filename.startswith(root):
            calls.append((frame.f_code.co_filename.removeprefix(root), frame.f_code.co_qualname))

    sys.setprofile(called)
    try:
        while not any(f.kind is FactKind.VM_ONLINE and f.at > killed and f.get("group") == vm for f in world.facts):
            world.run_for(20 * US_PER_MS)
    finally:
        sys.setprofile(None)
    return calls


def test_failover_follows_architecture_walkthrough() -> None:
    steps = _steps()
    assert len({file for file, _ in steps}) == len(steps) <= MAX_FILES
    assert all((tree.ROOT / file).exists() for file, _ in steps)
    calls = _calls_after_a_kill()
    found = [-1]
    for step in (step for step in steps if step[1]):
        assert step in calls[found[-1] + 1 :], f"{step} is not called after the steps before it"
        found.append(calls.index(step, found[-1] + 1))
    assert len(found) > 10
    assert all(before < after for before, after in pairwise(found))
