"""A lab with the names, sizes and sites of a real cluster, on real processes."""

import json
import shlex
from collections.abc import Iterator
from pathlib import Path

import pytest

from model.errors import Exit
from tests.support.hvc import Hvc
from tests.support.timing import TIMEOUT_S, patient

pytestmark = pytest.mark.system

SMALL, LARGE, VOLUME = "SAP App [bold] (prod)", "Archive (40 TB)", "Cluster Virtual Disk (CSV01)"
LAB = f"""
cluster = {{ name = "REAL", profile = "ws2022", timing = "lab", memory_reserve_mb = 1024 }}
node = [
  {{ name = "LON-1", site = "London", memory_mb = 3072 }},
  {{ name = "MAN-1", site = "Manchester", memory_mb = 2560 }},
]
witness = {{ kind = "file-share", site = "London" }}
array = {{ sites = ["London", "Manchester"] }}
lun = [{{ id = 1, size = "64 TB" }}]
volume = [{{ name = "{VOLUME}", lun = 1 }}]
vm = [
  {{ name = "{LARGE}", volume = "{VOLUME}", size = "40 TB", owner = "LON-1" }},
  {{ name = "{SMALL}", volume = "{VOLUME}", size = "1 GB", owner = "MAN-1" }},
]
"""


@pytest.fixture
def hvc(tmp_path: Path) -> Iterator[Hvc]:
    """`hvc` with the lab running."""
    made = Hvc(tmp_path)
    (made.folder / "lab.toml").write_text(patient(LAB), encoding="utf-8")
    try:
        done = made("up")
        assert done.returncode == Exit.OK, done.stderr
        yield made
    finally:
        made("down", "--purge", "--lab", "REAL")


def test_validation_warns_about_the_loss_of_a_site(hvc: Hvc) -> None:
    """London has the witness, and Manchester is too small for both VMs only because of its host reserve."""
    assert hvc("wait").returncode == Exit.OK
    output = " ".join(hvc("cluster", "test", "--include", "Validate Site Failure").stdout.split())
    assert "losing London loses quorum: 1 of 3 votes remain" in output
    assert "losing London leaves VMs without memory: they need 2048 MB, and 1536 MB remain" in output
    assert "losing Manchester" not in output


def test_vm_with_spaces_and_brackets_migrates_and_serves(hvc: Hvc) -> None:
    """Its disk lies 40 TiB into the volume. The switch learns its address through MQTT."""
    assert hvc("move", SMALL, "--to", "LON-1").returncode == Exit.OK
    hvc.probe(SMALL, "REAL")
    groups = json.loads(hvc("status", "--json", "--wait", str(TIMEOUT_S)).stdout)["groups"]
    assert {group["name"]: group["owner"] for group in groups}[SMALL] == "LON-1"
    remedy = hvc("checkpoint", "export", SMALL, "disk.vhd").stderr.split("`")[1]
    assert shlex.split(remedy) == ["hvc", "add", "checkpoint", SMALL]


def test_disk_beyond_the_vhd_limit_runs_but_cannot_be_saved(hvc: Hvc) -> None:
    """The export is refused, and the VM is not disturbed."""
    hvc.probe(LARGE, "REAL")
    before = hvc("why", LARGE, "--json").stdout
    refused = hvc("vhd", "export", LARGE, "disk.vhd")
    assert (refused.returncode, "too large for a VHD file" in refused.stderr) == (Exit.REFUSED, True), refused.stderr
    assert json.loads(hvc("why", LARGE, "--json").stdout)["fencing_token"] == json.loads(before)["fencing_token"]
    assert sum(file.stat().st_blocks for file in hvc.folder.rglob("lun-*")) * 512 < 16 << 20
