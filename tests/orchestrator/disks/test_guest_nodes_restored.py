"""A guest cluster survives the restore of its nodes from checkpoints."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from model.errors import Exit
from tests.support.hvc import Hvc
from tests.support.nested_lab import LAB, NestedLab
from tests.support.timing import patient

pytestmark = pytest.mark.system


@pytest.fixture
def nest(tmp_path: Path) -> Iterator[NestedLab]:
    """Two guest nodes on two hosts."""
    hvc = Hvc(tmp_path)
    (hvc.folder / "lab.toml").write_text(patient(LAB))
    made = NestedLab(hvc)
    try:
        done = hvc("up", "--timeout", "120", timeout=300)
        assert done.returncode == Exit.OK, done.stderr
        yield made
    finally:
        hvc("down", "--purge", "--lab", "HOSTS")


def test_guest_nodes_are_restored_one_after_the_other(nest: NestedLab) -> None:
    """A restored node loses its recent state, so the restore is refused unless another node is running."""
    nest.healthy()
    for vm in ("G1", "G2"):
        nest.ok("HOSTS", "vhd", "export", vm, f"{vm}.vhd")
        nest.healthy()
    written = nest.probe()
    for vm in ("G1", "G2"):
        nest.ok("HOSTS", "offline", vm)
    for command in (("vm", "restore"), ("vhd", "import")):
        refused = nest.hvc(*command, "G1", "G1.vhd", "--lab", "HOSTS")
        assert (refused.returncode, "none of its other nodes is running" in refused.stderr) == (Exit.REFUSED, True)
    for vm in ("G1", "G2"):
        nest.ok("HOSTS", "online", vm)
    nest.healthy()
    for vm in ("G1", "G2"):
        nest.ok("HOSTS", "vm", "restore", vm, f"{vm}.vhd")
    nest.healthy()
    assert nest.probe()["records"] > written["records"]
