"""A lab with a real VM that runs the echo guest."""

import contextlib
import json
import os
import signal
import socket
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from subprocess import CompletedProcess
from typing import cast

from orchestrator.driver.state import marked
from orchestrator.observe.documents.json_models import Status
from runtime.process import qemu
from tests.support.hvc import Hvc
from tests.support.lab import Lab
from tests.support.timing import REAL_VM_DETECTION_S, WAIT_S
from tests.support.waiting import until

NODES = ("HV-1", "HV-2", "HV-3")
LAB = """
cluster = { name = "MOVES", timing = "lab" }
properties = { failover_threshold = 100 }
node = [{ name = "HV-1" }, { name = "HV-2" }, { name = "HV-3" }]
lun = [{ id = 1, size = "16 MiB" }, { id = 2, size = "1 GiB" }]
witness = { lun = 1 }
volume = [{ name = "Volume1", lun = 2 }]
[[vm]]
name = "Echo"
volume = "Volume1"
image = "echo.raw"
ports = [7]
memory = "32 MiB"
offline_action = "turn-off"
"""


def echo(connection: socket.socket, data: bytes) -> bytes:
    connection.sendall(data)
    return connection.recv(len(data))


class EchoLab(Lab):
    """A lab whose first VM is the echo guest."""

    detection_s = REAL_VM_DETECTION_S

    def status(self) -> Status:
        return cast("Status", json.loads(self.run("status", "--json").stdout))

    def owner(self) -> str:
        return str(self.healthy()["owner"])

    def address(self, vm: str = "Echo") -> str:
        return next(group["ports"]["7"] for group in self.status()["groups"] if group["name"] == vm)

    def connect(self, vm: str = "Echo") -> socket.socket:
        """Return a connection on which the guest has replied."""
        host, _, port = self.address(vm).rpartition(":")
        connection = socket.create_connection((host, int(port)), WAIT_S)
        assert echo(connection, b"hello") == b"hello"
        return connection

    def console(self) -> str:
        """Return what all instances of the guest have printed: B for each boot, and X for each lost write."""
        return "".join(file.read_text() for file in self.folder.glob("data/*/console/Echo/*"))

    def copies(self) -> list[int]:
        """Return the process id of each QEMU that holds a copy of the guest."""
        found = []
        for pid in marked(self.folder):
            with contextlib.suppress(OSError):
                arguments = Path(f"/proc/{pid}/cmdline").read_text().split("\0")
                found += [pid] * (arguments[0] == qemu.PROGRAM and "Echo" in arguments)
        return found

    def handovers(self) -> int:
        return sum(file.read_text().count("MIGRATION_HANDED") for file in self.folder.glob("data/*/facts.jsonl"))

    def pid(self, node: str) -> int:
        return next(process["pid"] or 0 for process in self.status()["processes"] if process["name"] == node)

    def roles(self) -> tuple[str, str, str]:
        """Move the VM off the leader, and return the leader, the VM's owner and the third node."""
        self.healthy()
        leader = json.loads(self.ok("get", "quorum", "--json"))[0]["leader"]
        if self.owner() == leader:
            self.ok("move", "Echo", "--to", next(node for node in NODES if node != leader))
        source = self.owner()
        return leader, source, next(node for node in NODES if node not in (leader, source))

    @contextlib.contextmanager
    def stalled_move(self, target: str) -> Iterator[Future[CompletedProcess[str]]]:
        """Start a live migration, and keep the source's QEMU stopped once the target's has started."""
        until(lambda: len(self.copies()) == 1)
        (source,) = self.copies()
        os.kill(source, signal.SIGSTOP)
        pool = ThreadPoolExecutor(1)
        try:
            move = pool.submit(Hvc(self.hvc.folder, cold=True), "move", "Echo", "--to", target, "--lab", self.name)
            until(lambda: len(self.copies()) == 2)
            yield move
        finally:
            pool.shutdown(wait=False)
            with contextlib.suppress(ProcessLookupError):
                os.kill(source, signal.SIGCONT)

    @contextlib.contextmanager
    def undecided_move(self, target: str, leader: str) -> Iterator[Future[CompletedProcess[str]]]:
        """Start a live migration, and keep the leader stopped once the target has all of the paused guest."""
        handovers, pid = self.handovers(), self.pid(leader)
        try:
            with self.stalled_move(target) as move:
                os.kill(pid, signal.SIGSTOP)
            until(lambda: self.handovers() > handovers)
            yield move
        finally:
            os.kill(pid, signal.SIGCONT)

    def settle(self) -> None:
        """Wait until the lab is healthy and one copy of the guest is left, and check that this copy replies."""
        self.healthy()
        until(lambda: len(self.copies()) == 1)
        self.connect().close()
        assert "X" not in self.console()
