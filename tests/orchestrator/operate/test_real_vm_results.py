"""Commands tell the truth about a real VM's guest: whether it is ready, and whether it lost its power."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

import hvcluster_client
from model.errors import Exit
from tests.boot_image import boot_image
from tests.echo_guest import ECHO_IMAGE
from tests.support.guest_lab import GuestLab
from tests.support.hvc import Hvc
from tests.support.waiting import until

pytestmark = [pytest.mark.system, pytest.mark.needs("qemu-system-x86_64")]

LAB = """
cluster = { name = "RESULTS", timing = "lab" }
node = [{ name = "HV-1" }, { name = "HV-2" }]
lun = [{ id = 1, size = "16 MiB" }, { id = 2, size = "1 GiB" }]
witness = { lun = 1 }
volume = [{ name = "Volume1", lun = 2 }]
[[vm]]
name = "Guest"
volume = "Volume1"
memory = "32 MiB"
ports = [7]
"""
OBEDIENT = 'image = "boot.raw"\n'
"""A guest that obeys the power button, and never replies on its port."""
ECHO = 'image = "echo.raw"\n'
"""A guest that replies, and ignores the power button."""
PROBE = 'readiness = { send = "hello", expect = "hello" }\n'
CUT = "Warning: Guest was turned off, not shut down"
NOT_VERIFIED = "Guest: running, not verified"


@pytest.fixture
def lab(tmp_path: Path) -> Iterator[GuestLab]:
    lab = GuestLab(Hvc(tmp_path), "RESULTS")
    (lab.hvc.folder / "boot.raw").write_bytes(boot_image())
    (lab.hvc.folder / "echo.raw").write_bytes(ECHO_IMAGE)
    yield lab
    lab.run("down", "--purge")


def write(lab: GuestLab, keys: str) -> str:
    file = lab.write_file(LAB + keys)
    return str(file)


def up(lab: GuestLab, keys: str) -> str:
    done = lab.hvc("up", "--trust", write(lab, keys))
    assert done.returncode == Exit.OK, done.stderr
    return done.stdout


def test_down_shuts_the_guest_down_and_up_boots_it_unverified(lab: GuestLab) -> None:
    assert NOT_VERIFIED in up(lab, OBEDIENT)
    for command in (("wait",), ("wait", "Guest"), ("status",), ("status", "--check")):
        assert NOT_VERIFIED in lab.ok(*command)
    assert json.loads(lab.ok("status", "--json"))["groups"][0]["readiness"] == "running, not verified"
    until(lab.boots)
    progress = lab.run("down").stderr
    assert "shutting down Guest" in progress
    assert "Warning" not in progress
    up(lab, OBEDIENT)
    until(lambda: lab.boots() == 2)
    assert "the guest shut down" in lab.ok("log")
    assert CUT in lab.run("down", "--turn-off").stderr


def test_commands_warn_only_if_the_guest_lost_its_power(lab: GuestLab) -> None:
    up(lab, OBEDIENT)
    assert "Warning" not in lab.ok("move", "Guest", "--type", "live")
    assert "Warning" not in lab.ok("offline", "Guest")
    lab.ok("online", "Guest")
    assert CUT in lab.ok("move", "Guest", "--type", "turn-off")
    assert CUT in lab.ok("power", "Guest", "reset")
    assert "Warning" not in lab.ok("stop", str(lab.healthy()["owner"]))
    lab.ok("set", "group", "Guest", "offline_action=turn-off")
    assert CUT in lab.run("down").stderr


def test_stop_cluster_shuts_the_guest_down_and_start_cluster_boots_it(lab: GuestLab) -> None:
    with hvcluster_client.Lab.up(write(lab, OBEDIENT), trust=True) as cluster:
        assert cluster.stop_cluster().warning == ""
        cluster.start_cluster()
        assert cluster.wait_until_online("Guest", timeout=60).readiness == "running, not verified"
        assert "turned off" in cluster.power_vm("Guest", action="turn-off").warning


def test_ready_guest_that_ignores_the_power_button_is_reported_as_turned_off(lab: GuestLab) -> None:
    assert "not verified" not in up(lab, ECHO + PROBE)
    assert json.loads(lab.ok("status", "--json"))["groups"][0]["readiness"] == "ready"
    assert CUT in lab.ok("offline", "Guest")


def test_probe_added_to_a_silent_guest_fails_every_wait_with_the_console(lab: GuestLab) -> None:
    up(lab, OBEDIENT)
    until(lab.boots)
    lab.ok("down")
    started = lab.hvc("up", "--trust", "--timeout", "15", write(lab, OBEDIENT + PROBE))
    for done in (started, lab.run("wait", "Guest", "--timeout", "1")):
        assert done.returncode == Exit.TIMEOUT
        assert "the readiness probe of port 7 failed" in done.stderr
        assert "| boot 1" in done.stderr
    status = json.loads(lab.ok("status", "--json"))
    assert (status["healthy"], status["groups"][0]["readiness"]) == (False, "not ready")
    for command in (("online", "guest"), ("power", "Guest", "start")):
        assert "Warning: Guest does not serve clients: the readiness probe" in lab.ok(*command)


def test_run_and_sim_run_name_the_guest_that_they_did_not_verify(lab: GuestLab) -> None:
    file = write(lab, OBEDIENT)
    done = lab.hvc("run", "--trust", file)
    output = done.stdout
    assert (done.returncode, "no request has reached its guest" in output) == (Exit.INCONCLUSIVE, True), output
    assert "note: Guest was turned off, not shut down" in output
    assert "does not run the guest" in lab.hvc("sim", "run", file).stdout


def test_command_that_does_not_wait_warns_that_the_guest_may_lose_its_power(lab: GuestLab) -> None:
    up(lab, ECHO + PROBE)
    assert "Warning" not in lab.ok("online", "Guest")
    assert "Warning: Guest is still stopping" in lab.ok("offline", "Guest", "--wait", "0")


def test_timeout_of_the_client_shows_the_console(lab: GuestLab) -> None:
    ready = lab.hvc.folder / "ready"
    ready.touch()
    file = write(lab, OBEDIENT + 'readiness = { command = ["test", "-e", "ready"] }\n')
    with hvcluster_client.Lab.up(file, trust=True) as cluster:
        ready.unlink()
        cluster.wait_until(lambda status: not status.healthy)
        with pytest.raises(hvcluster_client.LabTimeoutError, match=r"console of Guest ends|nothing to its console"):
            cluster.wait_until_online("Guest", timeout=0)
