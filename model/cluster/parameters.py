"""The properties that a cluster stores for scripts, although they have no effect on a lab.

Sources: Microsoft Learn, "Manage Cluster Shared Volumes" and Set-ClusterLog, and each property's page in the Failover
Cluster API reference.
"""

from collections.abc import Mapping
from typing import Final, Literal, TypeAlias

from model.values import Value

from .vocabulary import LunId, ObjectId

ParameterName: TypeAlias = Literal[
    "BlockCacheSize",
    "ClusterLogLevel",
    "ClusterLogSize",
    "EnableBlockCache",
    "HostRecordTTL",
    "PublishPTRRecords",
    "RegisterAllProvidersIP",
]
DISK_PARAMETER: Final = "EnableBlockCache"
"""Each disk has this one. The others belong to the cluster or to its Cluster Name resource."""


class ParameterRule(Value):
    """The inclusive limits of a parameter, and why it has no effect."""

    minimum: int
    maximum: int
    why_unused: str


_NO_CACHE: Final = "shared volumes have no cache"
_FIXED_LOG: Final = "the cluster log has a fixed level and size"
_NO_DNS: Final = "a lab has no DNS server"
PARAMETERS: Final[Mapping[ParameterName, ParameterRule]] = {
    "BlockCacheSize": ParameterRule(0, 0xFFFFFFFF, _NO_CACHE),
    "ClusterLogLevel": ParameterRule(0, 5, _FIXED_LOG),
    "ClusterLogSize": ParameterRule(8, 0xFFFFFFFF, _FIXED_LOG),
    "EnableBlockCache": ParameterRule(0, 1, _NO_CACHE),
    "HostRecordTTL": ParameterRule(0, 0xFFFFFFFF, _NO_DNS),
    "PublishPTRRecords": ParameterRule(0, 1, _NO_DNS),
    "RegisterAllProvidersIP": ParameterRule(0, 1, _NO_DNS),
}


class StoredParameter(Value):
    """A value that an operator has set. That of a disk does not apply to a later disk on the same LUN."""

    name: ParameterName
    value: int
    lun: LunId | None = None
    disk_id: ObjectId | None = None
