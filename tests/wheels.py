"""Install the two wheels as a user would."""

import subprocess
import sys
import sysconfig
from pathlib import Path

from tools import client


def install_wheels(folder: Path) -> None:
    """Create a virtual environment with both wheels. It borrows our libraries, but cannot import from this tree."""
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", folder], check=True)
    pip = [sys.executable, "-m", "pip", "--quiet"]
    for tree in (client.ROOT, client.CLIENT):
        subprocess.run([*pip, "wheel", "--no-deps", "--no-build-isolation", "-w", str(folder), str(tree)], check=True)
    wheels = map(str, folder.glob("*.whl"))
    subprocess.run([*pip, "--python", str(folder / "bin" / "python"), "install", "--no-deps", *wheels], check=True)
    site = next((folder / "lib").glob("python*/site-packages"))
    (site / "libraries.pth").write_text(sysconfig.get_path("purelib") + "\n")
