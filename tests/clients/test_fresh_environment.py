"""The two wheels, installed in a new environment and used from a project with modules named like ours."""

import os
import re
import subprocess
import urllib.request
import zipfile
from collections.abc import Iterator
from importlib import metadata
from pathlib import Path

import pytest
from packaging.requirements import Requirement

from tests.clients.plugin_runs import FAILOVER
from tests.wheels import install_wheels

pytestmark = pytest.mark.system


@pytest.fixture(scope="module")
def venv(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a virtual environment with both wheels."""
    folder = tmp_path_factory.mktemp("venv")
    install_wheels(folder)
    return folder


@pytest.fixture
def project(tmp_path: Path) -> Path:
    """Return a user's project whose own modules have the names of our private packages."""
    (tmp_path / "runtime").mkdir()
    for name in ("model.py", "node.py", "console.py", "sim.py", "runtime/__init__.py"):
        (tmp_path / name).write_text("OWNER = 'user'\n")
    return tmp_path


def run(venv: Path, project: Path, program: str, *arguments: str) -> str:
    """Run a program of the environment in the project with PYTHONPATH=. and return its output."""
    inherited = {name: value for name, value in os.environ.items() if name != "HVC_STATE"}
    environment = {**inherited, "PYTHONPATH": str(project), "XDG_STATE_HOME": str(project / "state")}
    command = [str(venv / "bin" / program), *arguments]
    done = subprocess.run(command, cwd=project, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def test_wheel_has_one_top_level_name_and_the_examples(venv: Path) -> None:
    with zipfile.ZipFile(next(venv.glob("hvcluster-*.whl"))) as wheel:
        names = wheel.namelist()
    assert {name.split("/")[0] for name in names if ".dist-info/" not in name} == {"hvcluster"}
    assert "hvcluster/app/examples/scenarios/node-killed.toml" in names


def test_pytest_fixture_works_beside_the_users_modules(venv: Path, project: Path) -> None:
    own_modules = "\n\ndef test_mine():\n    import model, runtime\n    assert model.OWNER == runtime.OWNER == 'user'\n"
    (project / "test_mine.py").write_text(FAILOVER + own_modules)
    assert "2 passed" in run(venv, project, "python", "-m", "pytest", "-p", "no:cacheprovider", "test_mine.py")


def dependencies(package: metadata.Distribution, extras: set[str]) -> Iterator[metadata.Distribution]:
    """Yield the installed distributions that `package[extras]` requires, directly or indirectly."""
    for requirement in map(Requirement, package.requires or ()):
        if requirement.marker is None or any(requirement.marker.evaluate({"extra": e}) for e in {"", *extras}):
            required = metadata.distribution(requirement.name)
            yield required
            yield from dependencies(required, requirement.extras)


def test_pytest_fixture_needs_only_the_api_extra(venv: Path, project: Path, tmp_path: Path) -> None:
    """Run the fixture with only the libraries that `hvcluster[api]`, the client and pytest declare."""
    site = next((venv / "lib").glob("python*/site-packages"))
    pytest_itself = metadata.distribution("pytest")
    roots = [*metadata.distributions(path=[str(site)]), pytest_itself]
    packages = [pytest_itself, *(dependency for root in roots for dependency in dependencies(root, {"api"}))]
    libraries = tmp_path / "libraries"
    libraries.mkdir()
    for package in {package.name: package for package in packages}.values():
        for name in {file.parts[0] for file in package.files or ()} - {"..", *os.listdir(libraries)}:
            (libraries / name).symlink_to(str(package.locate_file(name)))
    no_nicegui = "\n\ndef test_extra():\n    import pytest\n    pytest.raises(ImportError, __import__, 'nicegui')\n"
    (project / "test_mine.py").write_text(FAILOVER + no_nicegui)
    search_path = site / "libraries.pth"
    all_libraries = search_path.read_text()
    search_path.write_text(f"{libraries}\n")
    try:
        assert "2 passed" in run(venv, project, "python", "-m", "pytest", "-p", "no:cacheprovider", "test_mine.py")
    finally:
        search_path.write_text(all_libraries)


def test_lab_and_console_start_beside_the_users_modules(venv: Path, project: Path) -> None:
    run(venv, project, "hvc", "new", "lab")
    try:
        address, token = re.findall(r"(http://\S+)login#(\w+)", run(venv, project, "hvc", "up", "--console"))[0]
        with urllib.request.urlopen(f"{address}login", timeout=60) as page:
            assert b"Log in" in page.read()
        request = urllib.request.Request(address, headers={"Authorization": f"Bearer {token}"})
        with urllib.request.urlopen(request, timeout=60) as page:
            assert b"<title>" in page.read()
    finally:
        run(venv, project, "hvc", "down", "--purge")


def test_simulator_workers_start_beside_the_users_modules(venv: Path, project: Path) -> None:
    run(venv, project, "hvc", "sim", "explore", "--seeds", "2", "--minutes", "0.2", "--nodes", "2", "--vms", "1")
