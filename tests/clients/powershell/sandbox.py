"""Runs PowerShell in a container, for scripts that would restart this machine if the guard were broken.

The container has no privileges and no network. It reaches the lab's API through a Unix socket, and its /sbin/shutdown
only creates the file /tmp/machine-was-shut-down.
"""

import contextlib
import os
import re
import socket
import subprocess
import sys
import sysconfig
import tempfile
import uuid
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import urlsplit

from frontends.powershell.session import session
from hvcluster_client import Lab
from tests.clients.powershell import relay
from tests.repo.tree import ROOT

IMAGE = "python:3.15-slim"
_CONFINED = ("--user=65534:65534", "--cap-drop=ALL", "--security-opt=no-new-privileges", "--network=none")


def _disk_files_options() -> list[str]:
    """Return Docker's options for the process for disk files. Its compiled libraries need this Python's version."""
    python = Path(sys.executable).resolve()
    standard_library = Path(sysconfig.get_path("stdlib"))
    mounts = {
        python: "/hvc/bin/python",
        standard_library: f"/hvc/{sys.platlibdir}/{standard_library.name}",
        Path(sysconfig.get_path("platlib")): "/hvc/site",
    }
    for package in ("frontends", "orchestrator", "model"):
        mounts[ROOT / package] = f"/hvc/source/{package}"
    linked = subprocess.run(["ldd", python], capture_output=True, text=True, check=False).stdout
    for library in map(Path, re.findall(r"=> (/\S+)", linked)):
        mounts[library] = f"/usr/lib/{library.name}"  # the image's own libraries are found first
    command = ("env", "PYTHONPATH=/hvc/source:/hvc/site", mounts[python], "-Pm", "frontends.powershell.disk_files")
    volumes = [f"--volume={source}:{target}:ro" for source, target in mounts.items()]
    return [*volumes, "--env=HVC_DISK_FILES=" + "\n".join(command)]


@contextlib.contextmanager
def sandboxed(lab: Lab, node: str, *arguments: str) -> Iterator[subprocess.Popen[str]]:
    """Start PowerShell as `node`, with pipes. It can read `examples/` and this folder at their usual paths."""
    with tempfile.TemporaryDirectory(prefix="hvc-sandbox-") as scratch, socket.socket(socket.AF_UNIX) as listener:
        folder, name = Path(scratch), f"hvc-sandbox-{uuid.uuid4().hex}"
        prepared = session(f"http://127.0.0.1:{relay.PORT}/api/v1", node, folder, token=lab.server.token)
        pwsh, programs = Path(prepared.argv[-1]), Path(prepared.environment["HVC_BIN"])
        (folder / "shutdown").write_text("#!/bin/sh\ntouch /tmp/machine-was-shut-down\n")
        listener.bind(str(folder / "api"))
        listener.listen()
        for path, mode in (
            (folder, 0o777),  # the session adds ClusterStorage
            (folder / "shutdown", 0o755),
            (folder / "api", 0o666),
            (folder / node, 0o777),
        ):
            path.chmod(mode)
        relay.relay(listener, lambda: socket.create_connection(("127.0.0.1", urlsplit(lab.api).port or 80)))
        environment = {key: value for key, value in prepared.environment.items() if os.environ.get(key) != value}
        environment |= {"HVC_SANDBOX": "yes", "HVC_WRAPPER": "", "HOME": "/tmp", "NO_COLOR": "1"}
        environment |= {
            "PATH": f"{programs}:/usr/local/bin:/usr/bin:/usr/sbin",
            "DOTNET_SYSTEM_GLOBALIZATION_INVARIANT": "1",
        }
        command = ["docker", "run", "--rm", "--interactive", "--name", name, *_CONFINED]
        (folder / "root").mkdir()  # the paths below may be in root's home, which the image hides from other users
        command += [f"--volume={folder}/root:/root"]
        command += [f"--env={key}={value}" for key, value in environment.items()]
        command += _disk_files_options()
        command += [
            f"--volume={folder}:{folder}:ro"
            for folder in (pwsh.parent, programs.parent, ROOT / "examples", Path(__file__).parent)
        ]
        command += [f"--volume={folder}:{folder}", f"--volume={folder}/shutdown:/usr/sbin/shutdown:ro", IMAGE]
        command += ["python", "-P", relay.__file__, str(folder / "api"), str(pwsh), "-NoProfile", *arguments]
        pipe = subprocess.PIPE
        with subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=pipe, text=True) as process:
            try:
                yield process
            finally:
                subprocess.run(["docker", "rm", "--force", name], capture_output=True, timeout=60, check=False)
                listener.shutdown(socket.SHUT_RDWR)
