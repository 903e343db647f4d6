"""The labs of earlier builds start on processes, with all their data."""

import asyncio
import json
import subprocess
import time
import urllib.request
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from model.errors import Exit
from model.formats.version import FORMAT
from orchestrator.driver import processes
from orchestrator.driver.state import LabDir, labs
from orchestrator.launch import launcher
from tests.frontends.cli.preloaded import PROGRAM
from tests.support.hvc import Hvc
from tests.support.timing import TIMEOUT_S

from .archives import Frozen, checksums

pytestmark = pytest.mark.system

WEB_NOW = ["before monday", "before wednesday", "after wednesday"]


class Operator:
    """Runs commands that must succeed, and reads as a client does."""

    def __init__(self, frozen: Frozen) -> None:
        self.frozen = frozen
        self.hvc = Hvc(frozen.folder)

    def run(self, *arguments: str) -> str:
        done = self.hvc(*arguments)
        assert done.returncode == Exit.OK, done.stderr
        return done.stdout

    def group(self, name: str, *options: str) -> Any:
        self.run("wait", name, *options)
        (found,) = json.loads(self.run("get", "group", name, "--json", *options))
        return found

    def records(self, vm: str, *options: str) -> list[str]:
        """Return the payloads that `freeze.sh` has written. Those of its chaos run have no space in them."""
        address = self.group(vm, *options)["address"]
        records: list[Any] = []
        while page := _request(f"http://{address}/records?from={len(records) + 1}"):
            records += page
        return [record["payload"] for record in records if record["payload"].endswith(("day", " record"))]

    def orders(self, role: str = "Orders") -> Any:
        query = json.dumps({"sql": "select item from orders"}).encode()
        return _request(f"http://{self.group(role)['address']}/", query)["rows"]

    def check_shop(self) -> None:
        assert self.records("Web") == WEB_NOW
        assert self.records("Mail") == ["mail record"]
        assert self.records("Payroll") == ["payroll record"]
        assert self.orders() == [["first order"]]

    def check_earlier_checkpoint_and_data_disk(self) -> None:
        self.run("checkpoint", "restore", "Web", "--name", "Tuesday")
        assert self.records("Web") == ["before monday", "before tuesday"]
        self.run("vhd", "export", "data.vhd", "copy.vhd")
        assert b"data disk record" in (self.frozen.folder / "copy.vhd").read_bytes()


def _request(url: str, body: bytes | None = None) -> Any:
    with urllib.request.urlopen(url, body, timeout=TIMEOUT_S) as response:
        return json.load(response)


@pytest.fixture
def operator(frozen: Frozen) -> Iterator[Operator]:
    yield Operator(frozen)
    for lab in labs(frozen.lab("SHOP").path.parent):
        asyncio.run(launcher.down(lab))


def test_lab_keeps_its_data_and_fails_over(operator: Operator) -> None:
    """Of two nodes, the survivor needs the disk witness."""
    assert "edit" not in operator.run("up", "shop.toml")
    assert operator.frozen.lab("SHOP").format.read_text() == str(FORMAT)
    operator.check_shop()
    assert operator.run("settings", "restore", "settings.json") == "nothing differs\n"
    operator.run("set", "cluster", "MaximumParallelMigrations=1")
    assert "maximum_parallel_migrations = 3" in operator.run("settings", "restore", "settings.json")

    owner = operator.group("Web")["owner"]
    operator.run("kill", owner)
    assert operator.group("Web")["owner"] != owner
    operator.check_shop()
    operator.check_earlier_checkpoint_and_data_disk()


def test_new_node_state_comes_from_an_upgraded_leader(operator: Operator) -> None:
    """The leader sends the snapshot that it has read from its old store."""
    operator.run("up", "shop.toml")
    operator.run("kill", "HV2")
    operator.run("wipe", "HV2")
    operator.run("start", "HV2")
    operator.run("wait")
    operator.run("move", "Web", "--to", "HV1" if operator.group("Web")["owner"] == "HV2" else "HV2")
    operator.check_shop()


def test_guest_cluster_keeps_its_data_and_fails_over(operator: Operator) -> None:
    hosts, guests = ("--lab", "NEST"), ("--lab", "NEST/APP")
    operator.run("up", "nest.toml")
    assert operator.records("Ledger", *guests) == ["ledger record"]
    operator.run("checkpoint", "restore", "APP2", "--name", "Joined", *hosts)  # the old bytes return
    operator.run("wait", *guests)
    owner = operator.group("Ledger", *guests)["owner"]
    operator.run("kill", operator.group(owner, *hosts)["owner"], *hosts)
    assert operator.records("Ledger", *guests) == ["ledger record"]


def _has_saved(lab: LabDir) -> Callable[[], bool]:
    log = lab.data("HV1") / "clusdb.sqlite-wal"
    before = log.stat().st_mtime_ns
    return lambda: log.exists() and log.stat().st_mtime_ns != before


MOMENTS: dict[str, Callable[[LabDir], Callable[[], bool]]] = {
    "configuring": lambda lab: (lab.path / "processes").exists,
    "starting": lambda lab: lab.log("san").exists,
    "first save": _has_saved,
}


@pytest.mark.parametrize("moment", MOMENTS)
def test_sigkill_during_the_first_start_loses_nothing(operator: Operator, moment: str) -> None:
    shop = operator.frozen.lab("SHOP")
    has_come = MOMENTS[moment](shop)
    deadline = time.monotonic() + TIMEOUT_S
    with subprocess.Popen([PROGRAM, "up", "shop.toml"], cwd=operator.hvc.folder, env=operator.hvc.environment) as up:
        try:
            while not has_come():
                assert time.monotonic() < deadline
                time.sleep(0.001)
        finally:
            up.kill()
    asyncio.run(processes.sweep(shop))  # SIGKILL
    operator.run("up", "shop.toml")
    operator.check_shop()


@pytest.mark.parametrize("damaged", ["array.sqlite", "clusdb.sqlite"])
def test_lab_that_cannot_start_stays_with_the_earlier_version(operator: Operator, damaged: str) -> None:
    shop = operator.frozen.lab("SHOP")
    for file in shop.path.glob(f"data/*/{damaged}"):
        file.write_text("damaged")
    before = checksums(shop.path)
    done = operator.hvc("up", "shop.toml")
    assert (done.returncode, "`hvc lun import`" in done.stderr) == (Exit.REFUSED, True)
    after = checksums(shop.path)
    changed = {file.name for file in before if after.get(file) != before[file]}
    # Every start repairs the links, and an array that starts records its boot.
    assert changed <= ({"link-faults.json"} if damaged == "array.sqlite" else {"link-faults.json", "boot", "journal.0"})
    assert (shop.applied in after) == (shop.applied in before)


def test_exports_are_imported_in_a_new_lab(operator: Operator) -> None:
    operator.run("new", "lab")
    operator.run("up")
    operator.run("lun", "import", "volume.lun", "--lun", "7")
    operator.run("add", "volume", "7")
    operator.run("vm", "register", "Payroll", "--start")
    assert operator.records("Payroll") == ["payroll record"]
    operator.run("vm", "import", "export/Web", "--new-id", "--name", "Copy")
    operator.run("vm", "cluster", "Copy")
    operator.run("power", "Copy", "start")
    assert operator.records("Copy") == WEB_NOW


def test_remedy_for_an_unreadable_lab_keeps_all_data(operator: Operator) -> None:
    """These are the commands of docs/how-to/upgrade.md."""
    shop = operator.frozen.lab("SHOP")
    shop.definition.write_text("damaged")
    assert f"{shop.data('array')}/lun-*.blocks" in operator.hvc("up", "shop.toml").stderr
    operator.run("new", "lab")
    operator.run("up")
    for lun in (2, 3, 4):
        operator.run("lun", "import", str(shop.data("array") / f"lun-{lun}.blocks"), "--lun", f"1{lun}")
    operator.run("add", "volume", "12")
    operator.run("add", "disk", "13")
    operator.run("add", "disk", "14")
    for vm in ("Web", "Mail", "Payroll"):
        operator.run("vm", "register", vm, "--start")
    operator.run("add", "group", "Orders", "--type", "database", "--storage", "14")
    operator.check_shop()
    operator.check_earlier_checkpoint_and_data_disk()
