"""Building, removing and rebuilding a cluster with `hvc`, on processes."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from model.errors import Exit
from tests.support.hvc import Hvc

pytestmark = pytest.mark.system


@pytest.fixture
def hvc(tmp_path: Path) -> Iterator[Hvc]:
    command = Hvc(tmp_path)
    yield command
    command("down", "--purge", "--lab", "BARE")


def output_of(hvc: Hvc, line: str, status: Exit = Exit.OK) -> str:
    done = hvc(*line.split())
    assert done.returncode == status, f"hvc {line}: {done.stdout}{done.stderr}"
    return done.stdout + done.stderr


def test_vm_and_evicted_host_of_a_secure_lab_join_the_next_cluster(hvc: Hvc) -> None:
    assert "without a cluster" in output_of(hvc, "up bare-hosts --secure")
    assert "hvc add cluster" in output_of(hvc, "get quorum", Exit.REFUSED)
    assert "Cluster Disk 3" in output_of(hvc, "get availabledisk")
    for line in ("test cluster", "stop HyperV-1", "stop HyperV-2", "start HyperV-1", "start HyperV-2"):
        output_of(hvc, line)
    assert "the witness is Cluster Disk 1" in output_of(hvc, "add cluster First")
    for line in ("add volume 2", "add vm D1 --node HyperV-1", "remove node HyperV-2"):
        output_of(hvc, line)
    assert "D1" in output_of(hvc, "remove cluster", Exit.REFUSED)
    assert "kept offline" in output_of(hvc, "remove cluster --force")
    for line in ("add cluster Second", "add role D1", "online D1", "down"):
        output_of(hvc, line)
    assert "cluster Second with 2 nodes, 1 VM online" in output_of(hvc, "up bare-hosts")
