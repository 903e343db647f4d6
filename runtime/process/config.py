"""The configuration of each kind of lab process, which the process reads from the JSON file that --config names.

`orchestrator.launch.deployment` derives these values from a lab. What differs between two starts of one process, such
as --force-quorum or --ready-fd, is a flag instead. A configuration holds no secret, only the names of files that do.
"""

import argparse
import os
from pathlib import Path
from typing import Annotated, ClassVar, Final, Literal, NamedTuple, TypeAlias

import msgspec

from model.cluster.vocabulary import LunId, NodeId, PathName
from model.storage.scsi import Transport
from model.vms.guest_network import FloatingAddress

from . import durable_files
from .ports import LOOPBACK

OPTION: Final = "--config"
TARGET_NAME: Final = "iqn.2026-01.lab.hvcluster:array"
COPY_INITIATOR_PREFIX: Final = "iqn.2026-01.lab.hvcluster:export-"
"""Imports and exports present a LUN to such a name while they run, and the array may restart meanwhile."""

PortNumber: TypeAlias = Annotated[int, msgspec.Meta(ge=0, le=65535)]
"""A server that is given port 0 picks a free one."""


class BadConfig(Exception):
    """A configuration is unreadable or invalid. The message has one problem per line."""


class HostPort(NamedTuple):
    host: Annotated[str, msgspec.Meta(min_length=1)]
    port: PortNumber


class PathConfig(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A node's path to the array."""

    transport: Transport
    address: HostPort


class LunMask(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Presents LUNs to initiators. The name "*" matches every initiator."""

    luns: tuple[LunId, ...]
    initiators: tuple[str, ...]


class GuestNetworkConfig(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True):
    """What a lab file says about the network of its real VMs."""

    networks: dict[str, str] = msgspec.field(default_factory=dict)
    """The initial network of each real VM. The VMs get their addresses in this order."""
    ports: dict[str, PortNumber] = msgspec.field(default_factory=dict)
    """The switch's ports that it may not choose itself, by `guest_port_name`."""
    floating: tuple[FloatingAddress, ...] = ()
    initiators: tuple[str, ...] = ()
    """The VMs that may reach `array`, which has a portal on each of `paths`."""
    array: HostPort | None = None
    paths: tuple[PathName, ...] = ()


class ProcessConfig(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True):
    """The configuration of the process `hvc --module MODULE`, whose servers listen on the host `bind`."""

    MODULE: ClassVar[str]

    bind: str = LOOPBACK


class NodeConfig(ProcessConfig, frozen=True, kw_only=True):
    """A host, or a node of a guest cluster."""

    MODULE = "node"

    definition: Path
    node: NodeId
    data: Path
    genesis_marker: Path
    """A file outside `data`. If it exists, an empty `data` is a wiped disk, not a new one."""
    lab_has_data: bool = False
    """The array has data of this lab, so an empty `data` is a wiped disk even if the marker was lost with it."""
    port: PortNumber = 0
    advertise: str = LOOPBACK
    """The host at which clients reach this node and its VMs."""
    peers: dict[NodeId, HostPort] = msgspec.field(default_factory=dict)
    buses: dict[str, HostPort] = msgspec.field(default_factory=dict)
    address_per_network: bool = False
    """Whether peers call this node at the address from which it reaches each broker, as in a container."""
    paths: dict[PathName, PathConfig] = msgspec.field(default_factory=dict)
    target: str = TARGET_NAME
    chap: Path | None = None
    """A file with the line "NAME SECRET" for this node, and optionally "=NAME SECRET" for the array."""
    witness: HostPort | None = None
    """The server of the file share or cloud witness that the cluster was created with."""
    witness_account: Path | None = None
    """In place of `witness`: a file with the connection string of a blob service."""
    witness_directory: Path | None = None
    """In place of `witness`: a directory that every node has mounted."""
    witness_server: HostPort | None = None
    """The server of all witnesses that are added later."""
    witness_servers: Path | None = None
    """In place of `witness_server`: a directory with a file for each witness, which holds its server's HOST:PORT."""
    programs: dict[str, Path] = msgspec.field(default_factory=dict)
    """The program file of each VM that runs one."""
    accelerator_file: Path | None = None
    """Real VMs use KVM if this file contains "kvm"."""
    in_vm: bool = False
    """Whether this is a guest node, which saves its state to the journal service at $HVC_DISK."""
    power_loss_safe: bool = True
    allow_chaos: bool = False
    health_file: Path | None = None
    """Where the node reports its membership to Docker's health check."""


class ArrayConfig(ProcessConfig, frozen=True, kw_only=True):
    """The array. `hvc --module san --help` describes the fields."""

    MODULE = "san"

    data: Path
    name: str = TARGET_NAME
    ports: tuple[PortNumber, ...] = (0,)
    iscsi_ports: tuple[PortNumber, ...] = ()
    metrics_port: PortNumber | None = None
    luns: tuple[tuple[LunId, int], ...] = ()
    """Each LUN with its size in blocks."""
    keep_sizes: bool = False
    masks: tuple[LunMask, ...] = ()
    replace_masks: bool = False
    """Whether the LUNs in `masks` are hidden from the initiators that `masks` no longer names."""
    guest_luns: dict[str, frozenset[LunId]] = msgspec.field(default_factory=dict)
    """The only LUNs that the guest of each VM can reach through the switch."""
    targets: tuple[tuple[str, frozenset[LunId]], ...] = ()
    removable: frozenset[LunId] = frozenset()
    thick: frozenset[LunId] = frozenset()
    chap: Path | None = None
    write_cache: Literal["on", "off"] = "off"
    aptpl: bool = True
    power_loss_safe: bool = True
    allow_chaos: bool = False


class WitnessConfig(ProcessConfig, frozen=True, kw_only=True):
    """A witness server. `hvc --module san.witness --help` describes the fields."""

    MODULE = "san.witness"

    data: Path
    kind: Literal["file-share", "cloud", "both"] = "file-share"
    port: PortNumber = 0
    account: Path | None = None
    power_loss_safe: bool = True


class SwitchConfig(ProcessConfig, frozen=True, kw_only=True):
    """The virtual switch of one cluster."""

    MODULE = "orchestrator.switch"

    cluster_id: str
    buses: dict[str, HostPort]
    nodes: dict[NodeId, HostPort]
    ports: dict[str, PortNumber]
    """The client port of each VM and role of the lab file."""
    guests: GuestNetworkConfig | None = None
    added_ports: Path | None = None
    """If set, other VMs get ports too, which are listed in this file."""
    directory_port: PortNumber = 0
    """If set, that list is served on this port, and added VMs get the ports that follow it."""
    rotate_logs: tuple[Path, ...] = ()
    """Folders in which every *.log is rotated."""
    renew: Path | None = None
    """The folder of the certificates to renew when they are due."""


def encode(config: ProcessConfig) -> bytes:
    """Return the contents of a configuration's file."""
    return msgspec.json.format(msgspec.json.encode(config, enc_hook=os.fspath)) + b"\n"


def save(file: Path, config: ProcessConfig) -> None:
    """Write a configuration atomically. Raises OSError."""
    durable_files.write(file, encode(config), power_loss_safe=False)


def load[Config: ProcessConfig](kind: type[Config], file: Path) -> Config:
    """Read a configuration. Raises BadConfig."""
    remedy = "`hvc up` and `docker compose up` write it when they start a lab"
    try:
        return msgspec.json.decode(file.read_bytes(), type=kind, dec_hook=_decode_path)
    except OSError as error:
        raise BadConfig(f"cannot read {file}: {error.strerror}; {remedy}") from None
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise BadConfig(f"{file} is not a valid {kind.__name__}: {error}; {remedy}") from None


def add_argument(parser: argparse.ArgumentParser, kind: type[ProcessConfig], *, required: bool = True) -> None:
    """Add the --config option."""
    text = f"JSON file with the fields of {kind.__name__} (runtime/process/config.py); a lab has one for each process"
    parser.add_argument(OPTION, type=Path, required=required, metavar="FILE", help=text)


def from_arguments[Config: ProcessConfig](kind: type[Config], arguments: argparse.Namespace) -> Config:
    """Return the configuration in --config, if any, with the flags that were given applied to it. Raises BadConfig.

    A flag sets the field that its `dest` names. Its default must be None, so that only the field has a default.
    """
    values = {} if arguments.config is None else msgspec.structs.asdict(load(kind, arguments.config))
    for field in msgspec.structs.fields(kind):
        given = getattr(arguments, field.name, None)
        if given is not None:
            values[field.name] = given
        elif field.required and field.name not in values:
            raise BadConfig(f"specify --{field.name} or {OPTION}")
    try:
        return msgspec.convert(values, kind, dec_hook=_decode_path)
    except msgspec.ValidationError as error:
        raise BadConfig(f"invalid option: {error}; see --help") from None


def _decode_path(_kind: type, text: str) -> Path:
    return Path(text)
