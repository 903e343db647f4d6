"""Replacing the witness of a lab of real processes."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from model.errors import Exit
from tests.support.hvc import Hvc
from tests.support.lab import Lab, running

pytestmark = pytest.mark.system


@pytest.fixture
def lab(tmp_path: Path) -> Iterator[Lab]:
    """A lab of three nodes with a disk witness."""
    with running(Lab(Hvc(tmp_path), "WITNESS")) as made:
        yield made


def witness(lab: Lab) -> tuple[str, int | None, bool]:
    """Wait for a healthy lab. Return the kind of its witness, the LUN, and whether a node holds the witness."""
    lab.healthy()
    quorum = json.loads(lab.ok("status", "--json"))["quorum"]
    return quorum["witness"], quorum["witness_lun"], quorum["witness_holder"] is not None


@pytest.mark.conforms("quorum-online")
def test_replaced_witness_survives_restart_of_the_lab(lab: Lab) -> None:
    """The lab starts the servers and creates the LUN. With two voting nodes, a healthy lab needs the witness's vote."""
    before = lab.healthy()
    lab.ok("set", "node", "HyperV-3", "--weight", "0")
    assert "started share-fs1-quorum" in lab.ok("set", "quorum", "--file-share-witness", r"\\FS1\Quorum")
    lab.ok("kill", "witness")
    lab.ok("set", "quorum", "--file-share-witness", "fs2")
    assert witness(lab) == ("file-share", None, True)
    refused = lab.run("set", "quorum", "--file-share-witness", r"\\FS1\Quorum")
    assert (refused.returncode, "5027" in refused.stderr) == (Exit.REFUSED, True)
    assert lab.healthy() == before

    lab.ok("down")
    lab.up()
    assert witness(lab) == ("file-share", None, True)
    assert "created LUN 9" in lab.ok("set", "quorum", "--disk-witness", "LUN9")
    lab.ok("kill", "san")
    lab.ok("start", "san")
    lab.ok("down")
    lab.up()
    assert witness(lab) == ("disk", 9, True)
