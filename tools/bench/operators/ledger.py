"""The values that an operator's results allow, worked out from those results alone. Performs no I/O."""

from collections.abc import Iterable
from dataclasses import dataclass
from enum import Enum
from typing import Final, TypeAlias

from model import operations as op
from model.errors import Exit, Failure

Value: TypeAlias = int | str
_ENDED_OTHERWISE: Final = ("failed", "stayed", "drain-failed", "arrival-failed", "io-error")


class ReportedResult(Enum):
    """The result of an operation, as reported to its operator."""

    SUCCEEDED = "succeeded"
    """It took effect once."""
    REFUSED = "refused"
    """It had no effect."""
    FAILED = "failed"
    """It started and is over. It took effect at most once."""
    UNKNOWN = "unknown"
    """It takes effect at most once, possibly later."""

    @staticmethod
    def of(operation: op.Operation, error: Failure) -> ReportedResult:
        """Return the meaning of an error."""
        if error.status is Exit.TIMEOUT or error.code == "interrupted":
            return ReportedResult.UNKNOWN
        waits_for_a_node = isinstance(operation, op.Online) and error.code == "no-candidate"
        return ReportedResult.FAILED if error.code in _ENDED_OTHERWISE or waits_for_a_node else ReportedResult.REFUSED


@dataclass(frozen=True, slots=True)
class Set:
    """The effect that replaces a value."""

    value: Value


@dataclass(frozen=True, slots=True)
class Add:
    """The effect that changes a count."""

    amount: int


Effect: TypeAlias = Set | Add
_State: TypeAlias = tuple[Value, tuple[Effect, ...]]
"""A value, and the effects of unknown outcome that it does not include."""


class Ledger:
    """The possible states of one value, which one operator changes with one operation at a time."""

    def __init__(self, value: Value) -> None:
        self._states: set[_State] = {(value, ())}

    @property
    def possible(self) -> set[Value]:
        """The values that the results allow."""
        return {value for value, _ in self._states}

    def record(self, effect: Effect, result: ReportedResult) -> None:
        """Record the result of an operation that has this effect if it is executed."""
        applied = {(_after(value, effect), unknown) for value, unknown in self._states}
        match result:
            case ReportedResult.SUCCEEDED:
                self._become(applied)
            case ReportedResult.REFUSED:
                pass
            case ReportedResult.FAILED:
                self._become(self._states | applied)
            case ReportedResult.UNKNOWN:
                self._become((value, (*unknown, effect)) for value, unknown in self._states)

    def observe(self, value: Value) -> bool:
        """Return whether the results allow `value`. Either way, continue from that value."""
        matching = {state for state in self._states if state[0] == value}
        self._become(matching or {(value, unknown) for _, unknown in self._states})
        return bool(matching)

    def _become(self, states: Iterable[_State]) -> None:
        """Keep these states, and those that follow if operations of unknown outcome take effect."""
        ahead, self._states = list(states), set()
        while ahead:
            value, unknown = state = ahead.pop()
            if state not in self._states:
                self._states.add(state)
                ahead += [
                    (_after(value, change), unknown[:at] + unknown[at + 1 :]) for at, change in enumerate(unknown)
                ]


def _after(value: Value, effect: Effect) -> Value:
    if isinstance(effect, Set):
        return effect.value
    assert isinstance(value, int), "only a count is added to"
    return value + effect.amount
