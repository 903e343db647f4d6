"""Imports and exports beside other operators. A callback that blocks stands for a command that is frozen."""

import contextlib
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest

from model.errors import Exit, Failure
from orchestrator.disks import exports, imports
from orchestrator.driver.local import Local
from orchestrator.driver.state import LabDir
from orchestrator.images import vhd_file
from orchestrator.observe.observer import Observer
from tests.support.lab import Lab, fresh

__all__ = ["fresh"]
pytestmark = pytest.mark.system


@pytest.fixture
async def observer(fresh: Lab) -> AsyncIterator[Observer]:
    async with Observer(Local(LabDir(fresh.folder))) as made:
        yield made


@pytest.fixture
def blank(tmp_path: Path) -> Path:
    vhd_file.create(tmp_path / "blank.vhd", 1 << 20)
    return tmp_path / "blank.vhd"


async def test_import_never_writes_to_the_next_user_of_its_lun(
    fresh: Lab, observer: Observer, blank: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """During the conversion, others are refused until they break the hold."""
    written = 0

    @contextlib.contextmanager
    def convert_slowly(file: Path) -> Iterator[vhd_file.OpenVhd]:
        nonlocal written
        for command in ("vm move-storage D1 new", "online D1", "remove vm D1", f"vhd import D1 {blank}"):
            refused = fresh.run(*command.split())
            assert (refused.returncode, "`hvc vhd release D1" in refused.stderr) == (Exit.REFUSED, True), command
        fresh.ok("vhd", "release", "D1")
        fresh.ok("vm", "move-storage", "D1", "new")
        fresh.ok("add", "vm", "Web", "--storage", "2")
        written = fresh.hvc.probe("Web", fresh.name)["records"]
        with vhd_file.opened(file) as image:
            yield image

    fresh.ok("offline", "D1")
    monkeypatch.setattr(imports, "opened", convert_slowly)
    with pytest.raises(Failure, match="lost its hold"):
        await imports.load(observer, "D1", blank)
    fresh.ok("offline", "Web")
    fresh.ok("online", "Web")
    assert fresh.hvc.probe("Web", fresh.name)["records"] > written > 0


async def test_import_that_continues_after_the_vm_has_started_is_fenced(
    fresh: Lab, observer: Observer, blank: Path
) -> None:
    def before_the_first_write(_: int) -> None:
        fresh.ok("vhd", "release", "D1")
        fresh.ok("online", "D1")

    written = fresh.probe()["records"]
    fresh.ok("offline", "D1")
    with pytest.raises(Failure, match="was fenced"):
        await imports.load(observer, "D1", blank, before_the_first_write)
    assert fresh.probe()["records"] > written


async def test_unfinished_import_is_neither_booted_nor_exported(
    fresh: Lab, observer: Observer, blank: Path, tmp_path: Path
) -> None:
    """A VM that has never run would erase a disk that it does not recognize as its own, and boot."""

    def end_before_the_footer(percent: int) -> None:
        if percent:
            raise RuntimeError

    fresh.ok("add", "vm", "Web", "--no-start")
    await observer.poll()
    with pytest.raises(RuntimeError):
        await imports.load(observer, "Web", blank, end_before_the_footer)
    assert "did not finish" in fresh.run("vhd", "export", "Web", str(tmp_path / "Web.vhd")).stderr
    assert "did not finish" in fresh.run("online", "Web").stderr
    fresh.ok("offline", "Web")
    fresh.ok("vhd", "import", "Web", str(blank))
    fresh.ok("online", "Web")


async def test_export_that_lost_its_hold_leaves_no_file(fresh: Lab, observer: Observer, tmp_path: Path) -> None:
    def release(percent: int) -> None:
        if not percent:
            fresh.ok("vhd", "release", "D1")

    with pytest.raises(Failure, match="lost its hold"):
        await exports.export(observer, "D1", tmp_path / "D1.vhd", release)
    fresh.ok("offline", "D1")
    with pytest.raises(Failure, match="lost its hold"):
        await exports.export(observer, "D1", tmp_path / "D1.vhd", release)
    assert not list(tmp_path.glob("D1.vhd*"))
