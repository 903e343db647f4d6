"""Where a process keeps its copy of the lab's link faults (decision 0056)."""

import contextlib
import fcntl
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from model.errors import Exit, Failure
from model.formats import canonical_json, upgrades
from model.links.table import LinkTable
from model.values import replace

from . import durable_files

FILE_NAME: Final = "link-faults.json"


def wall_clock_us() -> int:
    """Return the time that link faults use. It is the same in every process, also after a restart."""
    return time.time_ns() // 1000


class LinkStore:
    """The newest known table. It is kept in `folder`, which several processes may share, or else only in memory."""

    def __init__(self, folder: Path | None = None) -> None:
        self.file = None if folder is None else folder / FILE_NAME
        self._table = LinkTable()

    def read(self) -> LinkTable:
        """Return the table. Raises Failure if its file is damaged."""
        if self.file is None:
            return self._table
        try:
            return upgrades.load(LinkTable, self.file.read_bytes())
        except FileNotFoundError:
            return LinkTable()
        except (OSError, canonical_json.Malformed) as error:
            raise Failure(Exit.REFUSED, f"cannot read {self.file}: {error}", "remove that file") from None

    def offer(self, table: LinkTable, based_on: int | None = None) -> bool:
        """Store a table if it is newer, and return True if so. Raises Failure.

        With `based_on`, it is refused if the stored table is newer than that version, whose changes it would undo.
        """
        newest_replaced = table.version - 1 if based_on is None else min(based_on, table.version - 1)
        if self.read().version > newest_replaced:  # without the lock, which a frozen node must never hold
            return False
        if self.file is None:
            self._table = table
            return True
        try:
            with _locked(self.file):
                if self.read().version > newest_replaced:
                    return False
                durable_files.write(self.file, canonical_json.dump(table), power_loss_safe=False)
        except OSError as error:
            raise Failure(Exit.REFUSED, f"cannot write {self.file}: {error.strerror}", "check its disk") from None
        return True

    def reset(self) -> None:
        """Remove the faults of a stopped lab. What a killed run has left in the lab's data stays on record."""
        assert self.file is not None, "only a file outlives its lab"
        attack = None
        with contextlib.suppress(Failure):
            attack = self.read().attack
        self.file.unlink(missing_ok=True)
        if attack is not None and (left := tuple(change for change in attack.changes if change.outlives_processes)):
            self.offer(LinkTable(wall_clock_us(), attack=replace(attack, changes=left, has_ended=True)))


@contextlib.contextmanager
def _locked(file: Path) -> Iterator[None]:
    with file.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield
