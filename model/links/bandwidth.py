"""The speed of a host's live migrations, as its adapters and the limits of its networks allow it."""

from model.cluster.definition import ClusterDefinition
from model.cluster.networks import Adapter, ClusterNetwork
from model.cluster.vocabulary import US_PER_S


class MigrationBandwidth:
    """The queues in which the migrations that one host sends take turns. Speeds follow the lab's time scale."""

    def __init__(self, cluster: ClusterDefinition) -> None:
        self._networks = {network.bus: network for network in cluster.cluster_networks}
        self._time_scale = cluster.properties.time_scale
        self._busy_until: dict[Adapter | ClusterNetwork, int] = {}

    def has_speed(self, bus: str) -> bool:
        """Return True if the lab file states the speed of a network's adapter."""
        return bus in self._networks and self._networks[bus].adapter.bytes_per_s > 0

    def reserve(self, bus: str, size: int, now: int) -> int:
        """Queue `size` bytes on a network, and return the microseconds until they are sent. `bus` may be ""."""
        network = self._networks.get(bus)
        if network is None:
            return 0
        on_adapter = self._queue(network.adapter, network.adapter.bytes_per_s, size, now)
        within_limit = self._queue(network, network.migration_bytes_per_s, size, now)
        return max(on_adapter, within_limit)

    def _queue(self, queue: Adapter | ClusterNetwork, bytes_per_s: int, size: int, now: int) -> int:
        if not bytes_per_s:
            return 0
        sending_us = round(size * US_PER_S * self._time_scale / bytes_per_s)
        self._busy_until[queue] = max(self._busy_until.get(queue, 0), now) + sending_us
        return self._busy_until[queue] - now
