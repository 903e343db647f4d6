"""A control that gives an experiment a lab of its own. It ends with the experiment, however that ends.

Its arguments are those of `Lab.up`: a lab file (`file`), or the lab in words.
"""

from __future__ import annotations

from typing import Any

from chaoslib.exceptions import InterruptExecution
from chaoslib.types import Experiment

from hvcluster_client import Lab, Problem

from .labs import started


def before_experiment_control(context: Experiment, **arguments: Any) -> None:
    """Start the lab. An experiment without its lab is interrupted: the toolkit would pass over any other error."""
    try:
        started.append(Lab.up(**arguments))
    except Problem as problem:
        raise InterruptExecution(f"the lab was not started: {problem}") from None


def after_experiment_control(context: Experiment, **arguments: Any) -> None:
    """End it."""
    while started:
        started.pop().close()
