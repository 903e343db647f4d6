"""Lab directories of unknown formats are refused. `tests/upgrade/` opens those of earlier versions."""

from pathlib import Path

import pytest

from model.errors import Failure
from model.formats.version import FORMAT, OLDEST_FORMAT
from model.lab import lab_file
from model.lab.template import render
from orchestrator.driver import state, stored
from orchestrator.driver.local import Local


@pytest.mark.parametrize(("version", "remedy"), [(OLDEST_FORMAT - 1, "use that version"), (FORMAT + 1, "upgrade")])
def test_lab_of_an_unknown_format_is_refused_with_a_way_to_keep_its_data(
    tmp_path: Path, version: int, remedy: str
) -> None:
    directory = state.LabDir(tmp_path)
    directory.format.write_text(str(version))
    with pytest.raises(state.Unreadable, match=f"format {version};") as refused:
        stored.check(lab_file.parse(render("HVCLUSTER", "x")), directory)
    assert refused.value.remedy.startswith(remedy)
    with pytest.raises(state.Unreadable, match=f"format {version};"):  # every command for a running lab needs a driver
        Local(directory)


def test_no_process_joins_a_lab_that_an_earlier_version_has_started(tmp_path: Path) -> None:
    directory = state.LabDir(tmp_path)
    directory.format.write_text(str(OLDEST_FORMAT))
    with pytest.raises(Failure, match="is not running"):
        Local(directory)
    (tmp_path / state.RECORD).touch()
    with pytest.raises(Failure, match="an earlier version") as refused:
        Local(directory)
    assert f"`hvc down --lab {tmp_path.name}`" in refused.value.remedy


def test_secure_lab_without_recorded_options_stays_secure(tmp_path: Path) -> None:
    directory = state.LabDir(tmp_path)
    assert stored.last_options(directory) == ()
    directory.authority.issue([], secure=True)
    assert stored.last_options(directory) == ("--secure",)


def test_credentials_of_an_earlier_format_do_not_block_a_fresh_start(tmp_path: Path) -> None:
    directory = state.LabDir(tmp_path)
    directory.authority.issue([], secure=True)
    (roster,) = tmp_path.rglob("roster.json")
    roster.write_text('{"principals":[{"name":"owner","role":"OWNER"}],"secure":true}')
    assert stored.last_options(directory) == ("--secure",)
