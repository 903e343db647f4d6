"""What pages need of whatever they show: a running lab, or a history of the simulator."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import Protocol, TypeVar

from frontends.api.feed.clocks import Clocks
from frontends.api.feed.playback import Reel
from frontends.api.feed.scene import Scene
from model.cluster.definition import ClusterDefinition


class Shown(Protocol):
    """A cluster that is looked at. `virtual`: its times are counted from when it was switched on."""

    virtual: bool

    @property
    def definition(self) -> ClusterDefinition:
        """What the cluster consists of."""

    @property
    def reel(self) -> Reel:
        """Everything that has been recorded of it."""

    @property
    def clocks(self) -> Clocks:
        """How long takeovers took."""

    @property
    def scene(self) -> Scene:
        """How it is at the end of what is known."""

    def listening(self, listener: Callable[[], None]) -> AbstractContextManager[None]:
        """Call `listener` after every change, until this is left."""


S = TypeVar("S", bound=Shown, covariant=True)


class Source(Protocol[S]):
    """Where a page gets from what it shows."""

    @property
    def lab(self) -> S | None:
        """What is shown now; None for nothing."""

    async def another(self, lab: object) -> None:
        """Return when something else is shown than `lab`."""
