"""A new user's way: two wheels, a test of ten lines, pytest."""

from __future__ import annotations

import os
import subprocess
import sys
import sysconfig
from pathlib import Path

from tests.clients.test_pytest_plugin import TEN_LINES
from tools import client


def test_two_wheels_and_ten_lines(tmp_path: Path) -> None:
    """The wheels hold all that a lab needs, and pytest finds the plugin by itself.

    Libraries are those of this environment, by a path alone: nothing of this tree can be imported there.
    """
    for tree in (client.ROOT, client.ROOT / "clients" / "python"):
        pip = [sys.executable, "-m", "pip", "wheel", "--quiet", "--no-deps", "--no-build-isolation"]
        subprocess.run([*pip, "--wheel-dir", str(tmp_path), str(tree)], check=True)
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", tmp_path / "fresh"], check=True)
    python = tmp_path / "fresh" / "bin" / "python"
    site = next((tmp_path / "fresh" / "lib").glob("python*/site-packages"))
    (site / "libraries.pth").write_text(sysconfig.get_path("purelib") + "\n")
    wheels = sorted(tmp_path.glob("*.whl"))
    assert len(wheels) == 2
    install = [
        sys.executable,
        "-m",
        "pip",
        "--python",
        str(python),
        "install",
        "--quiet",
        "--no-deps",
        *map(str, wheels),
    ]
    subprocess.run(install, check=True)
    (tmp_path / "test_mine.py").write_text(TEN_LINES)
    environment = {name: value for name, value in os.environ.items() if name not in ("PYTHONPATH", "HVC_STATE")}
    command = [str(python), "-m", "pytest", "-p", "no:cacheprovider", "test_mine.py"]
    done = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)
    assert "1 passed" in done.stdout, done.stdout + done.stderr
