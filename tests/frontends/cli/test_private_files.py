"""Files with tokens or with a guest's passwords can be read only by their owner."""

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from frontends.api import tokens
from frontends.cli import run
from frontends.cli.lab.pwsh import _lab_api
from hvcluster_client import credentials
from model.errors import Exit
from orchestrator.driver.state import LabDir
from tests.support.hvc import Hvc
from tests.support.timing import patient

LAB = """
cluster = { name = "PRIVATE", timing = "lab" }
node = [{ name = "HV1" }]
lun = [{ id = 1, size = "16 MiB" }]
vm = [{ name = "D1", lun = 1 }]
"""


@pytest.fixture(autouse=True)
def _usual_umask(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    (tmp_path / "lab.toml").write_text(patient(LAB))
    before = os.umask(0o022)
    yield
    os.umask(before)


def is_private(path: Path) -> bool:
    return not path.stat().st_mode & 0o077


def test_scenarios_that_copy_the_lab_are_private(tmp_path: Path) -> None:
    assert run(["assess", str(tmp_path / "lab.toml"), "--scenarios", str(tmp_path / "written")]) == Exit.OK
    assert set(map(is_private, tmp_path.glob("written/*"))) == {True}


def test_token_of_a_console_is_private_and_used_only_for_its_address(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv(tokens.TOKEN_VARIABLE, raising=False)
    monkeypatch.setenv("PATH", "")  # so that the client does not ask Docker
    record = tokens.ServerAccess().record("http://127.0.0.1:8088/")
    with tokens.published(record):
        assert [is_private(file) for file in tokens.folder().iterdir()] == [True]
        assert credentials.find(record.url).token == record.token
        for other in ("http://127.0.0.1:8089/", "http://elsewhere.example:8088/"):
            assert (credentials.find(other).token, tokens.find(other)) == ("", None)


def test_server_without_a_lab_has_new_tokens() -> None:
    first = tokens.ServerAccess.of(None)
    second = tokens.ServerAccess.of(None)
    assert len({first.owner, first.viewer, second.owner, second.viewer}) == 4


@pytest.mark.system
def test_settings_backup_and_the_token_of_the_shared_api_are_private(tmp_path: Path) -> None:
    hvc = Hvc(tmp_path)
    try:
        assert hvc("up").returncode == Exit.OK
        assert hvc("settings", "save", "backup.json").returncode == Exit.OK
        assert is_private(tmp_path / "backup.json")
        lab = LabDir(tmp_path / "state" / "hvcluster" / "PRIVATE")
        token = _lab_api(lab).token.encode()
        holders = [file for file in lab.path.rglob("*") if file.is_file() and token in file.read_bytes()]
        assert set(map(is_private, [lab.path, *holders])) == {True}
        assert holders
    finally:
        hvc("down", "--purge")
