"""A lab with WinRM endpoints, and real clients for it."""

import contextlib
import json
import os
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import winrm
from pypsrp.wsman import WSMan

from frontends.winrm.files import WinrmFiles
from orchestrator.driver.state import LabDir
from tests.repo.tree import ROOT
from tests.support.hvc import Hvc
from tests.support.timing import patient

PROGRAMS = Path(sys.executable).parent
WAIT_S = 60.0


class WinrmLab:
    """The running example lab `two-nodes`, whose nodes are HV-1 and HV-2."""

    def __init__(self, hvc: Hvc) -> None:
        self.hvc = hvc
        self.directory = LabDir(hvc.folder / "state" / "hvcluster" / "TWO-NODES")
        self.password = (self.directory.path / "winrm" / "password").read_text()
        group = json.loads(self.run("get", "inventory", "--json"))["hyperv"]
        self.variables = group["vars"]
        self.ports: dict[str, int] = {node: host["ansible_port"] for node, host in group["hosts"].items()}

    def run(self, *arguments: str) -> str:
        """Run `hvc`, assert that it succeeds, and return its output."""
        done = self.hvc(*arguments)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def url(self, node: str) -> str:
        return f"{self.variables['ansible_winrm_scheme']}://127.0.0.1:{self.ports[node]}/wsman"

    def drive(self, node: str) -> Path:
        return WinrmFiles.of(self.directory).drives / node

    def pywinrm(self, node: str = "HV-1", user: str = "Administrator", password: str = "", **options: Any) -> Any:
        options = {"transport": "ntlm", "proxy": None, "ca_trust_path": None, **options}
        return winrm.Session(self.url(node), auth=(user, password or self.password), **options)

    def pypsrp(self, node: str = "HV-1", user: str = "Administrator", password: str = "", **options: Any) -> WSMan:
        options = {"ssl": False, "no_proxy": True, **options}
        return WSMan("127.0.0.1", port=self.ports[node], username=user, password=password or self.password, **options)


@contextlib.contextmanager
def running(hvc: Hvc, option: str = "--winrm") -> Iterator[WinrmLab]:
    """Run the lab for the duration of the block. Its data is kept."""
    (hvc.folder / "lab.toml").write_text(patient((ROOT / "examples/labs/two-nodes.toml").read_text()))
    try:
        done = hvc("up", "lab.toml", option, timeout=280)
        assert done.returncode == 0, done.stdout + done.stderr
        yield WinrmLab(hvc)
    finally:
        hvc("down")


def ansible(hvc: Hvc, program: str, inventory: str, *arguments: str) -> subprocess.CompletedProcess[str]:
    """Run one of Ansible's programs with the text of an inventory."""
    file = hvc.folder / "inventory.yaml"
    file.write_text(inventory)
    environment = {
        **hvc.environment,
        "PATH": f"{PROGRAMS}:{os.environ['PATH']}",
        "ANSIBLE_HOME": str(hvc.folder / "ansible"),
        "ANSIBLE_PIPELINING": "1",
    }
    command = [str(PROGRAMS / program), "-i", str(file), *arguments]
    return subprocess.run(command, env=environment, input="", capture_output=True, text=True, timeout=280, check=False)


def ruby(lab: WinrmLab, *steps: tuple[str, str], **options: object) -> Any:
    """Return the result of each step of ruby_client.rb on HV-1."""
    options |= {"endpoint": lab.url("HV-1"), "user": "Administrator", "password": lab.password}
    command = ["ruby", str(Path(__file__).with_name("ruby_client.rb")), *(part for step in steps for part in step)]
    done = subprocess.run(command, input=json.dumps(options), capture_output=True, text=True, timeout=280, check=False)
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


def listens(port: int, host: str = "127.0.0.1") -> bool:
    with socket.socket() as client:
        return client.connect_ex((host, port)) == 0


def process_state(pid: int) -> str:
    """Return the kernel's letter for a process's state, or "" if the process has exited."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0].strip("ZX")
    except FileNotFoundError, ProcessLookupError:
        return ""


def wait_until(condition: Callable[[], bool], what: str) -> None:
    deadline = time.monotonic() + WAIT_S
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(0.05)
