"""Operations on the settings of a cluster: descriptions, networks and stored parameters."""

from typing import Annotated

from model.cluster.networks import MAX_METRIC, MAX_NETWORKS, RoleName
from model.cluster.parameters import DISK_PARAMETER, PARAMETERS, ParameterName

from .definition import Operation, Ref, Spec, usage


class SetDescription(Operation):
    """Set the description of a node, group, resource or network, or else of the cluster.

    A node and a network together name that node's network interface. A description is removed with its object.

    Raises:
        NOT_FOUND: The lab has no such object.
        REFUSED: The node is not in the cluster, or the cluster has no quorum.
        USAGE: More than one object is named.
    """

    text: Annotated[str, "The description. If empty, the object has none."]
    node: Annotated[str | None, Ref.NODE, "A node's name or id."] = None
    group: Annotated[str | None, Ref.ANY_GROUP, "The name of a VM or another group."] = None
    resource: Annotated[str | None, Ref.ANY_RESOURCE, "The name of a resource."] = None
    network: Annotated[str | None, Ref.CLUSTER_NETWORK, "The name of a cluster network."] = None

    SPEC = Spec("cluster", "set description", {"text": "payroll", "group": "D1"})

    def _check_combination(self) -> None:
        host = self.network if self.node is None else self.node
        if sum(name is not None for name in (host, self.group, self.resource)) > 1:
            raise usage("a description belongs to one object", "name one node, group, resource or network")

    def subject(self) -> str:
        """Return the object's name for messages."""
        node = f"node {self.node}" if self.node and self.node.isdecimal() else self.node
        names = (node, self.group, self.resource, self.network)
        return " - ".join(name for name in names if name is not None) or "the cluster"


class SetNetwork(Operation):
    """Change the name, role or metric of a cluster network, or its use for live migration.

    Heartbeats take every network whose role is not `none`, and cluster traffic the one with the lowest metric. Live
    migration takes the networks by rank, and then by metric with the lowest last. The Cluster IP Address fails while
    its network does not allow clients.

    Raises:
        NOT_FOUND: The lab has no such network.
        REFUSED: Another network has that name, no network would carry heartbeats, or the cluster has no quorum.
        USAGE: No setting was given, or a value is invalid.
    """

    name: Annotated[str, Ref.CLUSTER_NETWORK, "The network's current name (case-insensitive)."]
    new_name: Annotated[str | None, Ref.NEW, "Its new name."] = None
    role: Annotated[RoleName | None, "What it carries."] = None
    metric: Annotated[int | None, "Its metric. Setting it turns `auto_metric` off."] = None
    auto_metric: Annotated[bool | None, "Whether the metric follows from the role and the speed."] = None
    live_migration: Annotated[bool | None, "Whether live migration may use it."] = None
    migration_rank: Annotated[int | None, "Its place among the networks for live migration, from 1; 0 for none."] = None

    SPEC = Spec("cluster", "set network", {"name": "Cluster Network B", "metric": 900})

    def _check_combination(self) -> None:
        if len(self.values()) == 1:
            raise usage("no setting was given", "see `hvc set network --help`")
        if self.new_name is not None and not (self.new_name.strip() and self.new_name.isprintable()):
            raise usage(f"a network cannot be named {self.new_name!r}", "use printable characters")
        if self.metric is not None and not 0 <= self.metric <= MAX_METRIC:
            raise usage(f"{self.metric} is not a valid metric", f"use 0 to {MAX_METRIC}")
        if self.migration_rank is not None and not 0 <= self.migration_rank <= MAX_NETWORKS:
            raise usage(f"{self.migration_rank} is not a valid rank", f"use 0 to {MAX_NETWORKS}")


class SetParameter(Operation):
    """Store a property that scripts set and read, but that has no effect on a lab.

    Raises:
        NOT_FOUND: The cluster has no such disk.
        REFUSED: The cluster has no quorum.
        USAGE: The value is out of range, or `disk` does not fit the property.
    """

    name: Annotated[ParameterName, "The property's name in Windows Server."]
    value: Annotated[int | None, "Its value. Default: that of Windows Server."] = None
    disk: Annotated[str | None, Ref.DISK, "For EnableBlockCache, the name or LUN of a disk or volume."] = None

    SPEC = Spec("cluster", "set parameter", {"name": "BlockCacheSize", "value": 512})

    def _check_combination(self) -> None:
        rule = PARAMETERS[self.name]
        if self.value is not None and not rule.minimum <= self.value <= rule.maximum:
            raise usage(f"{self.value} is out of range for {self.name}", f"use {rule.minimum} to {rule.maximum}")
        if self.name == DISK_PARAMETER and self.disk is None:
            raise usage(f"{self.name} belongs to a disk", "name the disk")
        if self.name != DISK_PARAMETER and self.disk is not None:
            raise usage(f"{self.name} does not belong to a disk", "omit the disk")
