"""Waits for a condition."""

import time
from collections.abc import Callable

WAIT_S = 120.0


def until(holds: Callable[[], object]) -> None:
    end = time.monotonic() + WAIT_S
    while not holds():
        assert time.monotonic() < end
        time.sleep(0.05)
