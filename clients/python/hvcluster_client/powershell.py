"""Runs PowerShell as a node of a lab, through `hvc pwsh`."""

import os
import subprocess
import tempfile
from collections.abc import Sequence
from pathlib import Path

from .credentials import Server
from .errors import LabTimeoutError
from .process import find_hvc


def run(
    server: Server,
    state_dir: Path | None,
    script: str | os.PathLike[str],
    arguments: Sequence[str],
    *,
    node: str | None,
    input: str,
    timeout: float,
) -> subprocess.CompletedProcess[str]:
    """See `Lab.run_powershell`."""
    is_file = not isinstance(script, str) or (script.lower().endswith(".ps1") and os.path.isfile(script))
    command = [find_hvc(), "pwsh", "--api", server.api]
    command += [] if node is None else ["--node", node]
    command += [] if state_dir is None else ["--drives", str(state_dir / "drives")]
    command += ["-NonInteractive", "-File" if is_file else "-Command", os.fspath(script), *arguments]
    try:
        with tempfile.NamedTemporaryFile("w", suffix=".pem", encoding="ascii") as ca:
            ca.write(server.ca)
            ca.flush()
            environment = {**os.environ, "HVC_TOKEN": server.token, "HVC_CA_FILE": ca.name if server.ca else ""}
            return subprocess.run(
                command, env=environment, input=input, capture_output=True, text=True, timeout=timeout, check=False
            )
    except subprocess.TimeoutExpired as error:
        output = (error.stdout or b"").decode(errors="replace")[-2000:]
        text = f"timed out after {timeout:g} s waiting for PowerShell; its last output was:\n{output}"
        raise LabTimeoutError(text, "raise `timeout`") from None
