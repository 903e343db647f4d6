"""Fixed, kept and floating ports of real VMs, on real processes."""

import contextlib
import json
import socket
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from model.errors import Exit
from runtime.process import ports
from tests.echo_guest import ECHO_IMAGE
from tests.support.echo_lab import EchoLab, echo
from tests.support.hvc import Hvc
from tests.support.waiting import until

pytestmark = [pytest.mark.system, pytest.mark.needs("qemu-system-x86_64")]

LAB = """
cluster = {{ name = "PORTS", timing = "lab" }}
node = [{{ name = "HV-1" }}]
lun = [{{ id = 2, size = "1 GiB" }}]
volume = [{{ name = "Volume1", lun = 2 }}]
floating_address = [{{ name = "service", address = "10.0.2.200", publish = ["{floating}:7"] }}]
vm = [{{ name = "Echo", ports = [7], publish = ["{fixed}:8"], {common} }}, {{ name = "Standby", {common} }}]
"""
UP = ("up", "PORTS.toml", "--trust")
COMMON = 'volume = "Volume1", image = "echo.raw", memory = "32 MiB", offline_action = "turn-off"'


def echoes(port: int) -> bool:
    with contextlib.suppress(OSError), socket.create_connection((ports.LOOPBACK, port), 2) as connection:
        return echo(connection, b"hello") == b"hello"
    return False


def is_held_by(lab: EchoLab, vm: str | None) -> bool:
    (floating,) = json.loads(lab.run("status", "--json").stdout)["floating_addresses"]
    return bool(floating["holder"] == vm)


@pytest.fixture
def lab(tmp_path: Path) -> Iterator[EchoLab]:
    (tmp_path / "echo.raw").write_bytes(ECHO_IMAGE)
    lab = EchoLab(Hvc(tmp_path), "PORTS")
    yield lab
    lab.run("down", "--purge")


def test_ports_stay_after_down_and_a_floating_one_follows_its_address(lab: EchoLab) -> None:
    fixed, floating = ports.free(2)
    lab.write_file(LAB.format(fixed=fixed, floating=floating, common=COMMON))
    assert lab.hvc(*UP).returncode == Exit.OK
    chosen = lab.address()
    lab.ok("down")
    with socket.create_server((ports.LOOPBACK, fixed)):
        assert lab.hvc(*UP).returncode == Exit.PORT_BUSY
    assert lab.hvc(*UP).returncode == Exit.OK
    assert lab.address() == chosen
    lab.connect().close()
    until(lambda: echoes(fixed))

    for vm, other in (("Echo", "Standby"), ("Standby", "Echo")):  # an echo guest claims every address
        lab.ok("offline", vm)
        until(lambda: echoes(floating))
        until(partial(is_held_by, lab, other))
        lab.ok("online", vm)
    assert f"127.0.0.1:{floating}->7" in lab.run("status").stdout
    for name in ("Service", "Echo_"):
        assert "already has the host name" in lab.run("add", "vm", name, "--image", "echo.raw").stderr
    lab.ok("kill", "switch")
    assert is_held_by(lab, None)
