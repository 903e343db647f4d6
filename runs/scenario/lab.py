"""What the scenario runner needs of a lab. The simulator and a running lab both provide it."""

from collections.abc import Callable, Collection, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from typing import Final, Protocol, TypeAlias

from model.scenario.actions import Action, Submit
from model.scenario.faults import Fault
from model.scenario.replies import NO_REPLY, PollReply, RequestReply
from model.scenario.scenario import OK, Expectation, Observation
from model.status.health import LabState
from runs.clock import Clock, ShownWait

FindProblems: TypeAlias = Callable[[LabState], list[str]]

SLACK_S: Final = 12.0
"""Extra time allowed for each expectation on real processes.

Starting Python or killing a container takes time, and much more on a busy machine. The cluster's own timing is verified
in the simulator.
"""


@dataclass(frozen=True, slots=True)
class Injection:
    """What became of a fault or operation.

    Attributes:
        changed: Whether a fault took effect. An operation has a `reply` instead.
        other_side: The nodes that a partition did not name.
    """

    changed: bool
    reply: PollReply
    other_side: tuple[str, ...]

    def why_no_effect(self, action: Action) -> str:
        """Return why a fault, or an operation that has its reply, did nothing. Return "" if it took effect."""
        if not isinstance(action, Submit):
            return "" if self.changed else "it changed nothing"
        reply = self.reply() or RequestReply(NO_REPLY)
        return "" if reply.code == OK else f"the request {reply}"


@dataclass(frozen=True, slots=True)
class RealSteps:
    """How a real lab has played a scenario's steps.

    Attributes:
        slack_s: The extra time for each expectation, in real seconds.
        late: The numbers of the steps that were met only in that time.
        failed: The number of the step that has failed, or 0.
        performed: The steps' actions as far as they were run, with the names of nodes in place of roles.
        first_leader: The host that led before the first step, or "".
    """

    time_scale: float
    slack_s: float
    late: Collection[int] = ()
    failed: int = 0
    performed: Sequence[Action] = ()
    first_leader: str = ""


class ScenarioLab(Protocol):
    """A lab with its guest cluster, if it has one.

    Attributes:
        time_scale: The seconds on `clock` for each second of a scenario.
        poll_s: How often an expectation is checked, on `clock`.
    """

    clock: Clock
    time_scale: float
    poll_s: float

    @property
    def owed_repairs(self) -> list[Fault]:
        """The repairs that its injectors still owe. The lab can be healthy without them, as with a paused VM."""
        ...

    async def inject(self, action: Action) -> Injection:
        """Inject a fault or send an operation. Raises Failure, with NOT_FOUND if there is nothing to act on."""
        ...

    async def observe(self, expect: Expectation | None = None) -> Observation:
        """Observe all clusters. Clients and logs are checked only if `expect` needs them."""
        ...

    async def slack_s(self, expect: Expectation) -> float:
        """Return how much longer than the scenario says this lab may take to meet an expectation."""
        ...

    async def problem(self, find: FindProblems, *, wait: bool, at_least_s: float = 0.0) -> str:
        """Describe what `find` holds against a cluster, or return "".

        With `wait`, first let the lab recover, for its usual time or for `at_least_s` on `clock`.
        """
        ...

    def waiting_for(self, goal: str) -> AbstractContextManager[ShownWait]:
        """Tell the user about a wait that takes real time."""
        ...
