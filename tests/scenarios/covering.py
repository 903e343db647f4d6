"""The scenarios that `make test-lab` runs in real time. `make nightly` runs the others."""

from __future__ import annotations

import dataclasses
from pathlib import Path
from typing import Final

from model.scenario.actions import Submit
from tests.scenarios.files import read
from tests.scenarios.simulations import played

SMOKE: Final = ("node-killed", "node-frozen", "live-migration")
COVERING: Final = (*SMOKE,)
"""Together, these have every kind of step, expectation and fact that any scenario has."""


def kinds_in(path: Path) -> set[str]:
    """Return the kinds of a scenario's steps and expectations, and of the facts that its simulation records."""
    kinds = {f"fact {fact.kind.name}" for fact in played(path).facts}
    for step in read(path).steps:
        if isinstance(step.action, Submit):
            kinds.add(f"operation {step.action.kind.__name__}")
        elif step.action is not None:
            kinds.add(f"step {type(step.action).__name__}")
        if step.expect is not None:
            kinds |= {f"expectation {name}" for name, value in dataclasses.asdict(step.expect).items() if value}
    return kinds
