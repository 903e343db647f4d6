"""A lab, for programs that wait and for those that await."""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import Callable
from pathlib import Path
from types import TracebackType
from typing import Final, Self, TypedDict, Unpack

from . import state as states
from .calls import Cluster
from .lab_file import Vms, Witness
from .served import Served
from .wire import AsyncConnection, Connection, Problem

CONSOLE: Final = "http://127.0.0.1:8088"
"""Where `hvc console`, `hvc up --console` and the compose project serve the API, unless told otherwise."""
LOOK_S: Final = 0.1
HEALTHY_S: Final = 60.0
Until = Callable[[Cluster], bool]


class Described(TypedDict, total=False):
    """A lab in a few words; see `lab_file.text`."""

    nodes: int
    vms: Vms
    profile: str
    witness: Witness | None
    name: str


class Lab(Connection):
    """A lab. Every method raises Problem when it cannot do what it is asked."""

    def __init__(self, api: str, served: Served | None = None) -> None:
        super().__init__(api)
        self._served = served

    @classmethod
    def up(
        cls,
        file: str | os.PathLike[str] | None = None,
        *,
        timeout: float = HEALTHY_S,
        trust: bool = False,
        **described: Unpack[Described],
    ) -> Self:
        """Start a lab, and return when it is healthy. It ends with `close`, and with this process at the latest.

        From a lab file, or in words: `Lab.up(nodes=5, vms=["web", "db"], profile="ws2025", witness="cloud")`.
        `trust=True` is `hvc up --trust`: it allows the file's commands, outside paths and outside addresses.
        """
        served = Served(file, timeout, dict(described), trust=trust)
        return cls(served.api, served)

    @classmethod
    def attach(cls, address: str = CONSOLE) -> Self:
        """A lab that runs already, by the address of its console; `close` leaves it as it is."""
        lab = cls(_api(address))
        try:
            lab.cluster()
        except BaseException:
            lab.close()
            raise
        return lab

    @property
    def state(self) -> Path | None:
        """The folder with the data and the logs of a lab that was started here. It is gone once the lab has ended."""
        return None if self._served is None else Path(self._served.state)

    def wait(self, until: Until | None = None, *, timeout: float = 30.0) -> Cluster:
        """Look until that is so; without `until`, until every node is up and every VM online. Returns the last look."""
        ends = time.monotonic() + timeout
        while not (until or _healthy)(now := self.cluster()):
            _patient(now, ends, timeout)
            time.sleep(LOOK_S)
        return now

    def mend(self, *, timeout: float = 30.0) -> Cluster:
        """Undo every fault, and what operators have asked of nodes and VMs; return when the lab is healthy."""
        for name, wanted in states.to_repair(self.cluster()):
            getattr(self, name)(**wanted)
        for name, wanted in states.to_undo(self.wait(states.leads, timeout=timeout)):
            getattr(self, name)(**wanted)
        return self.wait(timeout=timeout)

    def story(self, since_us: int = 0) -> str:
        """How the lab is, and what was recorded after that instant (microseconds since 1970), for a person."""
        return states.story(self.cluster(), self.facts(since=since_us), since_us)

    def close(self) -> None:
        """Let go of the lab; one that was started here ends, and leaves nothing."""
        self._http.close()
        if self._served is not None:
            self._served.end()
            self._served = None

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, where: TracebackType | None
    ) -> None:
        self.close()


class AsyncLab(AsyncConnection):
    """The same, for programs that await."""

    def __init__(self, api: str, served: Served | None = None) -> None:
        super().__init__(api)
        self._served = served

    @classmethod
    async def up(
        cls,
        file: str | os.PathLike[str] | None = None,
        *,
        timeout: float = HEALTHY_S,
        trust: bool = False,
        **described: Unpack[Described],
    ) -> Self:
        """See Lab.up."""
        served = await asyncio.to_thread(Served, file, timeout, dict(described), trust=trust)
        return cls(served.api, served)

    @classmethod
    async def attach(cls, address: str = CONSOLE) -> Self:
        """See Lab.attach."""
        lab = cls(_api(address))
        try:
            await lab.cluster()
        except BaseException:
            await lab.close()
            raise
        return lab

    @property
    def state(self) -> Path | None:
        """See Lab.state."""
        return None if self._served is None else Path(self._served.state)

    async def wait(self, until: Until | None = None, *, timeout: float = 30.0) -> Cluster:
        """See Lab.wait."""
        ends = time.monotonic() + timeout
        while not (until or _healthy)(now := await self.cluster()):
            _patient(now, ends, timeout)
            await asyncio.sleep(LOOK_S)
        return now

    async def mend(self, *, timeout: float = 30.0) -> Cluster:
        """See Lab.mend."""
        for name, wanted in states.to_repair(await self.cluster()):
            await getattr(self, name)(**wanted)
        for name, wanted in states.to_undo(await self.wait(states.leads, timeout=timeout)):
            await getattr(self, name)(**wanted)
        return await self.wait(timeout=timeout)

    async def story(self, since_us: int = 0) -> str:
        """See Lab.story."""
        return states.story(await self.cluster(), await self.facts(since=since_us), since_us)

    async def close(self) -> None:
        """See Lab.close."""
        await self._http.aclose()
        if self._served is not None:
            await asyncio.to_thread(self._served.end)
            self._served = None

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, where: TracebackType | None
    ) -> None:
        await self.close()


def _api(address: str) -> str:
    return address.rstrip("/").removesuffix("/api/v1") + "/api/v1"


def _healthy(now: Cluster) -> bool:
    return now["healthy"]


def _patient(now: Cluster, ends: float, timeout: float) -> None:
    """Raises Problem when the time is over."""
    if time.monotonic() >= ends:
        missing = "; ".join(now["missing"]) or "the lab is healthy, but not as it was waited for"
        raise Problem(f"not so after {timeout:g} s: {missing}", "see `story()`, or allow more time", exit=5)
