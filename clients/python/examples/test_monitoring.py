"""A check for monitoring that tells one node that is down from a cluster that is. Nagios and Icinga take it so."""

from __future__ import annotations

import pytest

from hvcluster_client import Lab

OK, WARNING, CRITICAL = 0, 1, 2


def check(lab: Lab) -> tuple[int, str]:
    """The status, and the line that people read at night."""
    now = lab.cluster()
    if now["quorum"] is None or not now["quorum"]["held"]:
        return CRITICAL, "CRITICAL: no quorum, no VM runs"
    waiting = [group["name"] for group in now["groups"] if group["state"] != "ONLINE"]
    down = [node["name"] for node in now["nodes"] if node["state"] == "DOWN"]
    if waiting:
        return CRITICAL, f"CRITICAL: {', '.join(waiting)} not online"
    return (WARNING, f"WARNING: {', '.join(down)} down, all VMs run") if down else (OK, "OK")


@pytest.mark.cluster(nodes=3, vms=["web"], profile="ws2008r2", witness=None)
def test_one_node_is_a_warning_and_no_quorum_is_none(cluster: Lab) -> None:
    """In Windows Server 2008 R2 votes do not change: two of three nodes are needed."""
    assert check(cluster) == (OK, "OK")
    cluster.kill("HyperV-3")
    cluster.wait(lambda now: now["nodes"][2]["state"] == "DOWN" and now["groups"][0]["state"] == "ONLINE")
    assert check(cluster) == (WARNING, "WARNING: HyperV-3 down, all VMs run")
    cluster.kill("HyperV-2")
    cluster.wait(lambda now: now["quorum"] is None or not now["quorum"]["held"])
    assert check(cluster)[0] == CRITICAL
