"""What `hvc up` keeps from a lab's last start, and how it and other waiting commands end."""

import json
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from frontends.cli import run
from model.errors import Exit
from model.lab.template import render
from orchestrator.launch import container_credentials
from orchestrator.launch.launcher import SECURE_VARIABLE
from tests.frontends.cli import preloaded
from tests.support.lab import LAB, Lab, fresh

__all__ = ["fresh"]


@pytest.mark.system
def test_restarted_lab_keeps_its_protection_unless_overridden(fresh: Lab) -> None:
    fresh.hvc.environment.pop(SECURE_VARIABLE, None)

    def restart(*options: str) -> tuple[str, str, bool]:
        fresh.ok("down")
        done = fresh.hvc("up", "ONE.toml", *options)
        assert done.returncode == Exit.OK, done.stderr
        mode = json.loads(fresh.ok("security", "show", "--json"))["mode"]
        return done.stderr, mode, fresh.run("heal", "HyperV-3").returncode == Exit.OK

    restart("--secure", "--no-chaos")
    notes, mode, accepts_faults = restart()
    assert ("keeping --secure and --no-chaos" in notes, mode, accepts_faults) == (True, "tls", False)
    notes, mode, accepts_faults = restart("--no-secure", "--chaos")
    assert ("without --secure and --no-chaos" in notes, mode, accepts_faults) == (True, "token", True)


@pytest.mark.system
def test_up_names_a_paused_node_and_returns_once_the_vms_run(fresh: Lab) -> None:
    fresh.ok("drain", "HyperV-3")
    fresh.ok("down")
    done = fresh.hvc("up", "ONE.toml")
    assert (done.returncode, "`hvc resume HyperV-3`" in done.stderr) == (Exit.OK, True), done.stderr
    assert f"serving http://{fresh.d1()['address']}/" in done.stdout
    waited = fresh.run("wait")
    assert waited.returncode == Exit.REFUSED
    assert "`hvc resume HyperV-3 --lab ONE`" in waited.stderr


@pytest.mark.system
def test_following_the_log_ends_with_the_lab(fresh: Lab) -> None:
    with ThreadPoolExecutor() as pool:
        following = pool.submit(fresh.run, "log", "--follow")
        fresh.healthy()
        fresh.ok("down")
        assert following.result().returncode == Exit.NOT_FOUND


@pytest.mark.system
def test_storage_move_shows_what_it_waits_for_and_ends_with_the_lab(fresh: Lab) -> None:
    """The owner is frozen, so that the migration cannot end first."""
    fresh.ok("down")
    fresh.detection_s *= 3  # the frozen owner must stay a member
    fresh.write_file(LAB.format(name="ONE"))
    assert fresh.hvc("up", "ONE.toml", "--fresh").returncode == Exit.OK
    status = json.loads(fresh.ok("status", "--json"))
    owner = next(node for node in ("HyperV-2", "HyperV-3") if node != status["leader"])
    fresh.ok("move", "D1", "--to", owner)
    fresh.ok("freeze", owner)
    line = [preloaded.PROGRAM, "vm", "move-storage", "D1", "new"]
    with subprocess.Popen(
        line, cwd=fresh.hvc.folder, env=fresh.hvc.environment, stderr=subprocess.PIPE, text=True
    ) as move:
        assert move.stderr is not None
        shown = next(line for line in move.stderr if "the storage migration of D1" in line)
        fresh.ok("down")
        assert f"{owner} is frozen" in shown
        assert "was stopped" in move.stderr.read()
    assert move.returncode == Exit.NOT_FOUND


def define(folder: Path) -> int:
    """Run the command of the compose project's `definition` service."""
    (folder / "lab.toml").write_text(render("HVCLUSTER", "x"))
    files = [str(folder / name) for name in ("lab.toml", "cluster.json")]
    return run(["compose", "definition", *files, "--credentials", str(folder / "credentials")])


def test_compose_project_stays_secure_unless_overridden(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for value, is_secure in (("", False), ("1", True), ("", True), ("0", False)):
        monkeypatch.setenv(SECURE_VARIABLE, value)
        assert define(tmp_path) == Exit.OK
        assert container_credentials.are_secure(tmp_path / "credentials") is is_secure


def test_volumes_of_another_version_are_refused_untouched(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (tmp_path / "cluster.json").write_text("{}")
    assert define(tmp_path) == Exit.REFUSED
    assert "`hvc lun import`" in capsys.readouterr().err
    assert sorted(path.name for path in tmp_path.iterdir()) == ["cluster.json", "lab.toml"]
    assert (tmp_path / "cluster.json").read_text() == "{}"
