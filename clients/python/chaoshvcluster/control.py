"""A control that starts a lab before an experiment and stops it afterwards. It takes the arguments of `Lab.up`."""

from __future__ import annotations

from typing import Any

from chaoslib.exceptions import InterruptExecution
from chaoslib.types import Experiment

from hvcluster_client import Lab, LabError

from .labs import started


def before_experiment_control(context: Experiment, **arguments: Any) -> None:
    """Start the lab. Raise InterruptExecution on failure, because the toolkit ignores other errors in controls."""
    try:
        started.append(Lab.up(**arguments))
    except LabError as error:
        raise InterruptExecution(f"the lab failed to start: {error}") from None


def after_experiment_control(context: Experiment, **arguments: Any) -> None:
    """Stop the lab."""
    while started:
        started.pop().close()
