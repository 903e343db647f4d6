"""Derives the configuration of every process from a lab and from where its processes run.

The lab says what the cluster is. A `Deployment` adds the addresses and folders: `plan` has those of local processes and
guest nodes, and `container_configs` has those of containers.
"""

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from model.cluster.definition import ClusterDefinition, FileWitnessKind
from model.cluster.vocabulary import NodeId
from model.lab.lab import Lab, LabNode
from model.storage.scsi import Transport
from model.vms.guest_network import guest_initiator
from runtime.process.config import (
    ArrayConfig,
    GuestNetworkConfig,
    HostPort,
    LunMask,
    NodeConfig,
    PathConfig,
    SwitchConfig,
    WitnessConfig,
)


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeLocation:
    """Where a node runs. Peers reach it at `address`, and clients at the same port of the host `advertise`."""

    address: HostPort
    advertise: str
    data: Path
    genesis_marker: Path


@dataclass(frozen=True, slots=True, kw_only=True)
class Deployment:
    """Where the processes of one cluster run. `runtime.process.config` describes the fields that are passed on."""

    definition: Path
    bind: str
    buses: Mapping[str, HostPort]
    nodes: Mapping[NodeId, NodeLocation]
    array_host: str
    array_ports: tuple[int, ...]
    iscsi_ports: tuple[int, ...]
    """One portal for each array port, if any node uses iSCSI."""
    client_ports: Mapping[str, int]
    allow_chaos: bool
    power_loss_safe: bool = False
    """Whether the nodes and the array flush their files to the device.

    On one machine, flushing is of little use, because a power loss stops all processes anyway. It is also risky: a
    flush can take seconds while the machine copies a large file. Nodes send no heartbeats during a flush, so the whole
    cluster would lose quorum.
    """
    in_vms: bool = False
    """Whether the nodes are guests. The hosts' switch then forwards a node's address to whichever port it picks."""
    address_per_network: bool = False
    witness: HostPort | None = None
    """The server of the lab file's witness. It takes the place of an external account or directory."""
    witness_server: HostPort | None = None
    witness_servers: Path | None = None
    programs: Mapping[str, Path] = field(default_factory=dict)
    accelerator_file: Path | None = None
    guest_ports: Mapping[str, int] = field(default_factory=dict)
    added_ports: Path | None = None
    directory_port: int = 0
    rotate_logs: tuple[Path, ...] = ()
    renew: Path | None = None
    added_hosts: frozenset[NodeId] = frozenset()
    """The hosts that came after the lab was created. They get the database from the others, as a wiped host does."""
    first_guests: Mapping[str, str] | None = None
    """The result of `first_guests`, unless the lab is as it was created."""

    def node_config(self, lab: Lab, node: LabNode) -> NodeConfig:
        """Return the configuration of one of the lab's nodes."""
        location = self.nodes[node.id]
        paths = {}
        for index, name in enumerate(lab.paths):
            transport = lab.transport(node, index)
            ports = self.iscsi_ports if transport is Transport.ISCSI else self.array_ports
            paths[name] = PathConfig(transport, HostPort(self.array_host, ports[index]))
        return NodeConfig(
            definition=self.definition,
            node=node.id,
            data=location.data,
            genesis_marker=location.genesis_marker,
            lab_has_data=node.id in self.added_hosts,
            bind=self.bind,
            port=0 if self.in_vms else location.address.port,
            advertise=location.advertise,
            peers={peer: other.address for peer, other in self.nodes.items() if peer != node.id},
            buses=dict(self.buses),
            address_per_network=self.address_per_network,
            paths=paths,
            witness=self.witness,
            witness_account=lab.witness_account if self.witness is None else None,
            witness_directory=lab.witness_directory if self.witness is None else None,
            witness_server=self.witness_server,
            witness_servers=self.witness_servers,
            programs=dict(self.programs),
            accelerator_file=self.accelerator_file,
            in_vm=self.in_vms,
            power_loss_safe=self.power_loss_safe,
            allow_chaos=self.allow_chaos,
        )

    def array_config(self, lab: Lab, data: Path, portal_ports: tuple[int, ...] = ()) -> ArrayConfig:
        """Return the array's configuration. Without `portal_ports`, the portal for outside initiators stays closed."""
        luns = []
        masks = []
        for cluster in (lab, *lab.nested):  # each LUN is presented to the nodes of only one cluster
            luns += [(lun.id, lun.blocks) for lun in cluster.luns]
            own = {lun.id for lun in cluster.luns}.difference(*lab.guest_luns.values())
            masks.append(LunMask(tuple(sorted(own)), cluster.initiators()))
        for vm, given in lab.guest_luns.items():
            masks.append(LunMask(tuple(sorted(given)), (guest_initiator(vm),)))
        chap = None
        if lab.portal is not None and portal_ports:
            masks.append(LunMask(lab.portal.luns, lab.portal.initiators))
            chap = lab.portal.chap
        return ArrayConfig(
            data=data,
            bind=self.bind,
            ports=self.array_ports,
            iscsi_ports=(*self.iscsi_ports, *portal_ports),
            metrics_port=lab.metrics_port or None,
            luns=tuple(luns),
            keep_sizes=True,  # `hvc volume grow` makes a LUN larger than it is in the lab file
            masks=tuple(masks),
            replace_masks=True,
            guest_luns=lab.guest_luns,
            chap=chap,
            write_cache="on" if lab.write_cache else "off",
            aptpl=lab.aptpl,
            power_loss_safe=self.power_loss_safe,
            allow_chaos=self.allow_chaos,
        )

    def switch_config(self, lab: Lab, cluster_id: str) -> SwitchConfig:
        """Return the configuration of the cluster's virtual switch."""
        return SwitchConfig(
            cluster_id=cluster_id,
            bind=self.bind,
            buses=dict(self.buses),
            nodes={node: HostPort(location.advertise, location.address.port) for node, location in self.nodes.items()},
            ports=dict(self.client_ports),
            guests=self._guest_network(lab) if lab.real_vms or self.first_guests else None,
            added_ports=self.added_ports,
            directory_port=self.directory_port,
            rotate_logs=self.rotate_logs,
            renew=self.renew,
        )

    def _guest_network(self, lab: Lab) -> GuestNetworkConfig:
        networks = {vm.name: vm.role.vm.network for vm in lab.real_vms}
        if self.first_guests is not None:
            networks = {vm: networks.get(vm, network) for vm, network in self.first_guests.items()}
        return GuestNetworkConfig(
            networks=networks,
            ports=dict(self.guest_ports),
            floating=lab.floating_addresses,
            initiators=tuple(lab.guest_luns),
            array=HostPort(self.array_host, self.array_ports[0]) if lab.guest_luns else None,
            paths=lab.paths if lab.guest_luns else (),
        )


def first_guests(initial: ClusterDefinition) -> dict[str, str]:
    """Return the networks of the real VMs that a lab was created with. Their IP addresses follow from this order."""
    return {group.name: group.vm.network for group in initial.groups if group.vm.is_real}


def witness_config(
    kind: FileWitnessKind | None, data: Path, address: HostPort, *, power_loss_safe: bool = False
) -> WitnessConfig:
    """Return the configuration of a witness server. Without a `kind`, it serves shares, and blobs on the next port.

    It needs no `Deployment`, because a witness can be added to a running lab.
    """
    return WitnessConfig(
        kind="both" if kind is None else kind.value,
        data=data,
        bind=address.host,
        port=address.port,
        power_loss_safe=power_loss_safe,
    )


def nested_program(arguments: Sequence[str], log: Path, *, adoptable: bool = True) -> bytes:
    """Return the program file that makes a VM run `hvc --module node` with these arguments."""
    program = {"driver": "node", "arguments": arguments, "log": str(log), "adoptable": adoptable}
    return json.dumps(program, indent=1).encode()
