"""Takes and restores VM checkpoints for a scenario on real processes.

Restoring a checkpoint rolls back the client writes made after it. Those writes do not count as lost.
"""

from __future__ import annotations

import tempfile
from pathlib import Path

from orchestrator.clients.probe import Probe
from orchestrator.disks import checkpoint
from orchestrator.errors import Exit, Failure
from orchestrator.observe.observer import Observer


class Checkpoints:
    """Keeps the latest checkpoint of each VM in a temporary file. `clients` is the probe that writes to the VMs."""

    def __init__(self, observer: Observer) -> None:
        self._observer = observer
        self._folder: tempfile.TemporaryDirectory[str] | None = None
        self._known: dict[str, dict[str, int]] = {}
        self.clients: Probe | None = None

    async def take(self, vm: str) -> None:
        """Take a checkpoint of a VM. Raises Failure."""
        if self._folder is None:
            self._folder = tempfile.TemporaryDirectory(prefix="hvcluster-checkpoints-")

        def offline(_: int) -> None:
            if self.clients is not None:
                self._known[vm] = dict(self.clients.stats[vm].acknowledged)

        await checkpoint.checkpoint(self._observer, vm, Path(self._folder.name) / f"{vm}.vhd", offline, force=True)

    async def restore(self, vm: str) -> None:
        """Restore a VM from its checkpoint. Raises Failure."""
        if self._folder is None:
            raise Failure(Exit.USAGE, f"{vm} has no checkpoint", "add a `checkpoint_vm` step before `restore_vm`")

        def offline(_: int) -> None:
            if self.clients is not None:
                self.clients.stats[vm].acknowledged = dict(self._known[vm])

        await checkpoint.restore(self._observer, vm, Path(self._folder.name) / f"{vm}.vhd", offline)

    def end(self) -> None:
        """Remove the checkpoint files."""
        if self._folder is not None:
            self._folder.cleanup()
