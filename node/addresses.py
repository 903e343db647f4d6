"""The addresses of everything that a node connects to."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from model.cluster.vocabulary import NodeId, PathName
from model.storage.scsi import Transport
from runtime.iscsi.chap import ChapCredentials

from .net.witness_client import WitnessAddress


@dataclass(frozen=True, slots=True)
class NodeAddresses:
    """The addresses a node uses. `advertise` is the host at which others reach its VMs and gRPC server."""

    peers: Mapping[NodeId, tuple[str, int]]
    buses: Mapping[str, tuple[str, int]]
    paths: Mapping[PathName, tuple[str, int]]
    guest_bind: str
    advertise: str
    target: str
    address_per_network: bool = False
    """Whether peers have another address on each cluster network, which they announce there."""
    witness: WitnessAddress | None = None
    """The file share or cloud witness that the cluster was created with, if any."""
    transports: Mapping[PathName, Transport] = field(default_factory=dict)
    """Paths not listed use Fibre Channel."""
    credentials: ChapCredentials | None = None
    """This node's iSCSI CHAP credentials."""
    vm_run: int = 0
    """The fencing token of a guest node's VM, or 0 for a host. Each VM instance has its own initiator ports."""
    witness_servers: Path | tuple[str, int] | None = None
    """The server of all added witnesses, or a directory with a file for each that has its server's HOST:PORT."""
    config_file: Path | None = None
    """The node's configuration, in which the hosts that are added later appear."""
