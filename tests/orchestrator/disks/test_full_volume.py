"""Checkpoints, a full volume and other run-time changes on real processes, through `hvc`."""

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from model.cluster.vocabulary import BLOCK_BYTES
from model.errors import Exit
from model.storage.journal import JOURNAL_LBA, check, genesis
from tests.support.hvc import Hvc
from tests.support.lab import Lab, running

pytestmark = pytest.mark.system

LAB = """
cluster = { name = "SPACE", timing = "lab" }
node = [{ name = "HyperV-1" }, { name = "HyperV-2" }, { name = "HyperV-3" }]
lun = [{ id = 2, size = "16 MiB" }]
volume = [{ name = "Volume1", lun = 2, size = "4 MiB" }]
vm = [{ name = "D1", volume = "Volume1", size = "8 MiB", dynamic_disk = true, boot_delay_ms = 500 }]
"""


@pytest.fixture
def lab(tmp_path: Path) -> Iterator[Lab]:
    """A lab whose only VM has a dynamically expanding disk that is larger than its volume."""
    with running(Lab(Hvc(tmp_path), "SPACE", LAB)) as made:
        yield made


@pytest.mark.needs("qemu-img", "vhdiinfo")
def test_exported_checkpoint_has_its_records_for_qemu_and_libvhdi(lab: Lab, tmp_path: Path) -> None:
    """The VM keeps running while the checkpoint is taken and exported, and writes more records in between."""
    fencing_token, file, raw = lab.d1()["fencing_token"], tmp_path / "D1.vhd", tmp_path / "D1.raw"
    first = lab.probe(0.2)["records"]
    lab.ok("add", "checkpoint", "D1", "--name", "monday")
    second = lab.probe(0.2)["records"]
    lab.ok("add", "checkpoint", "D1")
    monday, later = json.loads(lab.ok("get", "checkpoint", "D1", "-o", "json"))
    assert (monday["name"], later["parent"]) == ("monday", "monday")
    records = json.loads(lab.ok("checkpoint", "export", "D1", str(tmp_path), "--name", "monday", "--json"))["records"]
    assert first <= records < second
    assert lab.d1()["fencing_token"] == fencing_token

    refused = lab.run("vm", "restore", "D1", str(file))
    assert (refused.returncode, "destroy its checkpoints" in refused.stderr) == (Exit.REFUSED, True), refused.stderr
    assert "online again" in lab.ok("checkpoint", "restore", "D1", "--name", "monday")
    lab.ok("remove", "checkpoint", "D1", "--all")
    assert json.loads(lab.ok("get", "checkpoint", "D1", "-o", "json")) == []

    subprocess.run(["qemu-img", "convert", "-f", "vpc", "-O", "raw", file, raw], check=True)
    data = raw.read_bytes()[JOURNAL_LBA * BLOCK_BYTES :]
    chain = check(genesis("D1"), [data[at : at + BLOCK_BYTES] for at in range(0, len(data), BLOCK_BYTES)])
    assert (len(chain.records), chain.leftovers, chain.broken) == (records, 0, None)
    info = subprocess.run(["vhdiinfo", file], capture_output=True, text=True, check=True)
    assert "Fixed" in info.stdout
    assert f"({raw.stat().st_size} bytes)" in info.stdout


def test_full_volume_pauses_vm_on_every_node_until_it_grows(lab: Lab) -> None:
    """Status, `hvc why`, the event log and a refused resume name the cause and remedy. The LUN grows too."""
    lab.ok("volume", "fill", "volume1")
    lab.ok("move", "D1")
    checked = lab.run("status", "--check")
    assert (checked.returncode, "D1 is Paused-Critical" in checked.stdout) == (1, True), checked.stdout
    status = lab.ok("status")
    assert ("0 of 1 VMs online" in status, "ONLINE (Paused-Critical)" in status) == (True, True), status
    assert "hvc volume clean Volume1" in lab.ok("why", "D1")
    assert lab.ok("get", "event", "--id", "16060", "--channel", "VMMS").count("16060") == 2
    for command, message in ((("volume", "resume"), "Volume1 is full"), (("add", "checkpoint"), "0x80070070")):
        refused = lab.run(*command, "D1")
        assert (refused.returncode, message in refused.stderr) == (Exit.REFUSED, True), refused.stderr
    fencing_token = lab.d1()["fencing_token"]
    lab.ok("volume", "grow", "Volume1", "32MiB")
    assert lab.healthy()["fencing_token"] == fencing_token
    lab.ok("volume", "resume", "D1")
    lab.probe(0.2)
    (volume,) = json.loads(lab.ok("get", "volume", "-o", "json"))
    assert 27 << 20 < volume["free_space"] <= 28 << 20


def test_growth_that_is_refused_for_lack_of_quorum_leaves_the_lun_alone(lab: Lab) -> None:
    def sizes() -> list[int]:
        return [row["blocks"] for row in json.loads(lab.ok("get", "lun", "-o", "json"))]

    before = sizes()
    for command in ("kill HyperV-1", "kill HyperV-2", "kill HyperV-3", "start HyperV-1"):
        lab.ok(*command.split())
    refused = lab.run("volume", "grow", "Volume1", "64MiB")
    assert (refused.returncode, sizes()) == (Exit.REFUSED, before), refused.stderr


def test_up_names_a_full_volume_instead_of_waiting_for_it(lab: Lab) -> None:
    """The lab keeps running, so that the volume can be cleaned."""
    lab.ok("volume", "fill", "Volume1")
    lab.ok("down")
    started = lab.hvc("up", "SPACE.toml")
    assert (started.returncode, "hvc: Volume1 is full" in started.stderr) == (Exit.REFUSED, True), started.stderr
    lab.ok("volume", "clean", "Volume1")
    lab.healthy()


def test_replaced_witness_disk_is_not_listed_as_free(lab: Lab) -> None:
    lab.ok("set", "quorum", "--disk-witness", "LUN7")
    lab.ok("set", "quorum", "--disk-witness", "LUN8")
    uses = {row["lun"]: row["use"] for row in json.loads(lab.ok("get", "lun", "-o", "json"))}
    assert uses == {2: "Volume1", 7: "former witness", 8: "witness"}


def test_group_sets_are_changed_from_the_command_line(lab: Lab) -> None:
    lab.ok("set", "groupset", "first", "--add", "D1", "--startup-delay-s", "5")
    lab.ok("set", "groupset", "second", "--after", "first")
    first, second = json.loads(lab.ok("get", "groupset", "-o", "json"))
    assert (first["groups"], first["startup_delay_s"], second["after"]) == (["D1"], 5, ["first"])
    assert lab.run("remove", "groupset", "first").returncode == Exit.REFUSED
    lab.ok("set", "groupset", "second", "--not-after", "first")
    lab.ok("remove", "groupset", "first")
