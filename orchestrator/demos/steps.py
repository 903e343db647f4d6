"""The steps of a demo. Each step announces its action and the expected result, and then acts.

The terminal plays all steps in order; the console waits for a click before each one.
"""

from collections.abc import AsyncGenerator, Callable
from dataclasses import dataclass
from typing import TypeAlias

from model.cluster.properties import Properties, Timing
from model.cluster.vocabulary import US_PER_S

from .stage import Stage


@dataclass(frozen=True, slots=True)
class StepAnnouncement:
    """The announcement of a step: a button label, a description of the action, and the expected result."""

    button: str
    does: str
    expect: str


Act: TypeAlias = Callable[[Stage], AsyncGenerator[StepAnnouncement]]
"""A step's action: a generator that yields one plan and executes it when resumed, or yields nothing to skip."""


@dataclass(frozen=True, slots=True)
class DemoStep:
    """A step of a demo. `act` changes nothing until it has yielded its plan, so `plan` can be called repeatedly."""

    title: str
    act: Act

    async def plan(self, stage: Stage) -> StepAnnouncement | None:
        """Return the step's plan for the lab's current state, without executing it."""
        act = self.act(stage)
        try:
            return await anext(act, None)
        finally:
            await act.aclose()

    async def play(self, stage: Stage) -> None:
        """Announce the step and execute it. Raises Failure."""
        stage.narrator.chapter(self.title)
        async for plan in self.act(stage):
            stage.narrator.announce(plan.does, plan.expect)


def detection_phrase(properties: Properties) -> str:
    """Return a phrase that completes "The other nodes detect the failure ..."."""
    if properties.connection_loss_detection:
        return "as soon as the connections break"
    timing = Timing.of(properties)
    return f"after {timing.detection / US_PER_S:g} s without a heartbeat"


def verify_data(group: str) -> Act:
    """Return the final action of a demo, which verifies the data of a group."""

    async def act(stage: Stage) -> AsyncGenerator[StepAnnouncement]:
        yield StepAnnouncement(
            f"Verify {group}",
            f"The client of {group} stops writing and reads all records back from the disk.",
            "Every acknowledged append is there exactly once, in order.",
        )
        await stage.verify(group)

    return act
