"""The interface that pages use to display either a running lab or a recording."""

from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import Protocol

from frontends.api.live.playback import FactHistory
from frontends.api.live.scene import Scene
from model.cluster.definition import ClusterDefinition


class Viewable(Protocol):
    """A cluster that pages can display. If `virtual` is set, times are measured from the start of the cluster."""

    virtual: bool

    @property
    def definition(self) -> ClusterDefinition:
        """The cluster's configuration."""

    @property
    def fact_log(self) -> FactHistory:
        """The recorded facts."""

    @property
    def scene(self) -> Scene:
        """The latest known state."""

    def listening(self, listener: Callable[[], None]) -> AbstractContextManager[None]:
        """Call `listener` after every change while the context is active."""


class ViewSource[S: Viewable](Protocol):
    """Provides the cluster that a page displays."""

    @property
    def lab(self) -> S | None:
        """The current cluster, or None."""

    async def wait_for_change(self, lab: object) -> None:
        """Wait until `self.lab` is no longer `lab`."""
