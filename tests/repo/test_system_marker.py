"""A test without the `system` marker cannot start a lab."""

from pathlib import Path

import pytest

from model.errors import Exit
from model.lab import lab_file
from orchestrator.driver.state import LabDir
from orchestrator.launch import launcher
from tests.support.hvc import Hvc

LAB = '[cluster]\nname = "UNMARKED"\n[[node]]\nname = "HyperV-1"\n'
REMEDY = "give it the `system` marker"


async def test_launcher_fails_in_an_unmarked_test(tmp_path: Path) -> None:
    with pytest.raises(AssertionError, match=REMEDY):
        await launcher.up(lab_file.parse(LAB), LabDir(tmp_path / "UNMARKED"), launcher.StartOptions(tied=True))


def test_hvc_up_fails_in_an_unmarked_test(tmp_path: Path) -> None:
    hvc = Hvc(tmp_path)
    (tmp_path / "lab.toml").write_text(LAB)
    done = hvc("up")
    hvc("down")
    assert done.returncode != Exit.OK
    assert REMEDY in done.stderr
