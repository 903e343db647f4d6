"""The addresses of a node's peers, which follow its configuration file (decision 0079)."""

from collections.abc import Mapping
from pathlib import Path

from model.cluster.vocabulary import NodeId
from runtime.process import config, logs
from runtime.process.config import BadConfig, NodeConfig


class KnownPeers:
    """The nodes from which a node accepts messages: itself, and those that it has an address for.

    An unknown sender may be a host that `hvc up` has just added, so `file` is then read again if it has changed.
    """

    def __init__(self, node: NodeId, addresses: Mapping[NodeId, tuple[str, int]], file: Path | None = None) -> None:
        self._node = node
        self._file = file
        self._stamp: tuple[int, int] | None = None
        self.addresses = dict(addresses)
        """Each peer's gRPC address. This object is updated in place, and never loses a peer."""

    def __contains__(self, node: object) -> bool:
        if node == self._node or node in self.addresses:
            return True
        self._reload()
        return node in self.addresses

    def _reload(self) -> None:
        if self._file is None:
            return
        try:
            status = self._file.stat()
        except OSError:
            return  # the lab is being removed
        stamp = (status.st_ino, status.st_mtime_ns)
        if stamp == self._stamp:
            return
        self._stamp = stamp
        try:
            peers = config.load(NodeConfig, self._file).peers
        except BadConfig as error:
            logs.get().warning("cannot read the addresses of new hosts", error=str(error))
            return
        for peer in peers.keys() - self.addresses.keys():
            self.addresses[peer] = peers[peer]
            logs.get().info("new peer", peer=peer)
