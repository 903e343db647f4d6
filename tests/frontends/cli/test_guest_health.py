"""The health of a lab includes its guest clusters."""

import re
import shlex
from pathlib import Path

import pytest

from model.errors import Exit
from tests.repo.tree import ROOT
from tests.support.hvc import Hvc
from tests.support.timing import patient

pytestmark = pytest.mark.system


def test_paused_guest_node_degrades_the_lab_and_the_printed_remedy_repairs_it(tmp_path: Path) -> None:
    hvc = Hvc(tmp_path)
    lab = (ROOT / "examples" / "labs" / "guest-cluster.toml").read_text()
    (tmp_path / "lab.toml").write_text(patient(lab))
    try:
        for command in (("up", "lab.toml"), ("drain", "APP-2", "--lab", "APP")):
            done = hvc(*command)
            assert done.returncode == Exit.OK, done.stderr
        checked = hvc("status", "--check")
        assert checked.returncode == 1
        assert "guest cluster APP is degraded" in checked.stdout
        (remedy,) = re.findall("`hvc (resume [^`]*)`", checked.stdout)
        waited = hvc("wait")
        assert (waited.returncode, remedy in waited.stderr) == (Exit.REFUSED, True), waited.stderr
        assert hvc(*shlex.split(remedy)).returncode == Exit.OK
        assert hvc("status", "--check", "--wait", "60").returncode == Exit.OK
    finally:
        hvc("down", "--purge")


def test_wait_does_not_call_a_lab_with_a_paused_vm_healthy(tmp_path: Path) -> None:
    hvc = Hvc(tmp_path)
    (tmp_path / "lab.toml").write_text(patient((ROOT / "examples" / "labs" / "two-nodes.toml").read_text()))
    try:
        for command in (("up", "lab.toml"), ("guests", "pause", "all")):
            done = hvc(*command)
            assert done.returncode == Exit.OK, done.stderr
        waited = hvc("wait")
        assert (waited.returncode, "is paused" in waited.stderr) == (Exit.REFUSED, True), waited.stderr
        assert hvc("guests", "resume", "all").returncode == Exit.OK
        assert hvc("wait").returncode == Exit.OK
    finally:
        hvc("down", "--purge")
