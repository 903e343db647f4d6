"""Compares the replies to a scenario's requests with those that its steps expect.

A step does not wait for its reply, so that a later fault can interrupt the request. A reply is checked as soon as it
arrives, and the scenario ends only when every request has one. If a request is repeated, its last reply counts.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final, TypeAlias

from model.errors import Exit, Failure
from model.operations.definition import UNKNOWN_OUTCOME

from .actions import Submit
from .scenario import ANY_REPLY, OK, ScenarioStep

NO_REPLY: Final = "none"
"""The code for a request that the cluster never answered, for example because the receiving node died."""


@dataclass(frozen=True, slots=True)
class RequestReply:
    """The result of a request. `code` is OK, NO_REPLY, or the code of the cluster's refusal."""

    code: str
    text: str = ""

    @property
    def is_refusal(self) -> bool:
        """True if the operation has certainly not started. With the code "failed", it has."""
        return self.code not in (OK, "failed", NO_REPLY, *UNKNOWN_OUTCOME)

    def matches(self, expected: str) -> bool:
        """Return True if `expected` is the code, or a phrase of several words from the reason for a refusal."""
        return expected == self.code or (self.code != OK and " " in expected and expected in self.text)

    def __str__(self) -> str:
        verb = "ended" if self.code in UNKNOWN_OUTCOME else "was refused"
        outcome = {OK: "succeeded", NO_REPLY: "got no reply"}.get(self.code, f"{verb} with the code {self.code!r}")
        return f"{outcome} ({self.text})" if self.text else outcome


def unsent_reply(error: Failure) -> RequestReply:
    """Return the result of a request that the lab has not sent, because it could not prepare the operation."""
    has_no_answer = error.status in (Exit.UNREACHABLE, Exit.TIMEOUT) and not error.code
    return RequestReply(NO_REPLY if has_no_answer else error.reported_code, str(error))


PollReply: TypeAlias = Callable[[], RequestReply | None]
"""Returns the reply to one request, or None while the reply may still come."""


class ExpectedReplies:
    """The requests of a scenario whose replies are still to be checked."""

    def __init__(self) -> None:
        self._open: dict[int, tuple[ScenarioStep, PollReply]] = {}

    def add(self, number: int, step: ScenarioStep, poll: PollReply) -> None:
        """Follow the request of a step. Do nothing if the step sends none, or accepts any reply."""
        if isinstance(step.action, Submit) and step.reply != ANY_REPLY:
            self._open[number] = step, poll

    def unanswered(self) -> tuple[int, ...]:
        """Return the numbers of the steps whose reply may still come."""
        return tuple(number for number, (_, poll) in self._open.items() if poll() is None)

    def problem(self, *, final: bool = False) -> str:
        """Describe the first unexpected reply, or return "". If `final` is set, a missing reply counts as NO_REPLY."""
        for number, (step, poll) in self._open.items():
            reply = poll() or (RequestReply(NO_REPLY) if final else None)
            if reply is not None and not any(reply.matches(expected) for expected in step.reply):
                if reply.code == "timeout" and isinstance(step.action, Submit) and not step.action.retry:
                    return (
                        f"step {number}: the request {reply} before its result was known; "
                        'add retry = true to wait for the result, or set reply = "timeout" to accept any'
                    )
                if step.reply == (OK,):
                    return f'step {number}: the request {reply}; if that is correct, add reply = "{reply.code}"'
                expected = " or ".join(map(repr, step.reply))
                return (
                    f"step {number}: the request {reply}, but the step expects {expected}; "
                    f'if that is correct, set reply = "{reply.code}"'
                )
        return ""
