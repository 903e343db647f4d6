"""Cluster networks, the adapters that they lie on, and the order in which traffic takes them (decision 0075).

All hosts are alike. Source of the roles and metrics: Microsoft, "Designating a Preferred Network for Cluster Shared
Volumes Communication" (ff182335).
"""

from collections.abc import Iterable, Mapping, Sequence
from enum import Enum
from functools import lru_cache
from typing import Final, Literal, TypeAlias

from model.values import Value

BUS_LETTERS: Final = tuple("ABCDEFGHIJKLMNOPQRSTUVWXYZ")
"""Each network has one broker, or bus, whose letter follows from the network's position in the lab file."""
MAX_NETWORKS: Final = len(BUS_LETTERS)
MAX_CABLES: Final = 8
"""The most adapters in a Switch Embedded Team."""
MAX_METRIC: Final = 0xFFFFFFFF
NETWORK_PREFIX: Final = "Cluster Network "
"""A network that the lab file does not name has this prefix and its letter."""
GBIT_BYTES: Final = 125_000_000


class NetworkRole(Enum):
    """What a cluster network carries. The values are those of `Get-ClusterNetwork`."""

    NONE = 0
    CLUSTER = 1
    CLUSTER_AND_CLIENT = 3

    @property
    def windows_name(self) -> str:
        """The name that PowerShell prints, such as ClusterAndClient."""
        return self.name.title().replace("_", "")


RoleName: TypeAlias = Literal["none", "cluster", "cluster-and-client"]
ROLE_NAMES: Final[Mapping[NetworkRole, RoleName]] = {
    NetworkRole.NONE: "none",
    NetworkRole.CLUSTER: "cluster",
    NetworkRole.CLUSTER_AND_CLIENT: "cluster-and-client",
}
"""The roles as commands and lab files write them."""


class Adapter(Value):
    """A host's network adapter, or a team if it has several cables. `cable_bytes_per_s` is 0 for no limit."""

    name: str
    cable_bytes_per_s: int = 0
    cables: int = 1

    @property
    def bytes_per_s(self) -> int:
        """The speed of all cables together, or 0."""
        return self.cable_bytes_per_s * self.cables


class ClusterNetwork(Value):
    """A cluster network. Operators can change all of it but `bus`, `adapter`, `migration_bytes_per_s` and `carries`.

    Attributes:
        metric: None is AutoMetric.
        live_migration: False if the network is in MigrationExcludeNetworks.
        migration_rank: Its position in MigrationNetworkOrder, from 1. Networks with 0 follow those with a position.
        migration_bytes_per_s: The limit on all of a host's live migrations on this network, or 0.
        carries: The other links that lie on it, such as "witness", "array:A" and "network:Production".
    """

    bus: str
    name: str
    adapter: Adapter
    role: NetworkRole = NetworkRole.CLUSTER_AND_CLIENT
    metric: int | None = None
    description: str = ""
    live_migration: bool = True
    migration_rank: int = 0
    migration_bytes_per_s: int = 0
    carries: tuple[str, ...] = ()

    @property
    def is_enabled(self) -> bool:
        """Whether it carries heartbeats and other traffic between nodes."""
        return self.role is not NetworkRole.NONE

    @property
    def is_in_use(self) -> bool:
        """Whether anything fails with it."""
        return self.is_enabled or bool(self.carries)

    @property
    def allows_clients(self) -> bool:
        return self.role is NetworkRole.CLUSTER_AND_CLIENT

    @property
    def effective_metric(self) -> int:
        """The metric that was set, or else the automatic one. Windows prefers the lowest for cluster traffic.

        The automatic one fits the published values of Windows Server 2012 R2, such as 70384 and 30240.
        """
        if self.metric is not None:
            return self.metric
        base = 30_400 if self.role is NetworkRole.CLUSTER else 70_400
        gbit = max(1, self.adapter.bytes_per_s // GBIT_BYTES)
        return base - 16 * gbit + BUS_LETTERS.index(self.bus)

    @property
    def title(self) -> str:
        """The name for messages, with the letter that commands take."""
        return self.name if self.name == NETWORK_PREFIX + self.bus else f"{self.name} ({self.bus})"

    @property
    def short_title(self) -> str:
        """The `title` for a message that already has the word "network"."""
        return self.bus if self.name == NETWORK_PREFIX + self.bus else self.title


def own_network(position: int, name: str, role: NetworkRole = NetworkRole.CLUSTER_AND_CLIENT) -> ClusterNetwork:
    """Return a lab's network number `position`, from 0, on an adapter of its own."""
    return ClusterNetwork(BUS_LETTERS[position], name, Adapter(name), role)


DEFAULT_NETWORKS: Final = (
    own_network(0, f"{NETWORK_PREFIX}A"),
    own_network(1, f"{NETWORK_PREFIX}B", NetworkRole.CLUSTER),
)
"""The networks of a lab file that lists none."""


def are_default(networks: Iterable[ClusterNetwork]) -> bool:
    """Return True for the networks of a lab file that lists none, whatever an operator has changed since."""
    return [network.adapter for network in networks] == [network.adapter for network in DEFAULT_NETWORKS]


def client_network(networks: Iterable[ClusterNetwork]) -> ClusterNetwork:
    """Return the first network that allows clients, or else the first."""
    return min(networks, key=lambda network: not network.allows_clients)


def heartbeat_networks(networks: Iterable[ClusterNetwork]) -> dict[str, str]:
    """Return the Docker network of each bus. It stands for an adapter, so disconnecting it fails all buses on that."""
    found: dict[str, str] = {}
    for on_adapter in by_adapter(networks).values():
        found |= dict.fromkeys(buses_of(on_adapter), f"heartbeat-{on_adapter[0].bus.lower()}")
    return dict(sorted(found.items()))


def networks_named(networks: Sequence[ClusterNetwork], name: str) -> list[ClusterNetwork]:
    """Return the network with this name, letter or broker (`bus-a`), or all on a Docker network (`heartbeat-a`)."""
    name = name.lower()
    in_docker = heartbeat_networks(networks)
    return (
        [network for network in networks if network.name.lower() == name]
        or [network for network in networks if network.bus.lower() == name.removeprefix("bus-")]
        or [network for network in networks if in_docker[network.bus] == name]
    )


def is_other_letter(name: str, bus: str) -> bool:
    """Return True if commands would take this name of the network `bus` for the letter of another."""
    return name.upper() in BUS_LETTERS and name.upper() != bus


class NetworkOrder(Value):
    """The cluster networks by their bus, most preferred first: for Raft and redirected I/O, and for live migration."""

    cluster: tuple[str, ...] = ()
    migration: tuple[str, ...] = ()


@lru_cache
def order_of(networks: tuple[ClusterNetwork, ...]) -> NetworkOrder:
    """Return the enabled networks by metric. Without ranks, live migration takes the one for cluster traffic last."""
    enabled = [network for network in networks if network.is_enabled]
    by_metric = sorted(enabled, key=lambda network: network.effective_metric)
    for_migration = [network for network in (*by_metric[1:], *by_metric[:1]) if network.live_migration]
    for_migration.sort(key=lambda network: (not network.migration_rank, network.migration_rank))
    return NetworkOrder(buses_of(by_metric), buses_of(for_migration))


def buses_of(networks: Iterable[ClusterNetwork]) -> tuple[str, ...]:
    """Return the letters of some networks."""
    return tuple(network.bus for network in networks)


def by_adapter(networks: Iterable[ClusterNetwork]) -> dict[Adapter, list[ClusterNetwork]]:
    """Return the networks on each adapter."""
    found: dict[Adapter, list[ClusterNetwork]] = {}
    for network in networks:
        found.setdefault(network.adapter, []).append(network)
    return found


def only_heartbeat_adapter(networks: Iterable[ClusterNetwork]) -> Adapter | None:
    """Return the adapter that carries all heartbeats, or None if they take several."""
    first, *others = by_adapter(network for network in networks if network.is_enabled)
    return None if others else first
