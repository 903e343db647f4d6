"""Local labs without /proc and the functions that only Linux has. This imitates macOS; it is not a run on macOS."""

import json
import subprocess
import sys
import time
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from model.errors import Exit
from orchestrator.demos import lab_files
from runtime.process import process_table, python_child
from tests.frontends.console.conftest import link_of, start_console
from tests.support.hvc import Hvc

pytestmark = pytest.mark.system

DEADLINE_S = 120
DATABASE_ROLE = """
cluster = { name = "ROLES" }
node = [{ name = "HV1", transport = "iscsi" }]
lun = [{ id = 1, size = "64 MiB" }]

[[group]]
name = "Orders"
lun = 1
resource = [{ name = "Orders database", type = "Database", depends = "[Cluster Disk 1]" }]
"""


@pytest.fixture
def hvc(tmp_path: Path) -> Iterator[Hvc]:
    made = Hvc(tmp_path, cold=True)
    made.environment["PYTHONPATH"] = str(Path(__file__).with_name("imitated_macos"))
    yield made
    made("down")


def processes_of(hvc: Hvc) -> list[int]:
    return process_table.with_variable("XDG_STATE_HOME", hvc.environment["XDG_STATE_HOME"])


def until(condition: Callable[[], bool], what: str) -> None:
    deadline = time.monotonic() + DEADLINE_S
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.1)


def done(hvc: Hvc, *arguments: str) -> str:
    result = hvc(*arguments, timeout=600)
    assert result.returncode == Exit.OK, result.stdout + result.stderr
    return result.stdout


@pytest.mark.parametrize(
    "code",
    [
        "runtime.process.system.os.posix_fallocate",
        "runtime.process.system.Path('/proc/self/stat').read_text()",
        "runtime.process.system.ctypes.CDLL(None).prctl",
        "assert runtime.process.system.is_linux()",
    ],
)
def test_imitation_hides_linux_from_our_code(hvc: Hvc, code: str) -> None:
    script = f"import runtime.process.system; exec(compile({code!r}, runtime.process.system.__file__, 'exec'))"
    command = [sys.executable, "-c", script]
    assert subprocess.run(command, check=False).returncode == 0
    assert subprocess.run(command, env=hvc.environment, capture_output=True, check=False).returncode == 1


def test_demo_passes_and_leaves_no_process(hvc: Hvc) -> None:
    assert "[RCM] a VM is online" in done(hvc, "demo", "--verbose")
    until(lambda: not processes_of(hvc), "the demo's processes to exit")


def test_killed_demo_leaves_no_process(hvc: Hvc) -> None:
    with subprocess.Popen(python_child.hvc("demo"), env=hvc.environment, stdout=subprocess.PIPE, text=True) as demo:
        assert demo.stdout is not None
        assert any("PASS" in line for line in demo.stdout)
        assert len(processes_of(hvc)) > 7
        demo.kill()
    until(lambda: not processes_of(hvc), "the demo's processes to exit")


def test_lab_is_started_faulted_shown_and_stopped(hvc: Hvc) -> None:
    def states() -> dict[str, str]:
        return {
            process["name"]: process["state"] for process in json.loads(hvc("status", "--json").stdout)["processes"]
        }

    (hvc.folder / "lab.toml").write_text(lab_files.HOST_CLUSTER)
    done(hvc, "up", "lab.toml")
    assert set(states().values()) == {"running"}
    done(hvc, "freeze", "HyperV-3")
    assert states()["HyperV-3"] == "frozen"
    done(hvc, "thaw", "HyperV-3")
    done(hvc, "status", "--wait", "60")
    done(hvc, "kill", "HyperV-1")
    assert states()["HyperV-1"] == "dead"
    done(hvc, "start", "HyperV-1")
    done(hvc, "status", "--wait", "60")
    hvc.probe("D1", "DEMO")
    with start_console(hvc) as console:
        try:
            with urllib.request.urlopen(link_of(console), timeout=DEADLINE_S) as page:
                assert page.status == 200
        finally:
            console.terminate()
    done(hvc, "down")
    until(lambda: not processes_of(hvc), "the lab's processes to exit")


@pytest.mark.parametrize(
    ("text", "part"),
    [
        (lab_files.BOTH, "guest cluster GUESTS"),
        (DATABASE_ROLE, "role Orders"),
    ],
    ids=["guest cluster", "role"],
)
def test_part_that_needs_linux_is_refused_before_anything_starts(hvc: Hvc, text: str, part: str) -> None:
    (hvc.folder / "lab.toml").write_text(text)
    result = hvc("up", "lab.toml", "--trust")
    assert result.returncode == Exit.REFUSED
    assert f"{part} needs Linux: " in result.stderr
    assert processes_of(hvc) == []
