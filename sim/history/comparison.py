"""Compares the verdict on a seed's history with that of the checkers."""

from collections.abc import Sequence
from typing import Final

from model.scenario.criteria import Criteria
from runs.clock import run_in_virtual_time
from runs.recording.recorder import RecorderOptions
from runs.verdict.availability import ACCOUNTED
from runs.verdict.check import FAILED
from runs.verdict.judge import RunVerdict
from runs.verdict.writers import ONE_WRITER
from runs.verdict.writes import NO_LOSS
from sim.checkers.lab import CheckedWorld

from .recorder import SimulatedRecorder

COMPARED: Final = (NO_LOSS, ONE_WRITER, ACCOUNTED)
"""The checks that hold under any faults. The others expect a lab that survives them, which a random one need not."""


def seed_recorder(worlds: Sequence[CheckedWorld], seed: int) -> SimulatedRecorder:
    """Start to record a seed. `worlds` has the host cluster first."""
    options = RecorderOptions(f"seed {seed}", Criteria(), own_lab=True)
    recorder = SimulatedRecorder(worlds, options, undersized=True)  # `SpaceChecker` verifies the pauses that follow
    recorder.begin()
    return recorder


def seed_verdict(recorder: SimulatedRecorder) -> RunVerdict:
    """End a seed's history, and return the verdict on it. No virtual time passes."""
    run_in_virtual_time(recorder.finish())
    return run_in_virtual_time(recorder.verdict())


def disagreement(verdict: RunVerdict) -> str:
    """Return what the verdict holds against a seed that the checkers have passed, or ""."""
    for check in verdict.checks:
        if check.name in COMPARED and check.outcome is FAILED:
            return f"{verdict.timeline.began.source}: the verdict fails '{check.name}': {check.text}"
    return ""
