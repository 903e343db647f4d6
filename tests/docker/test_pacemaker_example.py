"""The guest cluster in examples/pacemaker. Without KVM it needs an idle machine: `make nightly ARGS=pacemaker`.

The tests share one lab, and the last two leave it damaged.
"""

import contextlib
import http.client
import json
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import time
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from model.vms.guest_network import guest_initiator
from runtime.process import ports
from tests.docker import engine
from tests.programs import IMAGE_BUILDER
from tests.support.hvc import Hvc

WAIT_S = 600
HOSTS = {"HV-1", "HV-2", "HV-3"}

pytestmark = [
    pytest.mark.system,
    pytest.mark.nightly,
    pytest.mark.timeout(6 * WAIT_S),
    pytest.mark.needs("docker", *IMAGE_BUILDER),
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
        self._url = f"http://{ports.LOOPBACK}:{port}"

    def run(self, *arguments: str) -> str:
        done = self.hvc(*arguments, timeout=2 * WAIT_S)
        assert done.returncode == 0, done.stderr + done.stdout
        return done.stdout

    def vms(self) -> dict[str, Any]:
        return {group["name"]: group for group in json.loads(self.hvc("status", "--json").stdout)["groups"]}

    def request(self, record: bytes | None = None) -> str:
        """Store a record and return the identity of the guest, or return all records. Raises OSError."""
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(self._url, record, 10) as reply:
            return str(reply.read().decode().strip())

    def next_server(self, *, other_than: PacemakerGuest | None = None) -> str:
        """Wait until a guest stores a record, and return its identity."""
        end = time.monotonic() + WAIT_S
        while time.monotonic() < end:
            with contextlib.suppress(OSError, http.client.HTTPException):
                server = self.request(b"probe")
                if other_than is None or server != other_than.identity:
                    return server
            time.sleep(2)
        raise AssertionError("timed out waiting for the service")

    @contextlib.contextmanager
    def watched(self) -> Iterator[None]:
        """Let the example's client write during a block, as the guide does, and assert that the run passes."""
        command = ["hvc", "chaos", "--client", "client.py", "--watch", "--minutes", "60"]
        log = self.folder / "watch.log"
        with (
            log.open("w") as output,
            subprocess.Popen(command, cwd=self.folder, env=self.hvc.environment, stdout=output, stderr=output) as watch,
        ):
            try:
                wait_for("the client", lambda: "the client writes" in log.read_text() or watch.poll() is not None)
                yield
            finally:
                watch.send_signal(signal.SIGINT)
        print(log.read_text())
        assert watch.returncode == 0

    def recovered(self) -> tuple[PacemakerGuest, PacemakerGuest]:
        """Wait until both guests are ready, and return the active and the standby."""
        self.run("wait", "--timeout", str(WAIT_S))
        server = self.next_server()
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

    def shell(self, vm: str, script: str) -> str:
        return self.run("exec", vm, "--", "sh", "-c", script)

    def rejected_writes(self, vm: str) -> list[str]:
        conflicts = self.run("get", "journal", "--lun", "3", "--conflicts")
        return re.findall(rf".* {re.escape(guest_initiator(vm))}/.* WRITE.* unregistered: .*", conflicts)


@pytest.fixture(scope="module")
def lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[PacemakerLab]:
    """Start the example with its own command. The consoles and the array's journal remain in its folder."""
    lab = PacemakerLab(tmp_path_factory.mktemp("pacemaker") / "example")
    try:
        subprocess.run(["sh", lab.folder / "up.sh"], env=lab.hvc.environment, timeout=3 * WAIT_S, check=True)
        yield lab
    finally:
        for vm in ("guest1", "guest2"):
            (lab.folder / f"{vm}.log").write_text(lab.hvc("connect", vm, "--log").stdout)
        (lab.folder / "journal.log").write_text(lab.hvc("get", "journal", "--lun", "3").stdout)
        print(f"the logs are in {lab.folder}")
        lab.hvc("down", "--purge")


def test_live_migration_of_the_active_guest_causes_no_failover(lab: PacemakerLab) -> None:
    active, standby = lab.recovered()
    (spare,) = HOSTS - {active.host, standby.host}
    with lab.watched():
        lab.run("move", active.name, "--to", spare)
        assert lab.recovered() == (active._replace(host=spare), standby)


def test_split_fences_guest1_and_the_array_rejects_its_write(lab: PacemakerLab) -> None:
    active, standby = lab.recovered()
    assert active.name == "guest1"
    assert not lab.rejected_writes(active.name)
    with lab.watched():
        lab.run("cut", active.host, f"peers:{standby.host}")
        assert lab.next_server(other_than=active) == standby.identity
        assert lab.rejected_writes(active.name)
        wait_for("the fenced guest's reboot", lambda: "has been fenced; rebooting" in lab.console(active.name))
        lab.run("heal", active.host)
        assert lab.recovered()[0] == standby


@pytest.mark.parametrize(("fault", "repair"), [("kill", "start"), ("freeze", "thaw")])
def test_standby_takes_over_when_the_active_host_fails(lab: PacemakerLab, fault: str, repair: str) -> None:
    active, standby = lab.recovered()
    with lab.watched():
        lab.run(fault, active.host)
        assert lab.next_server(other_than=active) == standby.identity
        lab.run(repair, active.host)
        assert lab.recovered()[0] == standby


def test_chaos_pauses_the_holder_of_the_floating_address(lab: PacemakerLab) -> None:
    active, standby = lab.recovered()
    aim = ("--kind", "pause-guests", "--target", "leader", "--hold", "90")
    verdict = json.loads(lab.run("chaos", "--client", "client.py", *aim, "--json"))
    assert verdict["application"]["leaders"][:2] == [active.name, standby.name]


def test_death_of_a_host_with_both_guests_stops_the_service_until_they_boot(lab: PacemakerLab) -> None:
    active, standby = lab.recovered()
    lab.run("remove", "affinityrule", "apart")
    lab.run("move", standby.name, "--to", active.host)
    with lab.watched():
        lab.run("kill", active.host)
        assert lab.next_server(other_than=active) != standby.identity
        lab.run("start", active.host)
        assert {guest.identity for guest in lab.recovered()}.isdisjoint({active.identity, standby.identity})


def test_service_survives_a_guest_whose_system_is_destroyed(lab: PacemakerLab) -> None:
    active, standby = lab.recovered()
    records = lab.request()
    lab.hvc("exec", active.name, "--", "sh", "/opt/example/destroy.sh")  # the guest resets before it can reply
    assert lab.next_server(other_than=active) == standby.identity
    assert lab.request().startswith(records)
    assert lab.vms()[active.name]["state"].lower() == "online"
    assert "no bootable device" in " ".join(lab.hvc("status").stdout.split())


def test_shared_file_system_is_clean_after_the_faults(lab: PacemakerLab) -> None:
    vm = lab.next_server().split()[0]
    stop = "crm_resource -r service --meta -p target-role -v Stopped && crm_resource --wait"
    lab.shell(vm, f"{stop} && ! mountpoint /srv/shared")
    assert "? no" not in lab.shell(vm, "e2fsck -fn /dev/sda")  # wrong free counts do not change e2fsck's exit status
