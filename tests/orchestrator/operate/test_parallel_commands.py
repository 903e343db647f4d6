"""`hvc` commands that run at the same time, or that change what a backup holds, on one lab of real processes."""

import json
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from model.errors import Exit
from tests.support.hvc import Hvc
from tests.support.lab import Lab, running

pytestmark = pytest.mark.system

VMS = ("A", "B", "C", "D", "E", "F")


@pytest.fixture
def lab(tmp_path: Path) -> Iterator[Lab]:
    """A lab of three nodes with a disk witness, to which VMS were added in parallel, each on a new LUN."""
    with running(Lab(Hvc(tmp_path), "PARALLEL")) as made:
        together(made, [("add", "vm", vm, "--storage", "new", "--no-start") for vm in VMS])
        yield made


def together(lab: Lab, commands: Sequence[Sequence[str]]) -> None:
    with ThreadPoolExecutor(len(commands)) as pool:
        list(pool.map(lambda command: lab.ok(*command), commands))


def get(lab: Lab, *noun: str) -> Any:
    return json.loads(lab.ok("get", *noun, "-o", "json"))


def test_vms_added_in_parallel_each_have_their_own_lun(lab: Lab) -> None:
    assert sorted(vm["lun"] for vm in get(lab, "vm", *VMS)) == [3, 4, 5, 6, 7, 8]


def test_parallel_additions_to_one_rule_are_all_kept(lab: Lab) -> None:
    lab.ok("set", "affinityrule", "apart", "--kind", "different-node", "--soft")
    together(lab, [("set", "affinityrule", "apart", "--add", vm) for vm in VMS])
    assert [rule["groups"] for rule in get(lab, "affinityrule")] == [list(VMS)]


def test_restored_settings_bring_back_the_replaced_witness(lab: Lab) -> None:
    def witness() -> str:
        return str(json.loads(lab.ok("status", "--json"))["quorum"]["witness"])

    lab.ok("settings", "save", "saved.json")
    lab.ok("set", "quorum", "--file-share-witness", "//fs/w")
    assert witness() == "file-share"
    lab.ok("settings", "restore", "saved.json")
    assert witness() == "disk"


def test_new_vm_that_cannot_start_keeps_its_lun(lab: Lab) -> None:
    nodes = ("HyperV-1", "HyperV-2", "HyperV-3")
    together(lab, [("drain", node, "--pause-only") for node in nodes])
    try:
        added = lab.run("add", "vm", "Waits", "--storage", "new", "--node", nodes[0])
    finally:
        together(lab, [("resume", node) for node in nodes])
    assert (added.returncode, "Waits is created" in added.stderr) == (Exit.REFUSED, True), added.stderr
    assert "is online" in lab.ok("online", "Waits")
