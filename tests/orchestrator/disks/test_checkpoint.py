"""Checkpoints of a running VM, their export, and restoring a VM from a file in the same or another cluster."""

import json
import os
import signal
import subprocess
import sys
import termios
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from frontends.cli.cluster.checkpoints import records_in
from model.cluster.vocabulary import BLOCK_BYTES, FencingToken, NodeId
from model.errors import Exit
from model.storage.journal import JOURNAL_LBA, RecordKind, encode, genesis
from orchestrator.images import vhd_file
from tests.support.hvc import Hvc
from tests.support.lab import LAB, Lab, running

pytestmark = pytest.mark.system

FAILED_WITHIN_S = 60
TWO_NODES = LAB.format(name="ONE").replace('[[node]]\nname = "HyperV-3"\n', "")


@pytest.fixture
def lab(tmp_path: Path) -> Iterator[Lab]:
    with running(Lab(Hvc(tmp_path), "ONE", TWO_NODES)) as made:
        yield made


def test_restore_recovers_vm_with_corrupted_os(lab: Lab, tmp_path: Path) -> None:
    """Writes acknowledged before the checkpoint are restored; later ones are gone."""
    file = tmp_path / "D1.vhd"
    lab.probe()
    fencing_token = lab.d1()["fencing_token"]
    (kept,) = json.loads(lab.ok("vhd", "export", "d1", str(file), "--json"))
    assert (kept["file"], kept["size"] + BLOCK_BYTES) == (str(file), file.stat().st_size)
    assert lab.d1()["fencing_token"] == fencing_token
    assert vhd_file.problems(file) == []
    lab.probe()

    lab.ok("break", "vm", "D1", "--os-corruption")
    end = time.monotonic() + FAILED_WITHIN_S
    while "1254" not in lab.ok("get", "event", "--id", "1254"):
        assert time.monotonic() < end
    assert lab.d1()["state"] == "FAILED"
    assert "a fixed VHD disk" in lab.ok("vhd", "export", "D1", str(tmp_path / "broken.vhd"))
    assert lab.d1()["state"] == "FAILED", "a checkpoint should not restart a failed VM"
    refused = lab.run("online", "D1")
    assert (refused.returncode, "cannot boot" in refused.stderr) == (Exit.REFUSED, True), refused.stderr
    same = lab.run("vm", "restore", "D1", str(tmp_path / "broken.vhd"))
    assert (same.returncode, "cannot boot" in same.stderr) == (Exit.REFUSED, True), same.stderr
    back = json.loads(lab.ok("vm", "restore", "D1", str(file), "--json"))
    assert back["records_after"] == records_in(file)
    lab.probe(0.2)


def test_restore_accepts_disk_from_another_cluster(lab: Lab, tmp_path: Path) -> None:
    """Its fencing token may be higher than ours. Junk and another VM's disk are refused while the VM keeps running."""
    file, junk, other = tmp_path / "D1.vhd", tmp_path / "junk.vhd", tmp_path / "other.vhd"
    elsewhere = FencingToken(1 << 24), NodeId(40)
    booted, tail = encode(genesis("D1"), RecordKind.BOOT, *elsewhere)
    written, _ = encode(tail, RecordKind.DATA, *elsewhere, b"kept")
    foreign, _ = encode(genesis("D9"), RecordKind.BOOT, *elsewhere)
    disks = ((file, booted + written), (junk, b"no journal".ljust(BLOCK_BYTES) * 1024), (other, foreign))
    for path, journal in disks:
        vhd_file.create(path, 8 << 20)
        with path.open("r+b") as disk:
            disk.seek(JOURNAL_LBA * BLOCK_BYTES)
            disk.write(journal)
    before = lab.d1()
    for bad_file in (junk, other):
        refused = lab.run("vm", "restore", "D1", str(bad_file))
        assert (refused.returncode, "cannot boot from" in refused.stderr) == (Exit.REFUSED, True), refused.stderr
    assert lab.d1() == before
    assert json.loads(lab.ok("vm", "restore", "D1", str(file), "--json"))["records_after"] == 2
    assert lab.healthy()["fencing_token"] < elsewhere[0]
    lab.probe(0.2)


def test_refused_or_interrupted_commands_leave_vm_online(lab: Lab, tmp_path: Path) -> None:
    """An interrupted checkpoint also leaves no file."""
    file, large, damaged = tmp_path / "D1.vhd", tmp_path / "large.vhd", tmp_path / "damaged.vhd"
    vhd_file.create(large, 18 << 20)
    damaged.write_bytes(large.read_bytes()[:-2])
    before = lab.d1()
    for status, message, arguments in (
        (Exit.REFUSED, "already exists", ("vhd", "export", "D1", str(large))),
        (Exit.REFUSED, "cannot be written", ("vhd", "export", "D1", str(tmp_path / "none" / "D1.vhd"))),
        (Exit.NOT_FOUND, "no VM 'D9'", ("add", "checkpoint", "D9")),
        (Exit.REFUSED, "the disk has 19 MiB", ("vm", "restore", "D1", str(large))),
        (Exit.REFUSED, "truncated or damaged", ("vm", "restore", "D1", str(damaged))),
        (Exit.NOT_FOUND, "does not exist", ("vm", "restore", "D1", str(file))),
    ):
        refused = lab.run(*arguments)
        assert (refused.returncode, message in refused.stderr) == (status, True), refused.stderr
    assert lab.d1() == before

    program = "from frontends.cli import main; main()"
    line = [sys.executable, "-c", program, "vhd", "export", "D1", str(file), "--lab", lab.name]
    controller, terminal = os.openpty()
    termios.tcflow(terminal, termios.TCOOFF)  # block the first progress report until the signal is sent
    with subprocess.Popen(line, cwd=lab.hvc.folder, env=lab.hvc.environment, stderr=terminal) as work:
        end = time.monotonic() + 30
        while not list(tmp_path.glob("*.part")):  # created just before the copy starts
            assert time.monotonic() < end
            time.sleep(0.01)
        work.send_signal(signal.SIGTERM)
        termios.tcflow(terminal, termios.TCOON)
        assert work.wait(60) == 130
    os.close(terminal)
    os.close(controller)
    assert lab.d1()["state"] == "ONLINE"
    assert sorted(tmp_path.glob("*.vhd*")) == [damaged, large]
    assert "a fixed VHD disk" in lab.ok("vhd", "export", "D1", str(large), "--force")
    assert vhd_file.problems(large) == []


def test_break_refuses_offline_vm_with_remedy(lab: Lab) -> None:
    lab.ok("offline", "D1")
    refused = lab.run("break", "vm", "D1")
    lab.ok("online", "D1")
    assert refused.returncode == Exit.REFUSED
    assert "D1 is offline" in refused.stderr
    assert "`hvc online D1" in refused.stderr


def test_disk_from_another_cluster_boots_after_it_was_a_data_disk(lab: Lab, tmp_path: Path) -> None:
    path = "C:/ClusterStorage/Volume1/foreign.vhd"
    booted, _ = encode(genesis("D9"), RecordKind.BOOT, FencingToken(1 << 24), NodeId(40))
    (tmp_path / "foreign.raw").write_bytes(bytes(JOURNAL_LBA * BLOCK_BYTES) + booted)
    lab.ok("add", "volume", "new")
    lab.ok("add", "vhd", path, "--size", "2MiB")
    lab.ok("vhd", "import", path, "foreign.raw")
    lab.ok("add", "device", "D1", "HardDrive", "--set", "ControllerType=SCSI", "--set", f"Path={path}")
    lab.ok("move", "D1", "--type", "shutdown")
    lab.ok("remove", "device", "D1", "HardDrive1")
    lab.ok("add", "vm", "Found", "--storage", path)
    lab.hvc.probe("Found", lab.name, 0.2)
