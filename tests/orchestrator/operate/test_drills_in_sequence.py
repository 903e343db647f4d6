"""The drills of the guide to disaster recovery, one after another on the same data."""

import json
import re
import shlex
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from tests.echo_guest import ECHO_IMAGE
from tests.support.hvc import Hvc
from tests.support.lab import Lab, running
from tests.support.recovery_drills import first_block
from tests.support.timing import REAL_VM_DETECTION_S, TIMEOUT_S

pytestmark = pytest.mark.system

_HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))


class DrillLab(Lab):
    """The guide's lab, and the data that it must have. `web` and `lun` follow the first lab's Web and its volume."""

    detection_s = REAL_VM_DETECTION_S

    def __init__(self, folder: Path) -> None:
        super().__init__(Hvc(folder), "DRILL", first_block("toml"))
        self.web = "Web"
        self.lun = 1
        self.records: dict[str, list[str]] = {"Web": []}
        self.checkpoints: set[str] = set()

    def do(self, *commands: str) -> None:
        for command in commands:
            self.ok(*shlex.split(command))

    def rows(self, *words: str) -> Any:
        return json.loads(self.ok("get", *words, "--json"))

    def vms(self) -> list[str]:
        return [row["name"] for row in self.rows("vm")]

    def request(self, vm: str, path: str, body: bytes | None = None) -> Any:
        (row,) = self.rows("vm", vm)
        with _HTTP.open(f"http://{row['address']}/{path}", body, TIMEOUT_S) as reply:
            return json.load(reply)

    def append(self, vm: str, text: str) -> None:
        self.request(vm, "append", text.encode())
        self.records.setdefault(vm, []).append(text)

    def check(self) -> None:
        status = json.loads(self.ok("status", "--json", "--wait", str(TIMEOUT_S)))
        assert (status["problems"], status["unregistered_vms"]) == ([], [])
        assert {row["name"] for row in self.rows("checkpoint")} == self.checkpoints
        for vm, expected in self.records.items():
            assert [record["payload"] for record in self.request(vm, "records") if record["payload"]] == expected


def force_quorum(lab: DrillLab) -> None:
    lab.do("kill HV2", "add vm Payroll --node HV1", f"wait {lab.web}")
    lab.append("Payroll", "salaries")
    lab.do(f"add checkpoint {lab.web} --name before-patch")
    lab.checkpoints.add("before-patch")
    lab.do("kill HV1", "start HV2 --force-quorum", "start HV1", "wait", "vm register Payroll --start")


def lose_all_hosts(lab: DrillLab) -> None:
    vms = lab.vms()
    lab.do("kill HV1", "kill HV2", "wipe HV1", "wipe HV2", "start HV1", "start HV2", "add cluster Again --no-storage")
    lab.do(*(f"add volume {lun}" for lun in sorted({1, lab.lun})))
    lab.do(*(f"vm register {vm} --trust --start" for vm in vms))


def move_lun(lab: DrillLab) -> None:
    vms = lab.vms()
    lab.do(*(f"power {vm} turn-off" for vm in vms), "lun export Volume1 volume1.lun", "down --purge")
    lab.up()
    lab.do("lun import volume1.lun --lun 7", "add volume 7", "vm register Web --name OldWeb --start")
    lab.do(*(f"vm register {vm} --trust --start" for vm in vms if vm != "Web"))
    lab.web = "OldWeb"
    lab.lun = 7
    lab.records |= {"OldWeb": lab.records["Web"], "Web": []}


def restore_vhd(lab: DrillLab) -> None:
    lab.do(f"vhd export {lab.web} backup.vhd")
    lab.request(lab.web, "append", b"mistake")
    restore(lab, "backup.vhd")


def restore(lab: DrillLab, file: str) -> None:
    if "before-patch" in lab.checkpoints:
        lab.do(*re.findall(r"`hvc (.*?)`", lab.run("vm", "restore", lab.web, file).stderr))
        lab.checkpoints.remove("before-patch")
    lab.do(f"vm restore {lab.web} {file}")


DRILLS = [force_quorum, lose_all_hosts, move_lun, restore_vhd]
QEMU = pytest.mark.needs("qemu-system-x86_64")


@pytest.mark.parametrize(
    ("drills", "has_real_vm"),
    [
        pytest.param(DRILLS, False, id="in order"),
        pytest.param(DRILLS[::-1], False, id="in reverse"),
        pytest.param([force_quorum, move_lun], False, id="tokens of forced quorum in a new lab"),
        pytest.param(DRILLS, True, id="in order with a real VM", marks=QEMU),
        pytest.param(DRILLS[::-1], True, id="in reverse with a real VM", marks=QEMU),
    ],
)
def test_drills_keep_the_data(drills: list[Callable[[DrillLab], None]], has_real_vm: bool, tmp_path: Path) -> None:
    with running(DrillLab(tmp_path)) as lab:
        if has_real_vm:
            (tmp_path / "app.img").write_bytes(ECHO_IMAGE)
            lab.do("add vm App --image app.img --memory 64MiB", "add checkpoint App --name installed")
            lab.checkpoints.add("installed")
        lab.append("Web", "first")
        lab.do("vhd export Web first.vhd")
        for drill in drills:
            for vm in lab.records:
                lab.append(vm, f"{vm} before {drill.__name__}")
            drill(lab)
            lab.check()
        restore(lab, "first.vhd")
        lab.records[lab.web] = ["first"]
        lab.check()
