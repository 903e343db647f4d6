"""This node's own links to the cluster networks, and whether an IP Address can use them.

Source: the text of event 1223, and Microsoft's "Cluster IP address resources fail on both nodes of a two-node, two-site
cluster when one node disconnects from the public cluster VLAN".
"""

from typing import NamedTuple

from model.cluster.resources import ResourceDefinition
from node.core.database.context import NodeContext


class AddressProblem(NamedTuple):
    """Why an IP Address cannot be online on this node. If the network's role `forbids` it, no node can have it."""

    reason: str
    forbids: bool


class Interfaces:
    """`disconnected` has the letters of the networks to which the shell reports no link."""

    def __init__(self, context: NodeContext) -> None:
        self._context = context
        self.disconnected: tuple[str, ...] = ()

    def address_problem(self, resource: ResourceDefinition) -> AddressProblem | None:
        """Return None unless the resource is an IP Address that cannot use its network."""
        return self.problem_on(resource.bus)

    @property
    def lacks_client_link(self) -> bool:
        """Whether this node has no link to the network of the cluster's own address."""
        return bool(self.disconnected) and self._context.database().settings.client_bus in self.disconnected

    def problem_on(self, bus: str) -> AddressProblem | None:
        """Return why an IP Address cannot use a network, or None if it can or there is no such network."""
        context = self._context
        network = next((network for network in context.database().settings.networks if network.bus == bus), None)
        if network is None:
            return None
        if not network.allows_clients:
            return AddressProblem(f"the network {network.short_title} does not allow clients", forbids=True)
        if bus in self.disconnected:
            host = context.out.name(context.me)
            return AddressProblem(f"{host} has no link to the network {network.short_title}", forbids=False)
        return None
