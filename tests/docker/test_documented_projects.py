"""Types the `console` blocks of the README and the guide on guest clusters into a shell, and compares the output.

The commands are not changed. Their environment gives them their own projects and ports, so that `down -v` cannot reach
a developer's lab. A command must succeed, unless its comment is `# fails`.

To refresh a page, copy from the full transcript, which pytest prints after a failure or with `-rP`.
"""

import asyncio
import contextlib
import os
import re
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import click
import pytest

from orchestrator.driver.compose import remove
from runtime.process import ports
from tests.docker import engine
from tests.support.timing import TIMEOUT_S
from tests.support.transcripts import commands, missing_lines

COMMAND_S = 540.0
"""Includes building the image."""
OWN_IMAGE = f"hvcluster:{engine.PREFIX}"
"""`--build` must not replace the image that other tests are running."""

pytestmark = [pytest.mark.system, pytest.mark.needs("docker", "curl")]


class ProjectShell:
    """Runs commands in the folder of a committed compose file."""

    def __init__(self, folder: Path, scratch: Path) -> None:
        self._folder = folder
        self.project = f"{engine.PREFIX}-{scratch.name}"
        self._environment = {
            **os.environ,
            "COMPOSE_PROJECT_NAME": self.project,
            "COMPOSE_FILE": f"compose.yaml:{self._write_override(scratch)}",
            "CURL_HOME": str(scratch),
            "HVC_IMAGE": os.environ.get("HVC_IMAGE") or OWN_IMAGE,
            "HVC_ADDED_VM_PORTS": "",
        }
        self._documented_ports: dict[int, str] = {}
        defaults = dict(re.findall(r"\$\{(HVC_\w+_PORT):?-(\d+)\}", (folder / "compose.yaml").read_text()))
        curl_options = ["no-progress-meter"]
        for (variable, default), port in zip(defaults.items(), ports.free(len(defaults)), strict=True):
            self._environment[variable] = str(port)
            self._documented_ports[port] = default
            curl_options.append(f"connect-to = localhost:{default}:localhost:{port}")
        (scratch / ".curlrc").write_text("\n".join(curl_options) + "\n")

    def _write_override(self, scratch: Path) -> Path:
        settings = []
        if os.environ.get("HVC_IMAGE"):
            settings.append("build: !reset null")
        if self._folder == engine.ROOT:  # the other labs already have the tests' detection time
            settings.append(f'volumes: ["{engine.patient_lab(scratch)}:/lab.toml:ro"]')
        override = scratch / "override.yaml"
        definition = f"definition: {{{', '.join(settings)}}}"
        switch = "switch: {dns: [127.0.0.1]}"  # the pages must also work where no outside DNS server replies
        override.write_text(f"services: {{{definition}, {switch}}}")
        return override

    async def run(self, command: str, shown: list[str]) -> str:
        """Return a command's output. One that needs Ctrl-C is ended when it has printed the lines that are shown."""
        follows = "Ctrl-C" in command
        process = await asyncio.create_subprocess_shell(
            command,
            cwd=self._folder,
            env=self._environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            start_new_session=True,
        )
        assert process.stdout is not None
        output = ""
        try:
            async with asyncio.timeout(TIMEOUT_S if follows else COMMAND_S):
                async for line in process.stdout:
                    output += self._as_documented(line.decode())
                    if follows and not missing_lines(shown, output):
                        return output
                status = await process.wait()
        except TimeoutError:
            pytest.fail(f"`{command}` timed out; it has not printed {missing_lines(shown, output)}")
        finally:
            print(f"$ {command}\n{output.rstrip()}")
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            await process.communicate()
        assert (status != 0) == command.endswith("# fails"), f"`{command}` exited with status {status}"
        return output

    def _as_documented(self, line: str) -> str:
        for port, default in self._documented_ports.items():
            line = line.replace(f"127.0.0.1:{port}", f"127.0.0.1:{default}")
        return click.unstyle(line)


@pytest.fixture(scope="module", autouse=True)
def own_image_is_removed() -> Iterator[None]:
    yield
    subprocess.run(["docker", "image", "rm", "--no-prune", OWN_IMAGE], capture_output=True, check=False)


@pytest.mark.parametrize("page", ["README.md", "docs/how-to/guest-clusters.md"])
async def test_page_works_as_printed(page: str, tmp_path_factory: pytest.TempPathFactory) -> None:
    folder = engine.ROOT
    shells: dict[Path, ProjectShell] = {}
    differences = []
    try:
        for command, shown in commands((engine.ROOT / page).read_text(encoding="utf-8")):
            if command.startswith("cd "):
                folder = (folder / command.removeprefix("cd ")).resolve()
                continue
            if folder not in shells:
                shells[folder] = ProjectShell(folder, tmp_path_factory.mktemp("page"))
            output = await shells[folder].run(command, shown)
            differences += [f"`{command}` did not print {line!r}" for line in missing_lines(shown, output)]
    finally:
        for shell in shells.values():
            await remove(shell.project)
    assert not differences, "\n".join(differences)
