"""The progress of a copy."""

from collections.abc import Callable
from typing import TypeAlias

Percent: TypeAlias = Callable[[int], None]
"""Receives 0 before a copy starts, and then each new percentage."""


def no_percent(_: int) -> None:
    """Discard a percentage."""


class PercentMeter:
    """Reports what percentage of `total` is done."""

    def __init__(self, total: int, report: Percent) -> None:
        self._total = total
        self._report = report
        self._percent = 0
        report(0)

    def reached(self, done: int) -> None:
        """Report the percentage if it has changed."""
        percent = 100 * done // self._total if self._total else 100
        if percent != self._percent:
            self._percent = percent
            self._report(percent)
