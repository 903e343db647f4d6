"""Runs pytest with the client's plugin in a separate process."""

import os
import subprocess
import sys
from pathlib import Path

from tools import client

FAILOVER = """
def test_vm_survives_host_failure(cluster):
    with cluster.watch(max_downtime=5):  # raises unless the verdict is "passed"
        cluster.kill(cluster.vm("D1").owner)
"""


def run(folder: Path, *options: str, **files: str) -> subprocess.CompletedProcess[str]:
    """Write the test files and run pytest on them, without automatically loaded plugins."""
    for name, text in files.items():
        (folder / f"test_{name}.py").write_text(text)
    command = [
        sys.executable,
        "-m",
        "pytest",
        "-p",
        "hvcluster_client.pytest_plugin",
        "-p",
        "no:cacheprovider",
        *options,
    ]
    environment = {**os.environ, "PYTHONPATH": str(client.CLIENT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    return subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=False)
