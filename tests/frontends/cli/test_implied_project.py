"""When a command means its folder's compose project. `tests/docker/test_project_folders.py` has a real engine."""

import shutil
import socket
from pathlib import Path
from unittest.mock import Mock

import pytest

from frontends.cli.terminal.options import LabSelector
from model.errors import Exit, Failure
from orchestrator.driver import compose_projects, ownership
from orchestrator.driver.compose_projects import ListedProject
from orchestrator.driver.ownership import OwningFile
from orchestrator.driver.state import RECORD, LabDir
from orchestrator.driver.state_home import state_home
from tests.repo.tree import ROOT


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The working folder. Like the repository's root, it has a compose file and no lab file."""
    folder = tmp_path / "root"
    folder.mkdir()
    shutil.copy(ROOT / "compose.yaml", folder)
    monkeypatch.chdir(folder)
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.delenv("HVC_COMPOSE", raising=False)
    return folder


@pytest.fixture
def listed(folder: Path, monkeypatch: pytest.MonkeyPatch) -> Mock:
    mock = Mock(return_value=[project("here", folder), project("elsewhere", folder.parent / "other")])
    monkeypatch.setattr(compose_projects, "listed", mock)
    return mock


def project(name: str, folder: Path, running: int = 5) -> ListedProject:
    return ListedProject(name=name, clusters=(name, "APP"), compose_file=folder / "compose.yaml", running=running)


def start_local(folder: Path) -> None:
    directory = LabDir(state_home() / "LOCAL")
    directory.make()
    ownership.save(directory.path, OwningFile(str(folder / "local.toml"), "", str(folder)))
    (directory.path / RECORD).write_text('{"version": 99}')  # an unreadable record counts as running


def chosen(lab: str | None = None) -> str | Exit:
    selector = LabSelector(lab, None, compose=False, project="")
    try:
        return selector.project_name() if selector.uses_compose else selector.directory().name
    except Failure as error:
        return error.status


def test_running_local_lab_of_the_folder_goes_first_without_docker(folder: Path, listed: Mock) -> None:
    start_local(folder)
    assert chosen() == "LOCAL"
    listed.assert_not_called()


def test_lab_of_another_folder_must_be_named_even_when_the_project_is_down(folder: Path, listed: Mock) -> None:
    start_local(folder.parent / "other")
    assert [chosen(), chosen("app"), chosen("local"), chosen("elsewhere")] == ["here", "here", "LOCAL", Exit.NOT_FOUND]
    listed.return_value[0] = project("here", folder, running=0)
    assert chosen() == Exit.NOT_FOUND


def test_one_of_several_projects_must_be_named(folder: Path, listed: Mock) -> None:
    listed.return_value.append(project("second", folder))
    assert [chosen(), chosen("APP"), chosen("second")] == [Exit.USAGE, Exit.USAGE, "second"]


def test_subfolder_means_the_project_above_unless_it_has_a_lab(
    folder: Path, listed: Mock, monkeypatch: pytest.MonkeyPatch
) -> None:
    inner = folder / "inner"
    inner.mkdir()
    monkeypatch.chdir(inner)
    assert chosen() == "here"
    (inner / "lab.toml").touch()
    assert chosen() == Exit.NOT_FOUND
    shutil.copy(folder / "compose.yaml", inner)
    assert chosen() == Exit.NOT_FOUND
    listed.return_value.append(project("inner", inner))
    assert chosen() == "inner"


def test_without_docker_no_lab_is_running(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", "")
    assert chosen() == Exit.NOT_FOUND


@pytest.mark.system
@pytest.mark.needs("docker")
def test_hanging_engine_is_an_error_and_a_stopped_one_runs_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent, monkeypatch.context() as impatient:
        monkeypatch.setenv("DOCKER_HOST", f"tcp://127.0.0.1:{silent.getsockname()[1]}")
        impatient.setattr(compose_projects, "LOOKUP_TIMEOUT_S", 0.5)
        assert chosen() == Exit.TIMEOUT
    assert chosen() == Exit.NOT_FOUND


@pytest.mark.usefixtures("listed")
def test_project_is_not_implied_if_docker_compose_would_mean_another(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("COMPOSE_PROJECT_NAME", "other")
    assert chosen() == Exit.NOT_FOUND
    monkeypatch.setenv("COMPOSE_PROJECT_NAME", "here")
    assert chosen() == "here"


@pytest.mark.usefixtures("listed")
def test_project_is_implied_beside_its_own_lab_file(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (folder / "compose").mkdir()
    shutil.copy(ROOT / "compose/lab.toml", folder / "compose")
    monkeypatch.chdir(folder / "compose")
    assert chosen() == "here"
