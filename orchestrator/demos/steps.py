"""The steps of a demo. Each step announces its action and the expected result, and then acts.

The terminal plays all steps in order; the console waits for a click before each one.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Callable
from dataclasses import dataclass
from typing import TypeAlias

from model.cluster.properties import Properties, Timing
from model.cluster.vocabulary import US_PER_S

from .stage import Stage


@dataclass(frozen=True, slots=True)
class Plan:
    """What a step will do now. `button`: in a few words; `does`: in sentences; `expect`: what should come of it."""

    button: str
    does: str
    expect: str


Act: TypeAlias = Callable[[Stage], AsyncGenerator[Plan, None]]
"""Looks at the lab and yields one plan; carries it out when it goes on. Yields none where nothing is left to do."""


@dataclass(frozen=True, slots=True)
class DemoStep:
    """One step of a story. `act` may be begun any number of times: until its plan is taken up it changes nothing."""

    title: str
    act: Act

    async def plan(self, stage: Stage) -> Plan | None:
        """What it would do if it were played now."""
        act = self.act(stage)
        try:
            return await anext(act, None)
        finally:
            await act.aclose()

    async def play(self, stage: Stage) -> None:
        """Say what it will do, and do it. Raises Failure."""
        stage.narrator.chapter(self.title)
        async for plan in self.act(stage):
            stage.narrator.announce(plan.does, plan.expect)


def noticed(properties: Properties) -> str:
    """How soon nodes with these properties miss one of theirs, as the end of a sentence."""
    if properties.connection_loss_detection:
        return "at once, as its connections break"
    timing = Timing.of(properties)
    return f"after {timing.detection / US_PER_S:g} s without a heartbeat"


def kept(group: str) -> Act:
    """The last act of a story: what the clients of a group were promised is read back."""

    async def act(stage: Stage) -> AsyncGenerator[Plan, None]:
        yield Plan(
            f"Read {group} back",
            f"The client of {group} stops, and reads back all that is on the disk.",
            "Each append that was acknowledged is there, once and in its order.",
        )
        await stage.verify(group)

    return act
