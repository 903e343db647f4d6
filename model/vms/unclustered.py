"""A VM without a cluster role, which stays on one host (decision 0047).

Such a VM is a group whose only possible owner is its host, so every rule of placement and fencing still applies to it.

Sources: Microsoft Learn, Add-ClusterVirtualMachineRole, and Set-VM (AutomaticStartAction, AutomaticStopAction).
"""

from collections.abc import Iterator
from typing import Final

from model.cluster.definition import ClusterDefinition, Role
from model.cluster.policy import Policy, RestartAction
from model.cluster.real_policy import with_real_defaults
from model.cluster.vocabulary import NodeId, OfflineAction
from model.values import replace

from . import vm_settings

POLICY: Final = Policy(
    restart_action=RestartAction.DONT_RESTART, check_heartbeat=False, monitored_services=(), protected_network=False
)
"""Nothing monitors or restarts the VM."""
REMEDY: Final = "add its role with `hvc vm cluster`"
_STOP_ACTIONS: Final = {
    "TurnOff": OfflineAction.TURN_OFF,
    "Save": OfflineAction.SAVE,
    "ShutDown": OfflineAction.SHUTDOWN,
}


def on_host(role: Role, host: NodeId) -> Role:
    """Return the VM without a role on `host`. What belonged to the role is gone."""
    settings = replace(role.settings, description="", resource_descriptions=())
    policy = with_real_defaults(POLICY) if role.vm.is_real else POLICY
    return replace(role, clustered=False, possible=(host,), preferred=(), policy=policy, settings=settings)


def with_role(role: Role) -> Role:
    """Return the VM with a new role. As in Windows, the cluster sets its automatic start action to Nothing."""
    policy = with_real_defaults(Policy()) if role.vm.is_real else Policy()
    role = replace(role, clustered=True, possible=(), policy=policy)
    return vm_settings.with_values(role, {"AutomaticStartAction": "Nothing"})


def movable(role: Role) -> Role:
    """Return the definition that decides where an operator may move a group."""
    return role if role.clustered else replace(role, possible=())


def warnings(cluster: ClusterDefinition) -> Iterator[str]:
    """Yield a warning, with its remedy, for each VM without a role."""
    for role in cluster.groups:
        if not role.clustered:
            host = cluster.node_name(role.possible[0])
            yield f"{role.name} is not clustered, so it is down whenever {host} is; {REMEDY}"


def start_action(role: Role) -> str:
    """Return the AutomaticStartAction of a VM without a role, or "" for any other group."""
    return "" if role.clustered else str(vm_settings.value(role, "AutomaticStartAction"))


def stop_action(role: Role) -> OfflineAction:
    """Return how a group's VM stops unless an operator or a move says otherwise."""
    return (
        role.policy.offline_action if role.clustered else _STOP_ACTIONS[vm_settings.value(role, "AutomaticStopAction")]
    )
