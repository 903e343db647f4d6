"""Finding a program's error about its port in the log of a local host."""

from pathlib import Path

import pytest

from orchestrator.driver.state import LabDir
from orchestrator.recording.host_logs import HostLogs

BIND_ERROR = "OSError: [Errno 98] Address already in use\n"


@pytest.fixture
def lab(tmp_path: Path) -> LabDir:
    directory = LabDir(tmp_path)
    directory.logs.mkdir()
    directory.log("HV-1").write_text("started\n" * 20 + BIND_ERROR)
    return directory


def test_error_from_before_the_run_is_ignored(lab: LabDir) -> None:
    assert not HostLogs(lab).shows_port_in_use("HV-1")


@pytest.mark.parametrize("mode", ["a", "w"], ids=["appended", "rotated"])
@pytest.mark.parametrize("line", [BIND_ERROR, "listen tcp :80: bind: address already in use\n"], ids=["Python", "Go"])
def test_new_error_counts_only_for_its_host(lab: LabDir, mode: str, line: str) -> None:
    logs = HostLogs(lab)
    with lab.log("HV-1").open(mode) as log:
        log.write(line)
    assert logs.shows_port_in_use("HV-1")
    assert not logs.shows_port_in_use("HV-2")
