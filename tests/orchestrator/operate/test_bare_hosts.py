"""Building, removing and rebuilding a cluster with `hvc`, on processes."""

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
    assert "Cluster Disk 3" in output_of(hvc, "get disk --addable")
    for line in ("cluster test", "stop HyperV-1", "stop HyperV-2", "start HyperV-1", "start HyperV-2"):
        output_of(hvc, line)
    assert "the witness is Cluster Disk 1" in output_of(hvc, "add cluster First")
    for line in ("add volume 2", "add vm D1 --node HyperV-1", "remove node HyperV-2"):
        output_of(hvc, line)
    assert "D1" in output_of(hvc, "remove cluster", Exit.REFUSED)
    assert "kept offline" in output_of(hvc, "remove cluster --force")
    for line in ("add cluster Second", "vm cluster D1", "online D1", "down"):
        output_of(hvc, line)
    assert "cluster Second with 2 nodes, 1 VM online" in output_of(hvc, "up bare-hosts")


def test_hosts_that_were_all_wiped_start_bare_and_their_next_cluster_recovers_the_vm(hvc: Hvc) -> None:
    for line in ("up bare-hosts", "add cluster First", "add volume 2", "add vm D1", "add checkpoint D1 --name monday"):
        output_of(hvc, line)
    for line in ("kill HyperV-1", "kill HyperV-2", "wipe HyperV-1", "wipe HyperV-2", "down"):
        output_of(hvc, line)
    assert "without a cluster" in output_of(hvc, "up bare-hosts")
    assert "every host was wiped" in output_of(hvc, "status")
    assert "hvc add cluster" in output_of(hvc, "add volume 2", Exit.REFUSED)
    assert "the witness is Cluster Disk 1" in output_of(hvc, "add cluster Again")
    for line in ("add volume 2", "vm register D1 --start"):
        output_of(hvc, line)
    assert "monday" in output_of(hvc, "get checkpoint")
