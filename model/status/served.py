"""Defines when a VM or role is served: a client's request that needs its disk completes in time.

That request is the *client check*. It travels as any client's request does, and `node.core.vm.disk_check` answers
it. A back end only sends it and collects the errors: `orchestrator.observe.client_check` for a running lab, and
`sim.world.vm.Clients` in the simulator. Health, waits, scenarios, the API and the metrics all ask `why_unserved`.
"""

from collections.abc import Mapping
from typing import Final

from model.cluster.vocabulary import US_PER_S

from .cluster_view import ClusterView
from .view import RunPhase

CHECK_TIMEOUT_S: Final = 2
"""How long a client waits for its reply. A lab's time scale does not change it."""
CHECK_TIMEOUT_US: Final = CHECK_TIMEOUT_S * US_PER_S
NO_REPLY: Final = f"no reply within {CHECK_TIMEOUT_S} s to a request that needs its disk"
NOT_CONNECTED: Final = "its network adapter is not connected to a virtual switch"


def why_unserved(cluster: ClusterView, client_errors: Mapping[str, str], name: str) -> str:
    """Return why a VM or role is not served, or "" if it is.

    `client_errors` is the result of the client check of `groups_to_check`: the error of each group that failed.
    """
    error = client_errors.get(name, "")
    if error and any(group.name == name and not group.vm.adapter_connected for group in cluster.definition.groups):
        error = NOT_CONNECTED
    return _why_not_running(cluster, name) or error


def groups_to_check(cluster: ClusterView) -> list[str]:
    """Return the VMs and roles that run. Only a client check can tell whether they are served."""
    return [group.name for group in cluster.definition.groups if not _why_not_running(cluster, group.name)]


def _why_not_running(cluster: ClusterView, name: str) -> str:
    runs = cluster.runs_of(name)
    if any(run.phase is RunPhase.RUNNING and not run.suspended for run in runs):
        return ""
    if any(run.phase is RunPhase.PAUSED for run in runs):
        return "it is Paused-Critical"
    if any(run.suspended for run in runs):
        return "an operator has paused it"
    return "no node reports that it is running"
