"""A running node learns the address of a new host from its configuration file."""

from pathlib import Path

from model.cluster.vocabulary import NodeId
from node.net.known_peers import KnownPeers
from node.net.routes import PeerRoutes
from runtime.process import config
from runtime.process.config import HostPort, NodeConfig

ME, OLD, NEW = NodeId(1), NodeId(2), NodeId(3)


def test_unknown_sender_is_accepted_once_the_file_has_its_address(tmp_path: Path) -> None:
    file = tmp_path / "node.json"
    known = KnownPeers(ME, {OLD: ("old", 1)}, file)
    routes = PeerRoutes(known.addresses)
    assert NEW not in known, "there is no file"
    file.write_text("{")
    assert NEW not in known, "the file is damaged"
    peers = {NEW: HostPort("new", 2)}
    config.save(file, NodeConfig(definition=file, node=ME, data=file, genesis_marker=file, peers=peers))
    assert [node for node in range(5) if node in known] == [ME, OLD, NEW]
    assert routes.address(NEW, "A") == ("new", 2)
