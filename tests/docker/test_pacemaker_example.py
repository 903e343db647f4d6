"""The guest cluster in examples/pacemaker. Without KVM it needs an idle machine: `make nightly ARGS=pacemaker`.

The tests share one lab, in which the example's client writes all the time. The last two leave it damaged.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import socket
import subprocess
import sys
import time
import uuid
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from model.vms.guest_network import guest_initiator
from runtime.process import ports
from tests.docker import engine
from tests.docker.guest_programs import MISSING
from tests.support.hvc import Hvc

WAIT_S = 600
HOSTS = {"HV-1", "HV-2", "HV-3"}

pytestmark = [
    pytest.mark.system,
    pytest.mark.nightly,
    pytest.mark.timeout(6 * WAIT_S),
    pytest.mark.skipif(bool(MISSING), reason=f"needs {', '.join(MISSING)}"),
]


class PacemakerGuest(NamedTuple):
    """A running guest. Its `identity`, such as "guest1 (boot 0a1b2c3d)", changes when it boots."""

    name: str
    host: str
    identity: str


def wait_for(what: str, holds: Callable[[], object]) -> None:
    end = time.monotonic() + WAIT_S
    while not holds():
        assert time.monotonic() < end, f"timed out waiting for {what}"
        time.sleep(2)


class PacemakerLab:
    """A copy of the example in `folder`, on a free port."""

    def __init__(self, folder: Path) -> None:
        shutil.copytree(engine.ROOT / "examples" / "pacemaker", folder, ignore=shutil.ignore_patterns("*.vhdx"))
        (port,) = ports.free(1)
        lab_file = folder / "lab.toml"
        lab_file.write_text(lab_file.read_text().replace('"18080:', f'"{port}:'))
        self.folder = folder
        self.hvc = Hvc(folder)
        self.hvc.environment["PATH"] = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
        self.client = [sys.executable, "client.py", f"--address={ports.LOOPBACK}:{port}"]
        self._acknowledged = folder / "acknowledged.txt"
        self._acknowledged.write_text("")

    def run(self, *arguments: str) -> str:
        done = self.hvc(*arguments, timeout=2 * WAIT_S)
        assert done.returncode == 0, done.stderr + done.stdout
        return done.stdout

    def vms(self) -> dict[str, Any]:
        return {group["name"]: group for group in json.loads(self.hvc("status", "--json").stdout)["groups"]}

    def servers(self) -> list[str]:
        """Return the identity of the guest that acknowledged each record so far."""
        return re.findall(r" (.*)\n", self._acknowledged.read_text())

    def next_server(self, *, other_than: PacemakerGuest | None = None) -> str:
        """Wait for more acknowledged records, and return the identity of the guest that stored the last."""
        count = len(self.servers())
        if other_than is not None:
            wait_for("a failover of the service", lambda: self.servers()[-1] != other_than.identity)
        wait_for("more records", lambda: len(self.servers()) >= count + 5)
        return self.servers()[-1]

    def verify(self) -> None:
        subprocess.run([*self.client, "verify"], cwd=self.folder, timeout=WAIT_S, check=True)

    def recovered(self) -> tuple[PacemakerGuest, PacemakerGuest]:
        """Wait until both guests are ready, assert that no record is lost, and return the active and the standby."""
        self.run("wait", "--timeout", str(WAIT_S))
        server = self.next_server()
        self.verify()
        guests = {}
        for name, vm in self.vms().items():
            host, port = vm["ports"]["7000"].split(":")
            with socket.create_connection((host, int(port)), timeout=60) as probe, probe.makefile() as reply:
                state, _, identity = reply.readline().strip().partition(": ")
            assert state == "ready"
            guests[identity] = PacemakerGuest(name, vm["owner"], identity)
        active = guests.pop(server)
        (standby,) = guests.values()
        return active, standby

    def console(self, vm: str) -> str:
        return self.run("connect", vm, "--log")

    def type(self, vm: str, command: str) -> None:
        """Enter a command on a guest's console, and detach with Ctrl-]."""
        subprocess.run(
            ["hvc", "connect", vm],
            input=f"{command}\n\x1d".encode(),
            cwd=self.folder,
            env=self.hvc.environment,
            stdout=subprocess.DEVNULL,
            timeout=WAIT_S,
            check=True,
        )

    def exit_status(self, vm: str, command: str) -> int:
        """Run a command in a guest."""
        marker = uuid.uuid4().hex[:8]
        self.type(vm, f"{command}; echo {marker}=$?.")
        result = re.compile(rf"{marker}=(\d+)\.")
        wait_for(command, lambda: result.search(self.console(vm)))
        return int(result.findall(self.console(vm))[0])

    def rejected_writes(self, vm: str) -> list[str]:
        conflicts = self.run("get", "journal", "--lun", "3", "--conflicts")
        return re.findall(rf".* {re.escape(guest_initiator(vm))}/.* WRITE.* unregistered: .*", conflicts)


@pytest.fixture(scope="module")
def lab(docker_engine: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[PacemakerLab]:
    """Start the example with its own command. The consoles and the array's journal remain in its folder."""
    lab = PacemakerLab(tmp_path_factory.mktemp("pacemaker") / "example")
    try:
        subprocess.run(["sh", lab.folder / "up.sh"], env=lab.hvc.environment, timeout=3 * WAIT_S, check=True)
        with subprocess.Popen([*lab.client, "write"], cwd=lab.folder) as client:
            yield lab
            client.terminate()
    finally:
        for vm in ("guest1", "guest2"):
            (lab.folder / f"{vm}.log").write_text(lab.hvc("connect", vm, "--log").stdout)
        (lab.folder / "journal.log").write_text(lab.hvc("get", "journal", "--lun", "3").stdout)
        print(f"the logs are in {lab.folder}")
        lab.hvc("down", "--purge")


def test_live_migration_of_the_active_guest_causes_no_failover(lab: PacemakerLab) -> None:
    active, standby = lab.recovered()
    (spare,) = HOSTS - {active.host, standby.host}
    lab.run("move", active.name, spare)
    assert lab.recovered() == (active._replace(host=spare), standby)


def test_split_fences_guest1_and_the_array_rejects_its_write(lab: PacemakerLab) -> None:
    active, standby = lab.recovered()
    assert active.name == "guest1"
    assert not lab.rejected_writes(active.name)
    lab.run("cut", active.host, f"peers:{standby.host}")
    assert lab.next_server(other_than=active) == standby.identity
    assert lab.rejected_writes(active.name)
    wait_for("the fenced guest's reboot", lambda: "has been fenced; rebooting" in lab.console(active.name))
    lab.run("heal", active.host)
    assert lab.recovered()[0] == standby


@pytest.mark.parametrize(("fault", "repair"), [("kill", "start"), ("freeze", "thaw")])
def test_standby_takes_over_when_the_active_host_fails(lab: PacemakerLab, fault: str, repair: str) -> None:
    active, standby = lab.recovered()
    lab.run(fault, active.host)
    assert lab.next_server(other_than=active) == standby.identity
    count = len(lab.servers())
    lab.run(repair, active.host)
    assert lab.recovered()[0] == standby
    assert set(lab.servers()[count:]) == {standby.identity}


def test_death_of_a_host_with_both_guests_stops_the_service_until_they_boot(lab: PacemakerLab) -> None:
    active, standby = lab.recovered()
    lab.run("remove", "affinityrule", "apart")
    lab.run("move", standby.name, active.host)
    lab.run("kill", active.host)
    assert lab.next_server(other_than=active) != standby.identity
    lab.run("start", active.host)
    assert {guest.identity for guest in lab.recovered()}.isdisjoint({active.identity, standby.identity})


def test_service_survives_a_guest_whose_system_is_destroyed(lab: PacemakerLab) -> None:
    active, standby = lab.recovered()
    lab.type(active.name, "sh /opt/example/destroy.sh")
    assert lab.next_server(other_than=active) == standby.identity
    lab.verify()
    assert lab.vms()[active.name]["state"].lower() == "online"
    assert "no bootable device" in " ".join(lab.hvc("status").stdout.split())


def test_shared_file_system_is_clean_after_the_faults(lab: PacemakerLab) -> None:
    vm = lab.next_server().split()[0]
    stop = "crm_resource -r service --meta -p target-role -v Stopped && crm_resource --wait"
    assert lab.exit_status(vm, f"{stop} && ! mountpoint /srv/shared") == 0
    assert lab.exit_status(vm, "e2fsck -fn /dev/sda") == 0
    assert "? no" not in lab.console(vm)  # wrong free counts do not change e2fsck's exit status
