"""`hvc chaos --client`, with default options, finds published losses in real programs, and passes their cures."""

import json
import shutil
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from model.errors import Exit
from tests.docker import engine
from tests.programs import IMAGE_BUILDER
from tests.support.hvc import Hvc

TIMEOUT_S = 3600
SEEDS = 3

pytestmark = [
    pytest.mark.system,
    pytest.mark.nightly,
    pytest.mark.timeout(2 * TIMEOUT_S),
    pytest.mark.needs("docker", *IMAGE_BUILDER),
]


@dataclass(frozen=True)
class Program:
    """A folder with a Dockerfile, a lab and a client. `cure` is a file in it, a text, and what replaces that text."""

    folder: Path
    packages: tuple[str, ...] = ()
    cure: tuple[str, str, str] | None = None


_FOLDER = Path(__file__).parent / "applications"
PROGRAMS = {
    "redis": Program(_FOLDER / "redis", ("redis==8.2.1",)),
    "nats": Program(engine.ROOT / "examples" / "nats", cure=("nats.conf", "# sync_interval", "sync_interval")),
    "postgres": Program(_FOLDER / "postgres", ("psycopg[binary]==3.3.11",), ("Dockerfile", "fsync=off", "fsync=on")),
    "patroni": Program(
        _FOLDER / "patroni",
        ("psycopg[binary]==3.3.11",),
        ("patroni.yml", "synchronous_mode: false", "synchronous_mode: true"),
    ),
}


def prepare(name: str, folder: Path, *, cured: bool) -> Hvc:
    """Build a program's image, and install the packages of its client in a new environment."""
    program = PROGRAMS[name]
    shutil.copytree(program.folder, folder, ignore=shutil.ignore_patterns("*.vhdx"))
    if cured:
        assert program.cure is not None
        file, unsafe, safe = program.cure
        (folder / file).write_text((folder / file).read_text().replace(unsafe, safe))
    hvc = Hvc(folder, cold=True)
    if program.packages:
        environment = folder.with_name("environment")
        subprocess.run([sys.executable, "-m", "venv", environment], check=True)
        subprocess.run([environment / "bin" / "pip", "install", "--quiet", *program.packages], check=True)
        hvc.environment["PATH"] = f"{environment / 'bin'}:{hvc.environment['PATH']}"
    built = hvc("vhd", "build", ".", f"{name}.vhdx", timeout=TIMEOUT_S)
    assert built.returncode == 0, built.stderr
    return hvc


def attack(hvc: Hvc, expected: Exit) -> dict[str, Any]:
    """Attack a new lab with a fresh seed, and return what the verdict says about the application."""
    try:
        started = hvc("up", "--trust", timeout=TIMEOUT_S)
        assert started.returncode == 0, started.stderr
        done = hvc("chaos", "--client", "client.py", "--json", "--html", "chaos.html", timeout=TIMEOUT_S)
    finally:
        hvc("down", "--purge")
    assert done.stdout, done.stderr
    verdict = json.loads(done.stdout)
    checks = [f"{check['outcome']}: {check['name']}: {check['text']}" for check in verdict["checks"]]
    print(done.stderr, *checks, sep="\n")
    assert done.returncode == expected
    return dict(verdict["application"])


@pytest.mark.parametrize("name", PROGRAMS)
def test_every_seed_finds_the_loss(tmp_path: Path, name: str) -> None:
    hvc = prepare(name, tmp_path / name, cured=False)
    for _ in range(SEEDS):
        assert attack(hvc, Exit.FAILED)["lost"]


@pytest.mark.parametrize("name", [name for name, program in PROGRAMS.items() if program.cure])
def test_safe_setting_passes(tmp_path: Path, name: str) -> None:
    hvc = prepare(name, tmp_path / name, cured=True)
    assert attack(hvc, Exit.OK)["acknowledged"] >= 500
