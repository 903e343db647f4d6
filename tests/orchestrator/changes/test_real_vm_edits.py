"""`hvc up` with edits of VMs that have an image."""

import json
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from model.errors import Exit
from orchestrator.images.application import Application
from orchestrator.images.build import MIB, build
from runtime.process import ports
from tests.orchestrator.images.root_trees import write_root
from tests.programs import IMAGE_BUILDER
from tests.support.hvc import Hvc
from tests.support.timing import TIMEOUT_S

pytestmark = [pytest.mark.system, pytest.mark.needs(*IMAGE_BUILDER)]

LAB = """
cluster = { name = "EDIT" }
node = [{ name = "HV-1" }]
lun = [{ id = 2, size = "1 GiB" }]
volume = [{ name = "Volume1", lun = 2 }]
"""
VM = """
[[vm]]
name = "{name}"
volume = "Volume1"
image = "{image}"
memory = "128 MiB"
ports = [7]
readiness = {{ expect = "ready" }}
"""


@pytest.fixture
def hvc(tmp_path: Path) -> Iterator[Hvc]:
    hvc = Hvc(tmp_path)
    yield hvc
    hvc("down", "--purge")


def test_environment_keeps_the_disk_and_a_new_image_needs_the_flag(hvc: Hvc) -> None:
    def up(text: str, *options: str) -> list[str]:
        (hvc.folder / "lab.toml").write_text(LAB + text)
        done = hvc("up", "--trust", "--json", *options, timeout=300)
        assert done.returncode == Exit.OK, done.stderr
        return list(json.loads(done.stdout)["steps"])

    def shell(vm: str, script: str) -> str:
        done = hvc("exec", vm, "--", "sh", "-c", script)
        assert done.returncode == Exit.OK, done.stderr
        return done.stdout.strip()

    write_root(hvc.folder / "root.tar", b"\nexec nc -ll -p 7 -e /bin/busybox echo ready\n")
    for image, edition in (("first.raw", "1"), ("second.raw", "2")):
        application = Application(("sleep",), (f"EDITION={edition}",))
        build(str(hvc.folder / "root.tar"), hvc.folder / image, application, 64 * MIB, print)
    one = VM.format(name="one", image="first.raw")
    up(one)
    shell("one", "echo kept >/data && sync")

    (port,) = ports.free(1, ports.LOOPBACK)
    two = VM.format(name="two", image="first.raw") + f'publish = ["{port}:7"]\n'
    steps = up(two + one + 'environment = { ROLE = "primary" }\n')
    assert steps == [
        "add two",
        "shut down one",
        "set environment on one",
        "start one",
        "copy the image of two",
        "start two",
    ]
    assert shell("one", "echo $ROLE $EDITION $(cat /data)") == "primary 1 kept"
    with socket.create_connection((ports.LOOPBACK, port), TIMEOUT_S) as connection:
        assert connection.recv(16) == b"ready\n"
    boot = shell("two", "cat /proc/sys/kernel/random/boot_id")

    changed = two + VM.format(name="one", image="second.raw")
    (hvc.folder / "lab.toml").write_text(LAB + changed)
    refused = hvc("up", "--trust")
    assert (refused.returncode, "--erase Volume1/one/one.vhd" in refused.stderr) == (Exit.REFUSED, True), refused.stderr
    assert shell("one", "cat /data") == "kept"
    up(changed, "--erase", "one")
    assert shell("one", "echo $EDITION; test ! -e /data") == "2"
    assert shell("two", "cat /proc/sys/kernel/random/boot_id") == boot
    assert up(changed, "--erase", "one") == []
