"""The newest layout (hosts, groups, volumes and witness) that the orchestrator has seen in a cluster's database.

This is only a cache: `Observer.poll` refreshes it. A local lab keeps it in a file, so that every command starts with
the current definition, even while the cluster is down. The initial definition is stored separately.

A lab in containers has no such file. Until a poll has found quorum, a command has only what one node last knew, or the
initial definition, and must not conclude from it that something is absent or unused.
"""

import contextlib
import functools
import os
from collections.abc import Iterable
from pathlib import Path

from model.cluster.definition import ClusterDefinition, NodeDefinition
from model.cluster.layout import Layout, without_database
from model.errors import Exit, Failure, find
from model.formats import packed_layout, upgrades
from model.formats.canonical_json import Malformed
from model.values import replace


def _wiped(initial: ClusterDefinition, hosts: tuple[NodeDefinition, ...]) -> ClusterDefinition:
    """Return the bare hosts of a lab that has lost its database, without those that were removed from `hosts`."""
    present = {host.id for host in hosts or initial.nodes}
    return without_database(replace(initial, nodes=tuple(host for host in initial.nodes if host.id in present)))


def find_listed(what: str, name: str, known: Iterable[str], *, is_complete: bool) -> str:
    """Return the match for `name`. Raises Failure NOT_FOUND, or UNREACHABLE if `known` may lack it."""
    try:
        return find(what, name, known)
    except Failure:
        if is_complete:
            raise
    text = f"cannot look up the {what} {name!r}, because no node with quorum is responding"
    raise Failure(Exit.UNREACHABLE, text, "see `hvc status`")


class KnownLayout:
    """A cached layout. If `file` is set, the cache is shared with all commands that use the same file."""

    def __init__(self, file: Path | None = None) -> None:
        self.file = file
        self._layout = Layout()
        self.is_complete = file is not None
        """False while the cluster may have VMs, roles and disks that the layout lacks."""
        self.last_known: Layout | None = None
        """What a node without quorum reports. It is shown until the layout is complete, and never stored."""
        self.is_lost = False
        """Whether the latest poll found every host wiped. The layout is kept, because a store may be restored."""
        self._without_database = functools.lru_cache(maxsize=1)(_wiped)
        self._read: tuple[int, int] | None = None
        self._applied: tuple[Layout, ClusterDefinition, ClusterDefinition] | None = None

    @property
    def layout(self) -> Layout:
        """The newest layout. A missing or damaged file is ignored, because the next poll replaces it."""
        if self.file is not None:
            with contextlib.suppress(OSError, Malformed):
                status = self.file.stat()
                if (status.st_ino, status.st_mtime_ns) != self._read:
                    self._read = (status.st_ino, status.st_mtime_ns)
                    stored = packed_layout.unpack_as(Layout, self.file.read_bytes(), upgrades.load)
                    self._layout = max(self._layout, stored, key=lambda layout: layout.version)
        return self._layout

    def apply_to(self, initial: ClusterDefinition) -> ClusterDefinition:
        """Return the current definition. The same object is returned until the layout changes."""
        if self.is_lost:
            return self._without_database(initial, self.layout.nodes)
        layout = self.layout if self.is_complete or self.last_known is None else self.last_known
        applied = self._applied
        if applied is None or applied[0] is not layout or applied[1] is not initial:
            applied = self._applied = (layout, initial, layout.apply_to(initial))
        return applied[2]

    def find(self, what: str, name: str, known: Iterable[str]) -> str:
        """Return the match for `name` among names from this layout. Raises Failure as `find_listed` does."""
        return find_listed(what, name, known, is_complete=self.is_complete)

    def update(self, layout: Layout) -> None:
        """Store `layout` if it is newer than the known one."""
        if layout.version <= self.layout.version:
            return
        self._layout = layout
        if self.file is not None:
            temporary = self.file.with_name(f"{self.file.name}.{os.getpid()}")
            with contextlib.suppress(OSError):  # for example, the lab has just been purged
                temporary.write_bytes(packed_layout.pack(layout))
                temporary.replace(self.file)
