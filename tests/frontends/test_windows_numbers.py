"""The numbers of the Windows objects are those of the real module's enums."""

from collections.abc import Mapping

import pytest

from frontends.api.windows import enums
from frontends.powershell import reference

TABLES: dict[str, Mapping[str, int]] = {
    "ClusterApplicationStatusInformation": enums.GROUP_STATUSES,
    "ClusterResourceStatusInformation": enums.RESOURCE_STATUSES,
    "ClusterNodeStatusInformation": enums.NODE_STATUSES
    | {f"Drain{key}": flag for key, flag in enums.DRAIN_FLAGS.items()},
    "ClusterNodeState": enums.NODE_STATES,
    "ClusterNodeDrainStatus": enums.DRAIN_STATUSES,
    "ClusterGroupState": enums.GROUP_STATES,
    "ClusterResourceState": enums.RESOURCE_STATES,
    "GroupType": enums.GROUP_TYPES,
    "ClusterNetworkState": enums.NETWORK_STATES,
    "ClusterNetworkRole": enums.NETWORK_ROLES,
    "ClusterNetworkInterfaceState": enums.INTERFACE_STATES,
    "ClusterSharedVolumeState": enums.VOLUME_STATES,
    "FaultDomainType": enums.FAULT_DOMAIN_TYPES,
    "RuleType": enums.RULE_TYPES,
    "StartupSettingType": enums.STARTUP_TRIGGERS,
}
SHOWN_AS = {
    "Isolated": "Down",
    "Quarantined": "Down",
    "Unmonitored": "Online",
    "Unknown": "Unavailable",
    "PrintSpooler": "PrintServer",
}
"""The member that stands for a name of `hvc get`, in an enum that lacks the name."""


@pytest.mark.parametrize("enum", TABLES)
def test_numbers_are_those_of_the_reference(enum: str) -> None:
    members = reference.read().enums["FailoverClusters"][enum].removeprefix("flags").split()
    real = {name: int(number) for name, _, number in (member.partition("=") for member in members)}
    assert TABLES[enum] == {name: real[name if name in real else SHOWN_AS[name]] for name in TABLES[enum]}
