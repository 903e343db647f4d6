"""Keeps labs out of `make test`: without the `system` marker, `launcher.up` and the preloaded `hvc` start none."""

import functools
import os
from typing import Any

from orchestrator.driver import processes
from runtime.process.child import Child

UNMARKED_VARIABLE = "HVC_UNMARKED_TEST"
"""The name of the current test if it may not start a lab, otherwise empty."""


def enforce() -> None:
    """Make this process and its forks fail when they start a lab's process for an unmarked test."""
    spawn = processes.spawn

    @functools.wraps(spawn)
    def checked(*arguments: Any, **options: Any) -> Child:
        test = os.environ.get(UNMARKED_VARIABLE)
        assert not test, f"{test} starts a lab; give it the `system` marker"
        return spawn(*arguments, **options)

    processes.spawn = checked
