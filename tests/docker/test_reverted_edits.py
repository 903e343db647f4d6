"""In containers, an edit and its revert keep the data of a real VM and of a guest cluster."""

import asyncio
import json
from collections.abc import Iterator
from pathlib import Path
from urllib.request import urlopen

import pytest

from model.errors import Exit
from orchestrator.driver.compose import remove
from orchestrator.images.application import Application
from orchestrator.images.build import MIB, build
from tests.docker import engine
from tests.orchestrator.images.root_trees import write_root
from tests.programs import IMAGE_BUILDER
from tests.support.hvc import Hvc
from tests.support.timing import REAL_VM_DETECTION_S, TIMEOUT_S, patient

pytestmark = [pytest.mark.system, pytest.mark.needs("docker")]

PROJECT = f"{engine.PREFIX}-revert"
HOSTS = """cluster = { name = "REVERT", timing = "lab" }
node = [{ name = "HV1" }]
lun = [{ id = 1, size = "1 GiB" }, { id = 2, size = "1 GiB" }]
volume = [{ name = "V1", lun = 1 }, { name = "V2", lun = 2 }]
"""
REAL_VM = """[[vm]]
name = "one"
volume = "V1"
image = "app.raw"
memory = "128 MiB"
ports = [7]
readiness = { expect = "ready" }
disk = [{ volume = "V2", size = "8 MiB" }]
"""
GUESTS = """[[guest_cluster]]
name = "APP"
timing = "lab"
properties.same_subnet_threshold = 60
witness.lun = 10
node = [{ name = "APP1", volume = "V1", size = "32 MiB" }, { name = "APP2", volume = "V2" }]
lun = [{ id = 10, size = "4 MiB" }, { id = 11, size = "16 MiB" }]
"""
ROLE = 'role = [{ name = "Orders", lun = 11 }]\n'


@pytest.fixture
def hvc(tmp_path: Path) -> Iterator[Hvc]:
    hvc = Hvc(tmp_path)
    hvc.environment |= engine.FREE_PORTS | {"HVC_COMPOSE": "1", "HVC_PROJECT": PROJECT}
    yield hvc
    asyncio.run(remove(PROJECT))


def run(hvc: Hvc, *arguments: str) -> str:
    done = hvc(*arguments, timeout=540)
    assert done.returncode == Exit.OK, done.stderr[-3000:]
    return done.stdout


def up(hvc: Hvc, tables: str, *options: str) -> None:
    file = hvc.folder / "lab.toml"
    file.write_text(patient(HOSTS + tables, REAL_VM_DETECTION_S))
    file.chmod(0o644)
    run(hvc, "up", "--trust", "--project", PROJECT, *options)


@pytest.mark.needs(*IMAGE_BUILDER)
def test_real_vm_has_the_same_checksums_after_each_edit_and_its_revert(hvc: Hvc) -> None:
    def shell(vm: str, script: str) -> str:
        return run(hvc, "exec", vm, "--", "sh", "-ec", script)

    hvc.environment.pop("HVC_IMAGE", None)  # it has no QEMU
    write_root(hvc.folder / "root.tar", b"\nexec nc -ll -p 7 -e /bin/busybox echo ready\n")
    build(str(hvc.folder / "root.tar"), hvc.folder / "app.raw", Application(("sleep",), ()), 64 * MIB, print)
    (hvc.folder / "app.raw").chmod(0o644)
    up(hvc, REAL_VM)
    shell("one", "head -c 1000000 /dev/urandom | tee /data >$(ls /dev/?db); sync")
    checksums = "sha256sum </data; head -c 1000000 /dev/?db | sha256sum"
    before = shell("one", checksums)
    in_file, on_disk = before.splitlines()
    assert in_file == on_disk

    up(hvc, REAL_VM.replace('"one"', '"two"'), "--disk", "two=one.vhd")
    assert shell("two", checksums) == before
    up(hvc, REAL_VM)
    for edited in (REAL_VM.replace('"V2", size = "8 MiB"', '"V1", size = "80 MiB"'), ""):
        up(hvc, edited)
        up(hvc, REAL_VM)
    assert shell("one", checksums) == before


def test_guest_cluster_has_the_same_records_after_an_edit_and_its_revert(hvc: Hvc) -> None:
    def request(path: str, body: bytes | None = None) -> list[object]:
        (role,) = json.loads(run(hvc, "get", "group", "Orders", "--lab", "APP", "--json"))
        with urlopen(f"http://{role['address']}/{path}", body, timeout=TIMEOUT_S) as response:
            return list(json.load(response))

    up(hvc, GUESTS + ROLE)
    request("append", b"first order")
    before = request("records")
    assert "first order" in str(before)
    up(hvc, GUESTS.replace('"V1", size = "32 MiB"', '"V2", size = "80 MiB"'))
    up(hvc, GUESTS + ROLE)
    assert request("records")[: len(before)] == before
