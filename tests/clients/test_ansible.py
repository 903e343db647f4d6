"""The example playbook, run by `ansible-playbook` against a lab."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from hvcluster_client import Lab, lab_file
from tests.support.patch_night import allow_live_migration, assert_at_rest, incarnations, patch_lab, restarted_since
from tests.support.timing import patient
from tools import client

pytestmark = pytest.mark.system

PLAY = client.CLIENT / "examples" / "patch-cluster.yaml"
PROGRAMS = Path(sys.executable).parent


def write_lab(folder: Path, *vms: str) -> Path:
    """Write a lab file whose detection time is long enough that a busy machine does not cause a failover."""
    file = folder / "lab.toml"
    file.write_text(patient(lab_file.render(vms=vms)))
    return file


def run_playbook(lab: Lab, patch: str, folder: Path) -> subprocess.CompletedProcess[str]:
    """Run the playbook with `hvc` pointed at this lab."""
    environment = {
        **os.environ,
        "PATH": f"{PROGRAMS}:{os.environ['PATH']}",
        "HOME": str(folder),
        "HVC_STATE": str(lab.state_dir),
        "ANSIBLE_NOCOLOR": "1",
        "ANSIBLE_PIPELINING": "1",
    }
    command = [str(PROGRAMS / "ansible-playbook"), str(PLAY), "-e", f"patch={patch}"]
    return subprocess.run(command, env=environment, capture_output=True, text=True, timeout=200, check=False)


def test_playbook_patches_every_host_without_rebooting_vms(tmp_path: Path) -> None:
    with Lab.up(write_lab(tmp_path, "web", "db")) as lab:
        patch = tmp_path / "patch"
        patch.write_text(f"#!/bin/sh\nprintf x >>{tmp_path}/hosts\n")
        patch.chmod(0o700)
        done = run_playbook(lab, str(patch), tmp_path)
        assert done.returncode == 0, done.stdout + done.stderr
        assert (tmp_path / "hosts").read_text() == "xxx"
        assert lab.wait_until_healthy().healthy
        assert {fact.attributes["peer"] for fact in lab.facts(kind=["NODE_PAUSED"])} == {
            f"HyperV-{n}" for n in (1, 2, 3)
        }
        boots = [fact for fact in lab.facts(kind=["VM_ONLINE"]) if "booted" in fact.reason]
        assert len(boots) == 2


def test_failed_patch_stops_the_playbook(tmp_path: Path) -> None:
    """The first host stays paused and empty, and the others are left alone."""
    with Lab.up(write_lab(tmp_path, "web")) as lab:
        done = run_playbook(lab, "/bin/false", tmp_path)
        assert done.returncode != 0
        expected = ["PAUSED", "UP", "UP"]
        status = lab.wait_until(lambda status: sorted(node.state or "" for node in status.nodes) == expected)
        assert status.groups[0].state == "ONLINE"


@pytest.mark.parametrize("fault", ["fails", "hangs"])
def test_playbook_stops_safely_if_a_migration_from_the_second_host_fails_or_hangs(tmp_path: Path, fault: str) -> None:
    """The VM of HV1 is moved away first, so that the fault can be there from the start."""
    with patch_lab() as lab:
        lab.move("Web", to="HV3")
        if fault == "hangs":
            lab.hang_migrations("HV2")
        else:
            allow_live_migration(lab, allowed=False)
        before = incarnations(lab)
        vms = [(vm.owner, vm.fencing_token) for vm in lab.groups()]
        done = run_playbook(lab, "/bin/true", tmp_path)
        assert done.returncode != 0
        assert "Stop the play" in done.stdout, done.stdout
        assert_at_rest(lab)
        assert restarted_since(lab, before) == {"HV1"}
        assert [(vm.owner, vm.fencing_token) for vm in lab.groups()] == vms
