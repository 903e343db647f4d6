"""The networks that a node uses, which follow from their roles (decision 0075).

The roles are in the database, which needs a network. A node that has missed a change may therefore have disabled every
network that the others use. So it listens on all of them, and also uses one on which a peer with newer roles is heard.
"""

from typing import NamedTuple

from model.cluster.force_epochs import first_fencing_token
from model.cluster.networks import NetworkOrder
from model.cluster.properties import Timing
from model.cluster.settings import ClusterSettings
from model.cluster.vocabulary import Instant


class _Adoption(NamedTuple):
    """When a network last carried a heartbeat with newer roles, and the version of those."""

    heard_at: Instant
    version: int


class NetworksInUse:
    """The enabled networks, and those adopted from peers. An adoption lasts for a detection time after a heartbeat."""

    def __init__(self, timing: Timing) -> None:
        self._timing = timing
        self._settings: ClusterSettings | None = None
        self._disabled: tuple[str, ...] = ()
        self._adopted: dict[str, _Adoption] = {}
        self.version = 0
        """Orders the roles in two databases. Those of a later force epoch are newer, however few their changes."""
        self.order = NetworkOrder()
        self.unused: tuple[str, ...] = ()
        """The networks on which this node sends nothing."""

    def update(self, now: Instant, settings: ClusterSettings, epoch: int) -> None:
        """Follow the database, which is in `epoch`. Call this at the start, and then once per heartbeat interval."""
        version = first_fencing_token(epoch) + settings.roles_version
        if settings is self._settings and version == self.version and not self._adopted:
            return
        self._settings = settings
        self.version = version
        self._disabled = tuple(network.bus for network in settings.networks if not network.is_enabled)
        for network, adoption in tuple(self._adopted.items()):
            is_recent = now - adoption.heard_at < self._timing.detection
            if not is_recent or adoption.version <= self.version or network not in self._disabled:
                del self._adopted[network]
        enabled = settings.network_order()
        self.order = NetworkOrder((*enabled.cluster, *sorted(self._adopted)), enabled.migration)
        self.unused = tuple(network for network in self._disabled if network not in self._adopted)

    def admit(self, now: Instant, network: str, version: int) -> bool:
        """Return True if a heartbeat counts. `version` is its sender's."""
        if network not in self._disabled:
            return True
        if version > self.version:
            self._adopted[network] = _Adoption(now, version)
        return network in self._adopted
