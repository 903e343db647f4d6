"""The node's SCSI initiator: all its paths to the array, whatever carries each of them.

Carries commands and answers, and decides nothing. What every path promises is said in `path`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Final

from model.cluster.vocabulary import LunId, PathName
from model.storage.scsi import Command, Transport
from runtime.iscsi.chap import Credentials

from .grpc_path import GrpcPath
from .iscsi_path import IscsiPath
from .path import COMMAND_TIMEOUT_S, LOGIN_TIMEOUT_S, Answer, Direction, Line, Path, Patience

_KINDS: Final[dict[Transport, type[GrpcPath] | type[IscsiPath]]] = {
    Transport.FC: GrpcPath,
    Transport.SAS: GrpcPath,
    Transport.ISCSI: IscsiPath,
}


@dataclass(frozen=True, slots=True)
class Way:
    """A path over which a node carries what another one sends: where it leads, if it is up, what a cut of it loses."""

    line: Line
    up: Callable[[], bool]
    loses: Callable[[Direction], bool]


class Initiator:
    """All paths of one node to one array. Use it on one event loop; `run` it as one task."""

    def __init__(
        self,
        name: str,
        paths: Mapping[PathName, tuple[str, int]],
        target: str,
        on_path: Callable[[PathName, bool], None],
        *,
        transports: Mapping[PathName, Transport] | None = None,
        credentials: Credentials | None = None,
        command_timeout_s: float = COMMAND_TIMEOUT_S,
        login_timeout_s: float = LOGIN_TIMEOUT_S,
        life: int = 0,
    ) -> None:
        """`paths` gives each path its address and port; `on_path` hears when one goes up or down.

        `transports`: of the paths that are not Fibre Channel; `credentials`: for those over iSCSI; `life`: as in Line.
        """
        self._life = life
        self._name = name
        self._target = target
        self._credentials = credentials
        self._on_path = on_path
        self._patience = Patience(command_timeout_s, login_timeout_s)
        kinds = transports or {}
        self._paths = {
            path: self._make(path, address, kinds.get(path, Transport.FC)) for path, address in sorted(paths.items())
        }
        self._own = tuple(self._paths)
        self._delay_s = 0.0
        self._group: asyncio.TaskGroup | None = None
        self._tasks: dict[PathName, asyncio.Task[None]] = {}

    def _make(self, path: PathName, address: tuple[str, int], transport: Transport) -> Path:
        line = Line(address, self._target, self._name, transport, self._credentials, self._life)
        return _KINDS[transport](path, line, self._on_path, self._patience)

    async def run(self) -> None:
        """Keep every path logged in, until cancelled."""
        async with asyncio.TaskGroup() as self._group:
            for name, path in self._paths.items():
                self._tasks[name] = self._group.create_task(path.run(), name=f"path {name}")
            await asyncio.get_running_loop().create_future()  # until cancelled, also while there is no path

    def open(self, path: PathName, address: tuple[str, int], cut: Direction | None) -> None:
        """One more path, through a node that carries it. Needs a running `run`."""
        assert self._group is not None, "a path is opened while `run` runs"
        self.close(path)
        made = self._paths[path] = self._make(path, address, Transport.FC)
        made.cut, made.delay_s = cut, self._delay_s
        self._tasks[path] = self._group.create_task(made.run(), name=f"path {path}")

    def close(self, path: PathName) -> None:
        """Give up a path that was opened; what is outstanding is UNKNOWN, and `on_path` hears that it is down."""
        if path not in self._own and self._paths.pop(path, None) is not None:
            self._tasks.pop(path).cancel()

    def way(self, transport: Transport | None = None) -> Way | None:
        """A path of this node's own that is up, over that transport if it matters; None while there is none."""
        up = (path for path in map(self._paths.__getitem__, self._own) if path.up and path.cut is None)
        path = next((path for path in up if transport in (None, path.line.transport)), None)
        return None if path is None else Way(path.line, path.is_up, path.loses)

    def submit(self, path: PathName, lun: LunId, command: Command, answer: Answer) -> None:
        """Send a command; `answer` is called exactly once, later, on the loop.

        UNKNOWN means that no answer came in time, or that the path is down (then it was not sent); BUSY, without
        anything sent, that too many commands are outstanding. Raises KeyError for a path that does not exist.
        """
        self._paths[path].submit(lun, command, answer)

    def is_up(self, path: PathName) -> bool:
        """Whether the path is logged in."""
        return self._paths[path].up

    def cut(self, path: PathName, direction: Direction) -> None:
        """Lose messages of a path on purpose, until `heal`."""
        self._paths[path].cut = direction

    def heal(self, path: PathName) -> None:
        """Lose no more messages of a path."""
        self._paths[path].cut = None

    def slow(self, delay_s: float) -> None:
        """Let every command of every path wait that long before it leaves; 0: not at all."""
        self._delay_s = delay_s
        for path in self._paths.values():
            path.delay_s = delay_s

    def cuts(self) -> dict[PathName, Direction]:
        """The paths that are cut now."""
        return {name: path.cut for name, path in self._paths.items() if path.cut is not None}
