"""Waits for a condition."""

import time
from collections.abc import Callable

from tests.support.timing import WAIT_S


def until(holds: Callable[[], object]) -> None:
    end = time.monotonic() + WAIT_S
    while not holds():
        assert time.monotonic() < end
        time.sleep(0.05)
