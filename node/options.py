"""Parses and validates the command line and configuration of a node process. All errors are reported together."""

import argparse
import os
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

from model.cluster.definition import ClusterDefinition, FileWitnessKind
from model.cluster.vocabulary import NodeId
from model.formats import canonical_json, upgrades
from model.formats.version import FORMAT, PROJECT_FORMAT_SUFFIX
from model.lab import blob_account
from model.storage.isid import MAX_PATH_NAME, is_encodable
from model.storage.scsi import Transport
from model.values import replace
from node.vm.program import ProgramFile
from runtime.iscsi import chap_secrets
from runtime.iscsi.chap import ChapCredentials
from runtime.process import logs, loop, parent, ready, termination
from runtime.process.config import BadConfig, NodeConfig, load
from runtime.process.config import add_argument as add_config
from runtime.security.credentials import add_argument as add_credentials

from .addresses import NodeAddresses
from .core.quorum.force_quorum import Start
from .net.witness_client import WitnessAddress
from .vm import program

STOP_TIMEOUT_S = 30.0

DESCRIPTION = """\
Run the cluster service of one Hyper-V node, and the VMs that the node hosts.

The node is ready as soon as its gRPC server listens, and then joins or forms the cluster (see the service state in its
status)."""

EPILOG = """\
example, in a container of compose.yaml:
  hvc --module node --config /definition/processes/hyperv-1.json --force-quorum

signals: the first SIGTERM or SIGINT stops the node gracefully (its VMs are moved first, if possible within
--stop-timeout); a second one exits immediately.

exit status: 0 the node left the cluster or was stopped; 2 invalid options or configuration, or quorum cannot be forced;
3 the port is in use; 65 the saved state is corrupt (the message names the file and how to recover); 70 internal error;
74 the saved state could not be written."""


@dataclass(frozen=True, slots=True)
class NodeSetup:
    """A node's validated configuration, with the contents of the files that it names and the flags of this start."""

    config: NodeConfig
    definition: ClusterDefinition
    addresses: NodeAddresses
    programs: Mapping[str, ProgramFile]
    system_disk: str
    """The URL of the journal that holds a guest node's state, or "" for a host."""
    start: Start
    stop_timeout_s: float
    ready_fd: int | None
    ready_file: Path | None


def build_parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="hvc --module node",
        description=DESCRIPTION,
        epilog=EPILOG,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add = parser.add_argument
    add_config(parser, NodeConfig)
    _add_start_modes(parser)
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


def validate(arguments: argparse.Namespace) -> NodeSetup:
    """Read the configuration, and check it and the flags against the cluster definition. Raises BadConfig."""
    config = load(NodeConfig, arguments.config)
    definition = _with_present_hosts(_definition(config.definition), config)
    problems = [*_network_problems(config, definition), *_storage_problems(config, definition)]
    system_disk = os.environ.get("HVC_DISK", "") if config.in_vm else ""
    if config.in_vm and not system_disk:
        problems.append("in_vm: HVC_DISK is not set; a guest node must be started by its VM")
    programs = _programs(config, definition, problems)
    credentials = _credentials(config.chap, problems)
    witness = _witness(config, definition.file_witness, problems)
    problems = [f"{arguments.config}: {problem}" for problem in problems]
    start = _start(arguments, problems)
    if problems:
        raise BadConfig("\n".join(problems))
    addresses = NodeAddresses(
        peers=config.peers,
        buses=config.buses,
        address_per_network=config.address_per_network,
        paths={name: path.address for name, path in config.paths.items()},
        transports={name: path.transport for name, path in config.paths.items()},
        guest_bind=config.bind,
        advertise=config.advertise,
        target=config.target,
        witness=witness,
        credentials=credentials,
        vm_run=int(os.environ.get("HVC_FENCING_TOKEN", "0")) if config.in_vm else 0,
        witness_servers=config.witness_server or config.witness_servers,
        config_file=arguments.config,
    )
    return NodeSetup(
        config=config,
        definition=definition,
        addresses=addresses,
        programs=programs,
        system_disk=system_disk,
        start=start,
        stop_timeout_s=arguments.stop_timeout,
        ready_fd=arguments.ready_fd,
        ready_file=arguments.ready_file,
    )


def _definition(file: Path) -> ClusterDefinition:
    project_format = file.with_name(file.name + PROJECT_FORMAT_SUFFIX)
    try:
        # After an upgrade was undone, `docker start` would run this version without the service `definition`.
        if project_format.exists() and project_format.read_bytes().strip() != str(FORMAT).encode():
            raise BadConfig("the project's volumes are those of another version; run `hvc up --compose`")
        return upgrades.load(ClusterDefinition, file.read_bytes())
    except OSError as error:
        raise BadConfig(f"cannot read the cluster definition {file}: {error.strerror}") from None
    except canonical_json.Malformed as error:
        raise BadConfig(f"{file} is not a cluster definition: {error}") from None


def _is_first_start(config: NodeConfig) -> bool:
    """Return True if the node creates its database from the definition, which all nodes must then read alike."""
    return not (config.lab_has_data or config.genesis_marker.exists())


def _with_present_hosts(definition: ClusterDefinition, config: NodeConfig) -> ClusterDefinition:
    """Leave out the hosts that were removed from the lab since it was created. They have no address any more."""
    if _is_first_start(config):
        return definition
    present = {config.node, *config.peers}
    return replace(definition, nodes=tuple(node for node in definition.nodes if node.id in present))


def _network_problems(config: NodeConfig, definition: ClusterDefinition) -> Iterator[str]:
    nodes = {node.id for node in definition.nodes}
    if config.node not in nodes:
        yield f"node: {config.node} is not a node of {definition.name}; choose from {_list(nodes)}"
    peers = nodes - {config.node}
    if config.node in config.peers or (_is_first_start(config) and set(config.peers) != peers):
        yield f"peers: expected addresses for {_list(peers)}, but found them for {_list(set(config.peers))}"
    if not definition.id or set("/+#") & set(definition.id):
        yield "definition: the cluster id is used in MQTT topics, so it must not be empty or contain / + #"
    for name in config.buses:
        if set("/+#") & set(name):
            yield f"buses: {name!r} must not contain / + #"
    if config.witness_server is not None and config.witness_servers is not None:
        yield "witness_server, witness_servers: specify only one"


def _storage_problems(config: NodeConfig, definition: ClusterDefinition) -> Iterator[str]:
    longest = 1 if config.in_vm else MAX_PATH_NAME  # a guest node's ISID also encodes its VM instance
    for name, path in config.paths.items():
        if path.transport is Transport.ISCSI and (not is_encodable(name) or len(name) > longest):
            yield f"paths: invalid iSCSI path name {name!r}; use at most {longest} letters, digits or hyphens"
    for name in definition.paths:
        if name not in config.paths:
            yield f"paths: no address for the cluster's path {name}"
    if config.genesis_marker.resolve().is_relative_to(config.data.resolve()):
        yield "genesis_marker: must be outside the data directory, so that it survives a wipe"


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


def _programs(config: NodeConfig, definition: ClusterDefinition, problems: list[str]) -> dict[str, ProgramFile]:
    """Return the programs by VM name."""
    programs = {}
    vms = {group.name for group in definition.groups if not group.resources}
    for vm, file in config.programs.items():
        if vm not in vms:
            problems.append(f"programs: {vm!r} is not a VM of {definition.name}")
        try:
            programs[vm] = program.load(file)
        except program.BadProgram as error:
            problems.append(f"programs: {error}")
    return programs


def _credentials(file: Path | None, problems: list[str]) -> ChapCredentials | None:
    try:
        return None if file is None else chap_secrets.credentials(file)
    except chap_secrets.BadChapFile as error:
        problems.append(f"chap: {error}")
        return None


def _witness(config: NodeConfig, kind: FileWitnessKind | None, problems: list[str]) -> WitnessAddress | None:
    """Return the address of the file share or cloud witness, which must match the definition."""
    account = config.witness_account
    directory = config.witness_directory
    given = [where for where in (config.witness, account, directory) if where is not None]
    if account is not None and kind is not FileWitnessKind.CLOUD:
        problems.append("witness_account: the cluster has no cloud witness")
    elif directory is not None and kind is not FileWitnessKind.FILE_SHARE:
        problems.append("witness_directory: the cluster has no file share witness")
    elif len(given) > 1:
        problems.append("witness, witness_account, witness_directory: specify only one")
    elif account is not None:
        try:
            return blob_account.load(account)
        except blob_account.BadAccount as error:
            problems.append(f"witness_account: {error}")
    elif (kind is None) == bool(given):
        description = "no file share or cloud" if kind is None else f"a {kind.value}"
        problems.append(f"witness: the cluster has {description} witness")
    return directory or config.witness


def _list(ids: set[NodeId]) -> str:
    return ", ".join(map(str, sorted(ids))) or "none"
