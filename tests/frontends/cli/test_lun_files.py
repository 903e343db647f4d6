"""`hvc lun ls`, `check` and `extract` on segmented, truncated, damaged and busy files."""

import contextlib
import json
import os
from pathlib import Path

import pytest

from frontends.cli import run
from model.errors import Exit
from runtime.process.lun_file import SEGMENT_BYTES, LunFile
from san.target.backing_store import Media
from tests.support.labelled_lun import NEW, OLD, LabelledLun

FILE = "lun-3.blocks"
LS = ["lun", "ls", FILE]
CHECK = ["lun", "check", FILE]
EXTRACT = ["lun", "extract", FILE, "web", "Web.raw"]


@pytest.fixture(autouse=True)
def _in_empty_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def save(lun: LabelledLun) -> None:
    with contextlib.closing(LunFile(Path(FILE))) as file:
        file.open(lun.medium.blocks * 512)
        for lba, block in lun.medium.used(range(lun.medium.blocks)).items():
            file.write(lba * 512, block)


def test_disk_is_read_from_all_segments_and_not_without_them(capsys: pytest.CaptureFixture[str]) -> None:
    save(LabelledLun(leaf_at=SEGMENT_BYTES // 512))
    assert run([*LS, "--json"]) == Exit.OK
    (disk,) = json.loads(capsys.readouterr().out)["disks"]
    assert disk == {"path": "Web\\Web.vhd", "size": 1 << 20, "vm": "Web", "checkpoints": ["Monday"], "problem": None}
    assert run(EXTRACT) == Exit.OK
    assert Path("Web.raw").read_bytes().rstrip(b"\0") == NEW + OLD
    assert run(EXTRACT) == Exit.REFUSED
    assert run([*EXTRACT, "--force", "--checkpoint", "Monday"]) == Exit.OK
    assert Path("Web.raw").read_bytes().rstrip(b"\0") == OLD + OLD
    assert run([*EXTRACT, "--force", "--checkpoint", "Friday"]) == Exit.NOT_FOUND
    Path(f"{FILE}.1").unlink()
    assert run([*EXTRACT, "--force"]) == Exit.FAILED


@pytest.mark.parametrize("size", [0, 100, 512, 3 << 20, 5 << 20, 9 << 20])
def test_truncated_file_is_an_error(size: int) -> None:
    save(LabelledLun())
    os.truncate(FILE, size)
    assert [run(LS), run(CHECK), run(EXTRACT)] == [Exit.FAILED] * 3
    assert list(Path().iterdir()) == [Path(FILE)]


@pytest.mark.parametrize("part", ["label", "catalog", "anchor", "footer"])
def test_lost_part_is_named(part: str, capsys: pytest.CaptureFixture[str]) -> None:
    lun = LabelledLun()
    base = lun.tree.base
    first = {"label": 0, "catalog": lun.label.blocks.start, "anchor": base.first, "footer": lun.tree.footer(base)}[part]
    lun.medium.unmap(range(first, first + 16))
    save(lun)
    for command in (LS, CHECK, EXTRACT):
        assert run(command) == Exit.FAILED
        assert part in capsys.readouterr().err


def test_file_of_a_running_array_is_listed_with_a_warning_but_not_extracted(capsys: pytest.CaptureFixture[str]) -> None:
    with contextlib.closing(Media(Path.cwd(), power_loss_safe=False)):
        save(LabelledLun())
        assert run(LS) == Exit.OK
        assert "running array" in capsys.readouterr().err
        assert run(EXTRACT) == Exit.REFUSED
    assert run(EXTRACT) == Exit.OK


def test_name_of_a_checkpoint_cannot_forge_a_row(capsys: pytest.CaptureFixture[str]) -> None:
    save(LabelledLun(checkpoint="Monday\nforged.vhd"))
    run(LS)
    assert "Monday forged.vhd" in capsys.readouterr().out
