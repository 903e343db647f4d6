"""A compose project belongs to its lab file, also when only its volumes remain."""

import asyncio
import json
import re
import shlex
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from model.errors import Exit
from orchestrator.driver.compose import remove
from tests.docker import engine
from tests.support.hvc import Hvc
from tests.support.timing import patient

pytestmark = [pytest.mark.system, pytest.mark.needs("docker")]

PROJECT = f"{engine.PREFIX}-folders"
LAB = 'cluster = { name = "SAME", timing = "lab" }\nnode = [{ name = "HV1" }]\nlun = [{ id = 1, size = "16 MiB" }]\n'
THESIS = 'vm = [{ name = "Thesis", lun = 1 }]\n'


def ok(hvc: Hvc, command: str) -> str:
    done = hvc(*shlex.split(command), timeout=300)
    assert done.returncode == Exit.OK, done.stderr
    return done.stdout


def shell(hvc: Hvc, script: str) -> subprocess.CompletedProcess[str]:
    command = ["sh", "-c", script]
    return subprocess.run(command, cwd=hvc.folder, env=hvc.environment, capture_output=True, text=True, check=False)


@pytest.fixture
def first(tmp_path: Path, image: str) -> Iterator[Hvc]:
    """`hvc` in the folder of a running project whose VM has a checkpoint."""
    hvc = Hvc(tmp_path)
    hvc.environment |= engine.FREE_PORTS | {"HVC_IMAGE": image}
    hvc.folder = tmp_path / "first, with spaces"
    hvc.folder.mkdir()
    (hvc.folder / "lab.toml").write_text(patient(LAB + THESIS))
    (hvc.folder / "lab.toml").chmod(0o644)
    try:
        ok(hvc, f"up --compose --project {PROJECT}")
        ok(hvc, "add checkpoint Thesis --name Draft --compose")
        yield hvc
    finally:
        asyncio.run(remove(PROJECT))


def test_copied_folder_neither_edits_nor_deletes_the_project(first: Hvc, tmp_path: Path) -> None:
    second = Hvc(shutil.copytree(first.folder, tmp_path / "second"))
    second.environment = first.environment
    (second.folder / "lab.toml").write_text(patient(LAB))

    def assert_refused(*commands: str) -> None:
        for command in commands:
            done = second(*command.split(), "--compose")
            assert done.returncode != Exit.OK, command
            assert str(first.folder) in done.stderr, command
        for command in ("kill HV1", "down", "down --purge"):
            assert second(*command.split()).returncode == Exit.NOT_FOUND, command

    assert_refused("up --trust", "down", "down --purge", "remove vm Thesis")
    ok(first, "down --compose")
    assert_refused("up", "up --fresh", "up --dry-run")
    assert shell(second, "docker compose up -d").returncode != 0
    assert f"{first.folder.name}/lab.toml" in shell(second, "docker compose logs definition").stdout
    assert_refused("up --fresh", "down --purge")
    ok(first, "up --compose")
    assert "Draft" in ok(first, "get checkpoint --compose")
    ok(first, "down --compose --purge")


def test_printed_remedies_follow_a_moved_folder(first: Hvc, tmp_path: Path) -> None:
    first.folder = first.folder.rename(tmp_path / "moved")
    (remedy,) = re.findall("`hvc ([^`]*--adopt)`", first("up", "--compose").stderr)
    assert json.loads(ok(first, f"{remedy} --dry-run --json"))["steps"] == []
    ok(first, remedy)
    ok(first, "up --compose --dry-run")
    assert "Draft" in ok(first, "get checkpoint --compose")

    first.folder = first.folder.rename(tmp_path / "again")
    log = shell(first, "docker compose up -d || docker compose logs definition").stdout
    (remedy,) = re.findall("`(docker [^`]* adopt [^`]*)`", log)
    done = shell(first, remedy)
    assert done.returncode == 0, done.stderr
    assert "Draft" in ok(first, "get checkpoint --compose")


def test_running_project_is_implied_unless_a_local_lab_may_be_meant(first: Hvc) -> None:
    assert "Draft" in ok(first, "get checkpoint")
    assert "Try: hvc status" in ok(first, "up")
    assert ok(first, "labs --local") == ""
    for command in ("up --fresh", "down --purge"):
        assert first(*command.split()).returncode == Exit.USAGE, command

    local = Hvc(first.folder)
    local.environment = first.environment | {"HVC_COMPOSE": "0"}
    try:
        ok(local, "up")
        assert "Draft" not in ok(first, "get checkpoint")
        assert "SAME is down" in ok(first, "down")
        for command in ("up", "down --purge"):
            assert first(*command.split()).returncode == Exit.USAGE, command
    finally:
        ok(first, "down --purge --lab SAME")
    assert first("down", "--purge", "--lab", "SAME").returncode == Exit.NOT_FOUND

    assert "Draft" in ok(first, "get checkpoint")
    ok(first, "kill hv1")
    assert "hv1" in shell(first, "docker compose ps --status=exited --services").stdout.split()
    assert f"{PROJECT} is down" in ok(first, "down")


def test_refused_start_in_a_copy_does_not_imply_what_still_runs(first: Hvc, tmp_path: Path) -> None:
    second = Hvc(shutil.copytree(first.folder, tmp_path / "second"))
    second.environment = first.environment
    assert shell(second, "docker compose up --no-deps --exit-code-from definition definition").returncode != 0
    assert "hv1" in shell(second, "docker compose ps --status=running --services").stdout.split()
    assert second("kill", "HV1").returncode == Exit.NOT_FOUND
