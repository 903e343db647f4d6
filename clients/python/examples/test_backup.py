"""Test a backup tool against a live migration and a host failure. Replace `backup` with your own tool."""

import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import httpx2
import pytest

from hvcluster_client import Lab

RETRY_TIMEOUT_S = 20.0
PAGE_SIZE = 5
PAUSE_S = 0.05
"""Delay before each page, so that the backup outlasts the migration."""


def backup(address: str) -> list[dict[str, Any]]:
    """Read all records from a VM, retrying any page that fails."""
    records: list[dict[str, Any]] = []
    deadline = time.monotonic() + RETRY_TIMEOUT_S
    with httpx2.Client(timeout=2.0) as client:
        while True:
            time.sleep(PAUSE_S)
            try:
                params = {"from": len(records) + 1, "limit": PAGE_SIZE}
                response = client.get(f"http://{address}/records", params=params).raise_for_status()
            except httpx2.HTTPError:
                if time.monotonic() > deadline:
                    raise
                continue
            if not (page := response.json()):
                return records
            records += page
            deadline = time.monotonic() + RETRY_TIMEOUT_S


@pytest.mark.cluster(nodes=2, vms=["files"])
def test_backup_survives_migration_and_host_failure(cluster: Lab) -> None:
    """The backup contains every record exactly once."""
    vm = cluster.vm("files")
    assert vm.address is not None
    written = [f"document {number}" for number in range(300)]
    with httpx2.Client() as client:
        for text in written:
            client.post(f"http://{vm.address}/append", content=text).raise_for_status()
    target = next(node.name for node in cluster.nodes() if node.name != vm.owner)
    with ThreadPoolExecutor() as pool:
        running = pool.submit(backup, vm.address)
        cluster.move("files", to=target)
        cluster.kill(target)
        records = running.result()
    assert [record["payload"] for record in records if record["payload"] in written] == written
