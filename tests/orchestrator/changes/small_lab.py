"""The lab file that the example tests of edits start from."""

import pytest

from model.changes.edits import KeyLines
from orchestrator.changes.steps import RefusedPlan, RefusedStep
from tests.sim.lab import database

from .simulated import SimulatedLab

HEAD = """cluster = { name = "EDIT", profile = "ws2019" }
node = [{ name = "HV1", memory = "8 GB" }, { name = "HV2", memory = "8 GB" }]
lun = [{ id = 1, size = "64 MiB" }, { id = 2, size = "16 MiB" }]
volume = [{ name = "Volume1", lun = 1 }]
"""
WEB = """[[vm]]
name = "Web"
volume = "Volume1"
size = "4 MiB"
"""
MAIL = """[[vm]]
name = "Mail"
lun = 2
"""
LAB = HEAD + WEB + MAIL


def with_web(keys: str) -> str:
    return f"{HEAD}{WEB}{keys}\n{MAIL}"


def refusal(lab: SimulatedLab, text: str) -> tuple[int | None, RefusedStep]:
    """Return the line and the error of an edit that the cluster refuses. The cluster must not change."""
    before = database(lab.world)
    edited = lab.compare(text)
    with pytest.raises(RefusedPlan) as refused:
        lab.plan(edited)
    assert database(lab.world) == before
    (step,) = refused.value.steps
    assert step.error.text.rpartition(":")[2].strip()
    return KeyLines(edited.version).line(("", *step.key)), step
