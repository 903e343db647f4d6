"""Exit statuses, error output and lazy imports of `hvc`."""

import json
import os
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from frontends.cli import run
from model.errors import Exit
from model.lab.template import render
from orchestrator.driver.state import RECORD
from tests.support.hvc import Hvc


@pytest.fixture
def hvc(tmp_path: Path) -> Hvc:
    return Hvc(tmp_path, cold=True)


@pytest.mark.system
def test_worker_processes_do_not_rerun_the_command(hvc: Hvc) -> None:
    """multiprocessing imports the main script again in each worker."""
    done = hvc("sim", "explore", "--seeds", "2", "--minutes", "0.2", "--nodes", "2", "--vms", "1")
    assert (done.returncode, done.stderr.count("Traceback")) == (Exit.OK, 0)
    assert "2 seeds from 1: 0 broke an invariant" in done.stdout


@pytest.mark.system
@pytest.mark.parametrize(
    ("arguments", "status", "words"),
    [
        (("--help",), Exit.OK, ""),
        (("--version",), Exit.OK, ""),
        (("help", "get", "vm"), Exit.OK, ""),
        (("heal",), Exit.USAGE, "either a node or --all"),
        (("sim", "run", "node-kiled"), Exit.NOT_FOUND, "did you mean 'node-killed'"),
        (("labs", "--local"), Exit.OK, ""),
        (("kil",), Exit.USAGE, "did you mean 'kill'"),
        (("kill",), Exit.USAGE, "Missing argument"),
        (
            ("start", "HyperV-1", "--force-quorum", "--prevent-quorum"),
            Exit.USAGE,
            "--force-quorum and --prevent-quorum cannot be combined",
        ),
        (("status",), Exit.NOT_FOUND, "no lab is running"),
        (("status", "--lab", "x"), Exit.NOT_FOUND, "no lab 'x'"),
        (("check",), Exit.NOT_FOUND, "hvc new lab"),
        (("check", "."), Exit.NOT_FOUND, "is a directory"),
        (("up", "--timeout", "nan"), Exit.USAGE, "nan is not a finite number"),
        (("probe", "--seconds", "-1"), Exit.USAGE, "-1"),
        (("new", "lab", "--name", "no good"), Exit.USAGE, "not a valid cluster name"),
        (("log", "-k", "VM_ONLIN"), Exit.NOT_FOUND, "'VM_ONLINE'"),
    ],
)
def test_exit_statuses(hvc: Hvc, arguments: tuple[str, ...], status: Exit, words: str) -> None:
    """Errors go to standard error, and standard output stays empty."""
    done = hvc(*arguments)
    assert done.returncode == status, done.stderr
    assert words in done.stderr
    assert (done.stdout == "") == (status is not Exit.OK or arguments == ("labs", "--local"))


@pytest.mark.system
def test_invalid_lab_file_reports_all_problems_and_starts_nothing(hvc: Hvc) -> None:
    (hvc.folder / "lab.toml").write_text('[cluster]\nname = 3\n[[vm]]\nname = "D1"\nlun = 4\n')
    done = hvc("up")
    assert done.returncode == Exit.LAB_INVALID
    assert "lab.toml:2:" in done.stderr
    assert "lab.toml:5:" in done.stderr
    assert not (hvc.folder / "state").exists()


@pytest.mark.system
def test_busy_port_error_names_the_port_and_its_process(hvc: Hvc) -> None:
    with socket.create_server(("127.0.0.1", 0)) as holder:
        port = holder.getsockname()[1]
        text = render("BUSY", "lab.toml").replace("# ports = [1883, 1884]", f"ports = [{port}, 0]")
        (hvc.folder / "lab.toml").write_text(text)
        done = hvc("up")
    assert done.returncode == Exit.PORT_BUSY, done.stderr
    assert f":{port}" in done.stderr
    assert f"pid {os.getpid()}" in done.stderr
    assert not (hvc.folder / "state" / "hvcluster" / "BUSY" / RECORD).exists()


@pytest.mark.system
def test_new_lab_does_not_overwrite(hvc: Hvc) -> None:
    assert hvc("new", "lab").returncode == Exit.OK
    assert hvc("new", "lab").returncode == Exit.REFUSED
    assert hvc("check").returncode == Exit.OK


@pytest.mark.system
def test_help_does_not_import_heavy_libraries(hvc: Hvc) -> None:
    program = (
        "import sys, json; from frontends.cli import run; run(['--help']); run(['kill', '--help']);"
        "print(json.dumps([m for m in ('grpc', 'rich', 'aiohttp', 'aiomqtt', 'uvloop') if m in sys.modules]))"
    )
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=60, check=True)
    assert json.loads(done.stdout.splitlines()[-1]) == []


@pytest.mark.system
def test_pwsh_command_imports_neither_asyncio_nor_a_driver() -> None:
    """They would add a fifth to the time of a short script."""
    program = "import sys, frontends.cli.lab.pwsh, frontends.powershell.session; print(*sys.modules)"
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=60, check=True)
    assert not {"asyncio", "structlog", "orchestrator.driver.state"} & set(done.stdout.split())


def test_examples_are_copied_once_and_example_labs_are_valid(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    copy = tmp_path / "examples"
    assert run(["new", "examples", str(copy)]) == Exit.OK
    assert ": 0 files" not in capsys.readouterr().out
    assert run(["new", "examples", str(copy)]) == Exit.REFUSED
    labs = sorted(copy.glob("labs/*.toml"))
    assert labs
    assert [run(["check", str(lab)]) for lab in labs] == [Exit.OK] * len(labs)


def test_existing_file_takes_precedence_over_example_name(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    assert run(["check", "node-killed"]) == Exit.OK
    Path("node-killed").write_text("not TOML")
    assert run(["check", "node-killed"]) == Exit.LAB_INVALID
