"""The play that patches a cluster, run by `ansible-playbook` against a lab."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

from hvcluster_client import Lab
from tools import client

PLAY = client.CLIENT / "examples" / "patch-cluster.yaml"
PROGRAMS = Path(sys.executable).parent


def patched(lab: Lab, patch: str, folder: Path) -> subprocess.CompletedProcess[str]:
    """Run the play as its users do; its commands find the lab that the client has started."""
    environment = {
        **os.environ,
        "PATH": f"{PROGRAMS}:{os.environ['PATH']}",
        "HOME": str(folder),
        "HVC_STATE": str(lab.state),
        "ANSIBLE_NOCOLOR": "1",
        "ANSIBLE_PIPELINING": "1",
    }
    command = [str(PROGRAMS / "ansible-playbook"), str(PLAY), "-e", f"patch={patch}"]
    return subprocess.run(command, env=environment, capture_output=True, text=True, timeout=200, check=False)


def test_every_host_is_patched_and_no_vm_boots(tmp_path: Path) -> None:
    """One after the other: each is empty while it is patched, and VMs travel while they run."""
    with Lab.up(nodes=3, vms=["web", "db"]) as lab:
        patch = tmp_path / "patch"
        patch.write_text(f"#!/bin/sh\nprintf x >>{tmp_path}/hosts\n")
        patch.chmod(0o700)
        done = patched(lab, str(patch), tmp_path)
        assert done.returncode == 0, done.stdout + done.stderr
        assert (tmp_path / "hosts").read_text() == "xxx"
        assert lab.wait()["healthy"]
        assert {fact["about"]["peer"] for fact in lab.facts(kind=["NODE_PAUSED"])} == {"1", "2", "3"}
        boots = [fact for fact in lab.facts(kind=["VM_ONLINE"]) if "booted" in fact["reason"]]
        silent = [fact for fact in lab.facts(kind=["NODE_UNREACHABLE"]) if "nothing heard" in fact["reason"]]
        assert len(boots) == 2 or silent, "each VM has booted once, when the lab began, unless a host stood still"


def test_a_patch_that_fails_ends_the_play(tmp_path: Path) -> None:
    """The first host stays paused and empty, and the others are not touched."""
    with Lab.up(nodes=3, vms=["web"]) as lab:
        done = patched(lab, "/bin/false", tmp_path)
        assert done.returncode != 0
        wanted = ["PAUSED", "UP", "UP"]
        now = lab.wait(lambda now: sorted(node["state"] or "" for node in now["nodes"]) == wanted)
        assert now["groups"][0]["state"] == "ONLINE"
