"""A backup that copes with a VM that moves and with the death of its host. Put your own tool in place of `backup`."""

from __future__ import annotations

import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import httpx2
import pytest

from hvcluster_client import Lab

PATIENCE_S = 20.0
PAGE = 5
PAUSE_S = 0.05
"""Before each page, so that the backup lasts longer than the move."""


def backup(address: str) -> list[dict[str, Any]]:
    """All records of a VM. What was read stays read; the page that got no answer is asked for again."""
    records: list[dict[str, Any]] = []
    ends = time.monotonic() + PATIENCE_S
    with httpx2.Client(timeout=2.0) as client:
        while True:
            time.sleep(PAUSE_S)
            try:
                asked = {"from": len(records) + 1, "limit": PAGE}
                answer = client.get(f"http://{address}/records", params=asked).raise_for_status()
            except httpx2.HTTPError:
                if time.monotonic() > ends:
                    raise
                continue
            if not (page := answer.json()):
                return records
            records += page
            ends = time.monotonic() + PATIENCE_S


@pytest.mark.cluster(nodes=2, vms=["files"])
def test_a_backup_survives_a_move_and_a_dead_host(cluster: Lab) -> None:
    """Nothing is missing, nothing is there twice."""
    (vm,) = cluster.groups()
    assert vm["address"] is not None
    written = [f"document {number}" for number in range(300)]
    with httpx2.Client() as client:
        for text in written:
            client.post(f"http://{vm['address']}/append", content=text).raise_for_status()
    target = next(node["name"] for node in cluster.nodes() if node["name"] != vm["owner"])
    with ThreadPoolExecutor() as beside:
        running = beside.submit(backup, vm["address"])
        cluster.move("files", to=target)
        cluster.kill(target)
        records = running.result()
    assert [record["payload"] for record in records if record["payload"] in written] == written
