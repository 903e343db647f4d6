"""A Nagios-style check that distinguishes a failed node from a failed cluster."""

import pytest

from hvcluster_client import Lab

OK, WARNING, CRITICAL = 0, 1, 2


def check(lab: Lab) -> tuple[int, str]:
    """Return the exit status and the message."""
    status = lab.status()
    if status.quorum is None or not status.quorum.held:
        return CRITICAL, "CRITICAL: no quorum, no VM is running"
    waiting = [group.name for group in status.groups if group.state != "ONLINE"]
    down = [node.name for node in status.nodes if node.state == "DOWN"]
    if waiting:
        return CRITICAL, f"CRITICAL: {', '.join(waiting)} not online"
    return (WARNING, f"WARNING: {', '.join(down)} down, all VMs are running") if down else (OK, "OK")


@pytest.mark.cluster(nodes=3, vms=["web"], profile="ws2008r2", witness=None)
def test_failed_node_is_warning_and_lost_quorum_is_critical(cluster: Lab) -> None:
    """Windows Server 2008 R2 has no dynamic quorum, so two of the three nodes are required."""
    assert check(cluster) == (OK, "OK")
    cluster.kill("HyperV-3")
    cluster.wait_until(lambda status: status.nodes[2].state == "DOWN" and status.groups[0].state == "ONLINE")
    assert check(cluster) == (WARNING, "WARNING: HyperV-3 down, all VMs are running")
    cluster.kill("HyperV-2")
    cluster.wait_until(lambda status: status.quorum is None or not status.quorum.held)
    assert check(cluster)[0] == CRITICAL
