"""Parses and validates the command line of a node process. All errors are reported together."""

from __future__ import annotations

import argparse
import os
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Final, TypeVar

from model.cluster.definition import ClusterDefinition, FileWitnessKind
from model.cluster.vocabulary import MAX_NODES, NodeId, PathName
from model.formats import canonical_json
from model.lab import blob_account
from model.storage.isid import MAX_PATH_NAME, is_encodable
from model.storage.scsi import Transport
from runtime.iscsi import chap_secrets
from runtime.iscsi.chap import Credentials
from runtime.process import logs, loop, parent, ports, ready, termination
from runtime.security.credentials import add_argument as add_credentials

from .addresses import TARGET_NAME, Addresses
from .core.quorum.force_quorum import Start
from .guest import program
from .guest.program import ProgramFile
from .net.witness_client import WitnessAddress

STOP_TIMEOUT_S = 30.0
T = TypeVar("T")

DESCRIPTION = """\
Run the cluster service of one Hyper-V node, and the VMs that the node hosts.

The node reads the cluster's configuration from --definition, and the addresses of peers and buses from the command
line. It is ready as soon as its gRPC server listens, and then joins or forms the cluster (see the service state in its
status)."""

EPILOG = """\
example:
  hvc --module node --definition lab/cluster.json --node 1 --data lab/hv1 --genesis-marker lab/genesis/hv1 \\
      --bind 127.0.0.1:7001 --peer 2=127.0.0.1:7002 --peer 3=127.0.0.1:7003 \\
      --bus A=127.0.0.1:1883 --bus B=127.0.0.1:1884 --path A=127.0.0.1:7100

signals: the first SIGTERM or SIGINT stops the node gracefully (its VMs are moved first, if possible within
--stop-timeout); a second one exits immediately.

exit status: 0 the node left the cluster or was stopped; 2 invalid arguments or definition, or quorum cannot be forced;
3 the port is in use; 65 the saved state is corrupt (the message names the file and how to recover); 70 internal error;
74 the saved state could not be written."""


class BadOptions(Exception):
    """Invalid arguments. The message has one error per line."""


@dataclass(frozen=True, slots=True)
class Options:
    """Validated command-line options."""

    definition: ClusterDefinition
    node: NodeId
    data: Path
    marker: Path
    rejoin_empty: bool
    power_loss_safe: bool
    start: Start
    bind: tuple[str, int]
    addresses: Addresses
    allow_chaos: bool
    stop_timeout_s: float
    log: Path | None
    log_level: logs.Level
    loop: loop.Loop
    ready_fd: int | None
    ready_file: Path | None
    die_with_parent: int | None
    parent_fd: int | None
    programs: Mapping[str, ProgramFile]
    system_disk: str
    accelerator_file: Path | None


def build_parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="hvc --module node",
        description=DESCRIPTION,
        epilog=EPILOG,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add = parser.add_argument
    add("--definition", type=Path, required=True, metavar="FILE", help="cluster definition (JSON)")
    add("--node", type=int, required=True, metavar="ID", help="id of this node in the definition")
    add("--data", type=Path, required=True, metavar="DIR", help="directory for the saved state and fact log")
    add(
        "--genesis-marker",
        type=Path,
        required=True,
        metavar="FILE",
        help="marker file outside DIR; if it exists, an empty DIR is treated as a wiped disk, not a new one",
    )
    add(
        "--power-loss-safe",
        action=argparse.BooleanOptionalAction,
        default=True,
        help=(
            "sync every save to disk, which also delays heartbeats; otherwise saves survive a killed process "
            "but may not survive a power failure"
        ),
    )
    _add_start_modes(parser)
    _add_network_options(parser)
    _add_storage_options(parser)
    add("--guest-bind", default=ports.LOOPBACK, metavar="HOST", help="host on which VMs listen (%(default)s)")
    add("--advertise", metavar="HOST", help="host at which others reach this node and its VMs (default: --guest-bind)")
    text = "program to run in a VM (repeatable); use the same file on every node"
    add("--program", type=parse_program, action="append", default=[], metavar="VM=FILE", help=text)
    text = "run as a guest node and save its state to the VM's journal service at URL (default: $HVC_DISK)"
    add("--system-disk", nargs="?", const="", metavar="URL", help=text)
    add("--accelerator-file", type=Path, metavar="FILE", help="real VMs use KVM if this file contains kvm")
    add("--allow-chaos", action="store_true", help="enable the fault injection service")
    add(
        "--stop-timeout",
        type=float,
        default=STOP_TIMEOUT_S,
        metavar="S",
        help="time limit for a graceful stop, in seconds (%(default)g)",
    )
    add("--log", type=Path, metavar="FILE", help="log file (default: standard error)")
    add("--log-level", choices=logs.LEVELS, default="info")
    add_credentials(parser)
    ready.add_arguments(parser)
    parent.add_arguments(parser)
    termination.add_argument(parser)
    loop.add_argument(parser)
    return parser


def _add_network_options(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add(
        "--bind",
        type=parse_address,
        default=(ports.LOOPBACK, 0),
        metavar="HOST:PORT",
        help="gRPC address (port 0: any free port)",
    )
    add(
        "--peer",
        type=parse_named_address,
        action="append",
        default=[],
        metavar="ID=HOST:PORT",
        help="peer address (repeatable); *={}.lab:7001 covers all peers, where {} is the lowercase node name",
    )
    add(
        "--bus",
        type=parse_named_address,
        action="append",
        default=[],
        metavar="NAME=HOST:PORT",
        help="MQTT broker (repeatable)",
    )


def _add_storage_options(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    text = "path to the array (repeatable); KIND is fc (default) or sas, both over gRPC, or iscsi"
    add("--path", type=parse_path, action="append", default=[], metavar="NAME=[KIND://]HOST:PORT", help=text)
    text = "iSCSI CHAP secrets: a line 'NAME SECRET' for this node, and optionally '=NAME SECRET' for the array"
    add("--chap", type=Path, metavar="FILE", help=text)
    add("--witness", type=parse_address, metavar="HOST:PORT", help="address of the file share or cloud witness")
    text = "use a cloud witness in a blob service; FILE contains the account's connection string"
    add("--witness-account", type=Path, metavar="FILE", help=text)
    text = "use a file share witness in a directory that every node has mounted"
    add("--witness-directory", type=Path, metavar="DIR", help=text)
    text = "directory with one file for each witness that is added later, containing the server's HOST:PORT"
    added = parser.add_mutually_exclusive_group()
    added.add_argument("--witness-servers", type=Path, metavar="DIR", help=text)
    text = "one server for all witnesses that are added later (`san.witness --kind=both`)"
    added.add_argument("--witness-server", dest="witness_servers", type=parse_address, metavar="HOST:PORT", help=text)
    add("--target", default=TARGET_NAME, metavar="NAME", help="target name of the array (%(default)s)")


def _add_start_modes(parser: argparse.ArgumentParser) -> None:
    """Add the start modes of `Start-ClusterNode`."""
    parser.add_argument(
        "--rejoin-empty", action="store_true", help="set the saved state aside and join with an empty database"
    )
    parser.add_argument(
        "--force-quorum",
        "-fq",
        action="store_true",
        help="form the cluster without quorum; this node's database replaces those of the other nodes",
    )
    parser.add_argument(
        "--prevent-quorum", "-pq", action="store_true", help="join an existing cluster, but never form one"
    )
    parser.add_argument(
        "--ignore-persistent-state",
        "-ips",
        action="store_true",
        help="if this node helps form the cluster, keep all groups offline until they are started",
    )


def parse_address(text: str) -> tuple[str, int]:
    """Parse HOST:PORT. An IPv6 host may be in brackets."""
    host, _, port = text.rpartition(":")
    host = host.removeprefix("[").removesuffix("]")
    if not host or not port.isdecimal() or int(port) > 65535:
        raise argparse.ArgumentTypeError(f"{text!r} is not HOST:PORT, for example 127.0.0.1:7001")
    return host, int(port)


def parse_named_address(text: str) -> tuple[str, tuple[str, int]]:
    """Parse NAME=HOST:PORT."""
    name, equals, rest = text.partition("=")
    if not name or not equals:
        raise argparse.ArgumentTypeError(f"{text!r} is not NAME=HOST:PORT, for example A=127.0.0.1:1883")
    return name, parse_address(rest)


def parse_program(text: str) -> tuple[str, ProgramFile]:
    """Parse VM=FILE and load the program file."""
    name, _, file = text.partition("=")
    if not name or not file:
        raise argparse.ArgumentTypeError(f"{text!r} is not VM=FILE")
    try:
        return name, program.load(Path(file))
    except program.BadProgram as error:
        raise argparse.ArgumentTypeError(str(error)) from None


def parse_path(text: str) -> tuple[str, tuple[Transport, tuple[str, int]]]:
    """Parse NAME=HOST:PORT or NAME=KIND://HOST:PORT."""
    name, equals, rest = text.partition("=")
    kind, separator, where = rest.rpartition("://")
    try:
        transport = Transport(kind) if separator else Transport.FC
    except ValueError:
        known = ", ".join(each.value for each in Transport)
        raise argparse.ArgumentTypeError(f"{text!r}: {kind!r} is not one of {known}") from None
    if not name or not equals:
        raise argparse.ArgumentTypeError(f"{text!r} is not NAME=[KIND://]HOST:PORT, for example A=127.0.0.1:7100")
    return name, (transport, parse_address(where))


def validate(arguments: argparse.Namespace) -> Options:
    """Validate the arguments against each other and the cluster definition. Raises BadOptions."""
    problems: list[str] = []
    try:
        definition = canonical_json.load(ClusterDefinition, arguments.definition.read_bytes())
    except OSError as error:
        raise BadOptions(f"--definition: cannot read {arguments.definition}: {error.strerror}") from None
    except canonical_json.Malformed as error:
        raise BadOptions(f"--definition: {arguments.definition} is not a cluster definition: {error}") from None
    node = NodeId(arguments.node)
    known = {n.id for n in definition.nodes}
    if node not in known:
        problems.append(f"--node: {node} is not a node of {definition.name}; choose from {_list(known)}")
    if not definition.id or set("/+#") & set(definition.id):
        problems.append("--definition: the cluster id is used in MQTT topics, so it must not be empty or contain / + #")
    buses = _unique("--bus", arguments.bus, problems)
    paths = _unique("--path", arguments.path, problems)
    peers = _peers(_unique("--peer", arguments.peer, problems), node, definition, problems)
    longest = MAX_PATH_NAME if arguments.system_disk is None else 1  # a guest node's ISID also encodes its VM instance
    problems.extend(
        f"--path: invalid iSCSI path name {name!r}; use at most {longest} letters, digits or hyphens"
        for name, (transport, _) in paths.items()
        if transport is Transport.ISCSI and (not is_encodable(name) or len(name) > longest)
    )
    problems.extend(f"--bus: {name!r} must not contain / + #" for name in buses if set("/+#") & set(name))
    problems.extend(
        f"--path: no address for the cluster's path {path}" for path in definition.paths if path not in paths
    )
    programs, system_disk = _programs(arguments, definition, problems), _system_disk(arguments, problems)
    credentials = _credentials(arguments.chap, problems)
    witness = _witness(arguments, definition.file_witness, problems)
    if arguments.genesis_marker.resolve().is_relative_to(arguments.data.resolve()):
        problems.append("--genesis-marker: must be outside --data, so that it survives a wipe")
    start = _start(arguments, problems)
    if problems:
        raise BadOptions("\n".join(problems))
    advertise = arguments.advertise or arguments.guest_bind
    hosts = (arguments.guest_bind, advertise)
    vm_run = int(os.environ.get("HVC_FENCING_TOKEN", "0")) if system_disk else 0
    by_path = {PathName(name): where for name, (_, where) in paths.items()}
    kinds = {PathName(name): transport for name, (transport, _) in paths.items()}
    return Options(
        definition=definition,
        node=node,
        data=arguments.data,
        marker=arguments.genesis_marker,
        rejoin_empty=arguments.rejoin_empty,
        power_loss_safe=arguments.power_loss_safe,
        start=start,
        bind=arguments.bind,
        addresses=Addresses(
            peers, buses, by_path, *hosts, arguments.target, witness, kinds, credentials, vm_run,
            witness_servers=arguments.witness_servers,
        ),
        allow_chaos=arguments.allow_chaos,
        stop_timeout_s=arguments.stop_timeout,
        log=arguments.log,
        log_level=arguments.log_level,
        loop=arguments.loop,
        ready_fd=arguments.ready_fd,
        ready_file=arguments.ready_file,
        die_with_parent=arguments.die_with_parent,
        parent_fd=arguments.parent_fd,
        programs=programs,
        system_disk=system_disk,
        accelerator_file=arguments.accelerator_file,
    )  # fmt: skip


def _start(arguments: argparse.Namespace, problems: list[str]) -> Start:
    if arguments.force_quorum and arguments.prevent_quorum:
        problems.append("--force-quorum: cannot be combined with --prevent-quorum")
    if arguments.force_quorum and arguments.rejoin_empty:
        problems.append("--force-quorum: cannot be combined with --rejoin-empty, which discards the database")
    if arguments.ignore_persistent_state and (arguments.force_quorum or arguments.prevent_quorum):
        problems.append("--ignore-persistent-state: cannot be combined with --force-quorum or --prevent-quorum")
    if arguments.ignore_persistent_state:
        return Start.IGNORING
    if arguments.prevent_quorum:
        return Start.PREVENTED
    return Start.FORCED if arguments.force_quorum else Start.NORMAL


def _programs(
    arguments: argparse.Namespace, definition: ClusterDefinition, problems: list[str]
) -> dict[str, ProgramFile]:
    """Return the programs by VM name."""
    programs = _unique("--program", arguments.program, problems)
    vms = {group.name for group in definition.groups if not group.resources}
    problems.extend(f"--program: {name!r} is not a VM of {definition.name}" for name in programs if name not in vms)
    return programs


def _system_disk(arguments: argparse.Namespace, problems: list[str]) -> str:
    """Return the URL of the journal that holds a guest node's state, or "" for a host."""
    url: str | None = arguments.system_disk
    if url is None:
        return ""
    found = url or os.environ.get("HVC_DISK", "")
    if not found:
        problems.append("--system-disk: HVC_DISK is not set; specify a URL")
    return found


def _credentials(file: Path | None, problems: list[str]) -> Credentials | None:
    try:
        return None if file is None else chap_secrets.credentials(file)
    except chap_secrets.BadChapFile as error:
        problems.append(f"--chap: {error}")
        return None


def _witness(arguments: argparse.Namespace, kind: FileWitnessKind | None, problems: list[str]) -> WitnessAddress | None:
    """Return the address of the file share or cloud witness, which must match the definition."""
    account: Path | None = arguments.witness_account
    directory: Path | None = arguments.witness_directory
    given = [where for where in (arguments.witness, account, directory) if where is not None]
    if account is not None and kind is not FileWitnessKind.CLOUD:
        problems.append("--witness-account: the cluster has no cloud witness")
    elif directory is not None and kind is not FileWitnessKind.FILE_SHARE:
        problems.append("--witness-directory: the cluster has no file share witness")
    elif len(given) > 1:
        problems.append("--witness, --witness-account, --witness-directory: specify only one")
    elif account is not None:
        try:
            return blob_account.load(account)
        except blob_account.BadAccount as error:
            problems.append(f"--witness-account: {error}")
    elif (kind is None) == bool(given):
        description = "no file share or cloud" if kind is None else f"a {kind.value}"
        problems.append(f"--witness: the cluster has {description} witness")
    return directory or arguments.witness


EVERY_PEER: Final = "*"
"""Wildcard for all peers in --peer. In its host, {} is replaced by each node's name."""


def _unique(option: str, pairs: list[tuple[str, T]], problems: list[str]) -> dict[str, T]:
    found: dict[str, T] = {}
    for name, where in pairs:
        if name in found:
            problems.append(f"{option}: {name} is given twice")
        found[name] = where
    return found


def _peers(
    given: dict[str, tuple[str, int]], node: NodeId, definition: ClusterDefinition, problems: list[str]
) -> dict[NodeId, tuple[str, int]]:
    others = {each.id: each.name.lower() for each in definition.nodes if each.id != node}
    host, port = given.pop(EVERY_PEER, ("", 0))
    peers = {other: (host.replace("{}", name), port) for other, name in others.items() if host}
    for name, where in given.items():
        if name.isdecimal() and int(name) <= MAX_NODES and int(name) in others:
            peers[NodeId(int(name))] = where
        else:
            problems.append(f"--peer: {name!r} is not a peer of this node; choose from {_list({*others})}")
    missing = others.keys() - peers.keys()
    if missing:
        problems.append(f"--peer: no address for {_list(missing)}")
    return peers


def _list(ids: set[NodeId]) -> str:
    return ", ".join(map(str, sorted(ids))) or "none"
