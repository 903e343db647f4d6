"""Over a history of edits, operations and drills, only a named disk loses a mark, and each VM has the right disks."""

from functools import partial
from pathlib import Path

import pytest

from tests.conftest import amount
from tests.support.hvc import Hvc

from .histories import EditHistory, WrittenDisk, WrittenVm
from .marked_labs import MarkedProcesses, MarkedSimulation

STEPS = 15


@pytest.mark.search
@pytest.mark.independent
@pytest.mark.parametrize("seed", range(amount(30, 500)))
def test_history_in_the_simulator_keeps_every_mark(seed: int) -> None:
    EditHistory(seed, MarkedSimulation).run(STEPS)


def test_kept_unnamed_disk_returns_after_two_renames_of_its_vm() -> None:
    history = EditHistory(0, MarkedSimulation)
    first, kept, other = (WrittenDisk(100 + number, 1, 4096 + 512 * number) for number in range(3))
    others = history.file
    history.edit((*others, WrittenVm("Web", (first, kept, other))))
    history.edit((*others, WrittenVm("Web", (first, other))))
    for name in ("Shop", "Store"):  # after the first, `other` has the number that `kept` had
        history.edit((*others, WrittenVm(name, (first, other))))
    history.edit((*others, WrittenVm("Store", (first, other, kept))))


@pytest.mark.system
@pytest.mark.independent
@pytest.mark.parametrize("seed", range(amount(2, 20)))
def test_history_on_processes_keeps_every_mark(seed: int, tmp_path: Path) -> None:
    hvc = Hvc(tmp_path)
    try:
        EditHistory(seed, partial(MarkedProcesses, hvc)).run(STEPS)
    finally:
        hvc("down", "--purge", "--lab", "MARKS")
