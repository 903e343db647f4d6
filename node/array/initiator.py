"""The node's SCSI initiator: all its paths to the array, on any transport.

See `path` for the guarantees that all paths give.
"""

import asyncio
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Final

from model.cluster.vocabulary import NO_NODE, US_PER_S, LunId, NodeId, PathName
from model.links.table import Hop, LinkKind, call_hops
from model.storage.scsi import Command, Transport
from node.net.link_faults import DelayLine, LinkFaults
from runtime.iscsi.chap import ChapCredentials

from .grpc_path import GrpcPath
from .iscsi_path import IscsiPath
from .path import COMMAND_TIMEOUT_S, LINK_DOWN_S, Path, PathDirection, PathLogin, ResultCallback, Timeouts

_KINDS: Final[dict[Transport, type[GrpcPath] | type[IscsiPath]]] = {
    Transport.FC: GrpcPath,
    Transport.SAS: GrpcPath,
    Transport.ISCSI: IscsiPath,
}


@dataclass(frozen=True, slots=True)
class Uplink:
    """One of this node's paths, used to carry the I/O of a peer or a local program."""

    config: PathLogin
    up: Callable[[], bool]
    loses: Callable[[PathDirection], bool]
    outbound: DelayLine | None
    inbound: DelayLine | None


class Initiator:
    """All paths from one node to the array. Use it from one event loop, with `run` as a task."""

    def __init__(
        self,
        name: str,
        paths: Mapping[PathName, tuple[str, int]],
        target: str,
        on_path: Callable[[PathName, bool], None],
        *,
        transports: Mapping[PathName, Transport] | None = None,
        credentials: ChapCredentials | None = None,
        command_timeout_s: float = COMMAND_TIMEOUT_S,
        link_down_s: float = LINK_DOWN_S,
        vm_run: int = 0,
        faults: LinkFaults | None = None,
    ) -> None:
        """Create the paths, without connecting.

        `paths` maps each path to its host and port. `on_path` is called when a path goes up or down. Paths not in
        `transports` use Fibre Channel. For `credentials` and `vm_run`, see PathConfig.
        """
        self._vm_run = vm_run
        self._name = name
        self._target = target
        self._credentials = credentials
        self._on_path = on_path
        self._timeouts = Timeouts(command_timeout_s, link_down_s)
        kinds = transports or {}
        self._paths = {
            path: self._make(path, address, kinds.get(path, Transport.FC)) for path, address in sorted(paths.items())
        }
        self._own = tuple(self._paths)
        self.faults = faults or LinkFaults(NO_NODE)
        for path in self._own:
            self._paths[path].route_over(self.faults.shaper, (Hop(LinkKind.ARRAY, self.faults.node, path),))
        self._group: asyncio.TaskGroup | None = None
        self._tasks: dict[PathName, asyncio.Task[None]] = {}

    def _make(self, path: PathName, address: tuple[str, int], transport: Transport) -> Path:
        config = PathLogin(address, self._target, self._name, transport, self._credentials, self._vm_run)
        return _KINDS[transport](path, config, self._on_path, self._timeouts)

    def set_timeouts(self, timeouts: Timeouts) -> None:
        """Change the timeouts of all paths, also for outstanding commands."""
        self._timeouts = timeouts
        for path in self._paths.values():
            path.timeouts = timeouts

    async def run(self) -> None:
        """Keep every path logged in until cancelled."""
        async with asyncio.TaskGroup() as self._group:
            for name, path in self._paths.items():
                self._tasks[name] = self._group.create_task(path.run(), name=f"path {name}")
            await asyncio.get_running_loop().create_future()  # until cancelled, even without any paths

    def open(self, path: PathName, address: tuple[str, int], carrier: NodeId, network: str) -> None:
        """Open a redirected path through a peer, on a cluster network. `run` must be running."""
        assert self._group is not None, "run() is not running"
        self.close(path)
        opened = self._paths[path] = self._make(path, address, Transport.FC)
        # Only the carrier knows which of its paths it uses. It prefers the first.
        uplink = [Hop(LinkKind.ARRAY, carrier, first) for first in self._own[:1]]
        opened.route_over(self.faults.shaper, (*call_hops(self.faults.node, carrier, network), *uplink))
        self._tasks[path] = self._group.create_task(opened.run(), name=f"path {path}")

    def close(self, path: PathName) -> None:
        """Close a redirected path. Outstanding commands return UNKNOWN, and `on_path` reports the path as down."""
        if path not in self._own and self._paths.pop(path, None) is not None:
            self._tasks.pop(path).cancel()

    def uplink(self, transport: Transport | None = None) -> Uplink | None:
        """Return a direct path that is up, optionally on the given transport, or None."""
        up = (path for path in map(self._paths.__getitem__, self._own) if path.up and path.cut is None)
        path = next((path for path in up if transport in (None, path.config.transport)), None)
        return None if path is None else Uplink(path.config, path.is_up, path.loses, path.outbound, path.inbound)

    def submit(self, path: PathName, lun: LunId, command: Command, callback: ResultCallback) -> None:
        """Send a command. `callback` is called exactly once, asynchronously, on the event loop.

        The result is UNKNOWN if the command timed out, or was not sent because the path is down. It is BUSY if the
        command was not sent because too many are outstanding. Raises KeyError for an unknown path.
        """
        self._paths[path].submit(lun, command, callback)

    def is_up(self, path: PathName) -> bool:
        """Return True if the path is logged in."""
        return self._paths[path].up

    def oldest_command_us(self) -> int:
        """Return the age of the oldest outstanding command on any path, or 0 if there is none."""
        return int(max((path.oldest_command_s() for path in self._paths.values()), default=0.0) * US_PER_S)

    def cut(self, path: PathName, direction: PathDirection) -> None:
        """Drop a path's messages until `heal` is called."""
        self._paths[path].cut = direction

    def heal(self, path: PathName) -> None:
        self._paths[path].cut = None

    def cuts(self) -> dict[PathName, PathDirection]:
        """Return the paths that are currently cut."""
        return {name: path.cut for name, path in self._paths.items() if path.cut is not None}
