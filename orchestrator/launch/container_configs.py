"""The addresses and folders of a lab in containers, which compose.yaml, the stack and generated projects all use."""

import os
from pathlib import Path
from typing import Final

import msgspec

from model.changes.keys import HOSTS
from model.cluster.definition import FileWitnessKind
from model.cluster.vocabulary import BLOCK_BYTES
from model.formats import canonical_json
from model.lab.lab import Lab, LabNode
from model.storage.catalog import CatalogError
from model.storage.catalog_format import Label
from model.values import replace
from orchestrator.driver import compose, project_record
from orchestrator.driver.applied import AppliedLab
from orchestrator.driver.project_record import DIRECTORY_PORT, ProjectRecord, SwitchPortTable, switch_of
from runtime.process import config, container_health, durable_files
from runtime.process.config import HostPort, ProcessConfig
from runtime.security import consent, credentials

from .deployment import Deployment, NodeLocation, first_guests, nested_program, witness_config

FOLDER: Final = "processes"
"""The folder next to the cluster definition that has SERVICE.json for each service."""
_ALL_NETWORKS: Final = "0.0.0.0"
_DATA: Final = Path("/data")
ARRAY_FOLDER: Final = Path("/array")
"""The array's volume, as the `definition` service sees it."""
_GUESTS: Final = Path("/guests")
"""The volume with the guest nodes' logs and markers, which the hosts share. Their state is on their VMs' disks."""


def configs_of(
    lab: Lab, definition: Path, *, swarm: bool = False, has_data: bool = False, record: ProjectRecord | None = None
) -> dict[str, ProcessConfig]:
    """Return each service's configuration. `definition` is the cluster definition's path in the containers.

    A guest node has one for each host, named NODE@HOST. A swarm has a witness service only for the lab file's witness.
    Its processes flush their files, because one machine can lose power alone.
    Without a `record`, the lab is new, and its ports follow the order of its file.
    Raises Failure for an unusable name.
    """
    record = record or project_record.record_of(lab)
    cluster = record.cluster
    ports = record.ports[HOSTS]
    has_witness_server = not swarm or lab.own_witness is not None
    witness = None
    if lab.own_witness is not None:
        offset = 1 if lab.file_witness is FileWitnessKind.CLOUD else 0  # blobs are served on the next port
        witness = HostPort(compose.WITNESS_SERVICE, compose.WITNESS_PORT + offset)
    paths = range(len(lab.paths))
    deployment = Deployment(
        definition=definition,
        bind=_ALL_NETWORKS,
        buses={name: HostPort(f"bus-{name.lower()}", compose.BUS_PORT) for name in lab.buses},
        nodes={node.id: _location(node, is_added=node.id in record.added_hosts) for node in lab.nodes},
        array_host=compose.SAN_SERVICE,
        array_ports=tuple(compose.SAN_PORT + index for index in paths),
        iscsi_ports=tuple(compose.ISCSI_PORT + index for index in paths) if lab.uses_iscsi else (),
        client_ports={name: port for name, port in ports.items() if ":" not in name},
        allow_chaos=True,
        address_per_network=True,
        power_loss_safe=swarm,
        witness=witness,
        witness_server=HostPort(compose.WITNESS_SERVICE, compose.WITNESS_PORT) if has_witness_server else None,
        guest_ports={name: port for name, port in ports.items() if ":" in name},
        first_guests=first_guests(cluster),
        added_ports=_DATA / "added-ports",
        directory_port=DIRECTORY_PORT,
    )
    configs: dict[str, ProcessConfig] = {}
    guest_nodes = sorted(record.guest_nodes)
    for node in lab.nodes:
        programs = {vm: _program_file(definition, _on_host(vm, node.name)) for vm in guest_nodes}
        host = replace(deployment, programs=programs).node_config(lab, node)
        health_file = None if swarm else container_health.FILE  # a swarm kills an unhealthy container
        is_late = has_data or node.id in record.added_hosts
        configs[node.name.lower()] = msgspec.structs.replace(host, health_file=health_file, lab_has_data=is_late)
    configs[compose.SAN_SERVICE] = deployment.array_config(lab, _DATA)
    configs[compose.SWITCH_SERVICE] = deployment.switch_config(lab, cluster.id)
    if has_witness_server:
        address = HostPort(_ALL_NETWORKS, compose.WITNESS_PORT)
        configs[compose.WITNESS_SERVICE] = witness_config(None, _DATA, address, power_loss_safe=swarm)
    for nested in lab.nested:
        configs |= _nested_configs(nested, deployment, record)
    return configs


def _nested_configs(nested: Lab, hosts: Deployment, record: ProjectRecord) -> dict[str, ProcessConfig]:
    """Return the configurations of a guest cluster, whose nodes reach each other through the hosts' switch."""
    cluster = record.definitions[nested.name]
    nodes = {}
    for node in nested.nodes:
        nodes[node.id] = NodeLocation(
            address=HostPort(compose.SWITCH_SERVICE, hosts.client_ports[node.name]),
            advertise=compose.SWITCH_SERVICE,
            data=project_record.guest_node_folder(node.name),
            genesis_marker=_GUESTS / node.name / "marker",
        )
    deployment = replace(
        hosts,
        definition=_nested_definition(hosts.definition, nested.name),
        nodes=nodes,
        client_ports=record.ports[nested.name],
        first_guests=None,
        in_vms=True,
        address_per_network=False,
        power_loss_safe=True,
        witness=None,
        witness_server=None,
        rotate_logs=(_GUESTS,),
    )
    configs: dict[str, ProcessConfig] = {switch_of(nested.name).lower(): deployment.switch_config(nested, cluster.id)}
    for node in nested.nodes:
        process = deployment.node_config(nested, node)
        for host in hosts.nodes.values():  # a role listens in the container of its VM's host
            configs[_on_host(node.name, host.advertise)] = msgspec.structs.replace(process, advertise=host.advertise)
    return configs


def _on_host(guest_node: str, host: str) -> str:
    return f"{guest_node}@{host}".lower()


def _nested_definition(definition: Path, cluster: str) -> Path:
    return definition.with_name(f"guest-{cluster}.json")


def _program_file(definition: Path, name: str) -> Path:
    return file_of(definition, f"{name}.program")


def _location(node: LabNode, *, is_added: bool) -> NodeLocation:
    service = node.name.lower()
    return NodeLocation(
        address=HostPort(service, compose.NODE_PORT),
        advertise=service,
        data=project_record.host_folder(node.id, is_added=is_added),
        genesis_marker=Path("/genesis/marker"),
    )


def file_of(definition: Path, service: str) -> Path:
    """Return the path of a service's configuration."""
    return definition.parent / FOLDER / f"{service}.json"


def make_nested_folders(record: ProjectRecord) -> None:
    """Create the guest nodes' data folders, if this container has their volume. Raises OSError."""
    if os.path.ismount(_GUESTS):
        for vm in record.guest_nodes:
            (_GUESTS / vm / "data").mkdir(parents=True, exist_ok=True)


def array_has_catalogs(folder: Path = ARRAY_FOLDER) -> bool:
    """Return True if a cluster has labelled one of the LUNs in the array's folder. Raises OSError."""
    for file in folder.glob("lun-*.blocks"):
        with file.open("rb") as blocks:
            try:
                if Label.decode(blocks.read(BLOCK_BYTES)) is not None:
                    return True
            except CatalogError:
                return True
    return False


def save_edited(applied: AppliedLab, earlier: ProjectRecord, ports: SwitchPortTable, definition: Path) -> ProjectRecord:
    """Do what `save` does for a project with data, from inside it. Return the new record. Raises OSError."""
    lab = applied.process_lab
    definitions = applied.definitions(earlier.definitions)
    record = replace(
        project_record.record_of(lab),
        cluster=definitions[HOSTS],
        nested=tuple(definitions[nested.name] for nested in earlier.nested),
        ports=ports,
        added_hosts=applied.processes.added_hosts,
        vm_ids=applied.processes.vm_ids,
    )
    save(lab, definition.parent, definition.absolute(), has_data=array_has_catalogs(), record=record)
    return record


def save(
    lab: Lab,
    folder: Path,
    definition: Path,
    *,
    swarm: bool = False,
    has_data: bool = False,
    record: ProjectRecord | None = None,
) -> None:
    """Write all that the services read to `folder`, which they see as the parent of `definition`. Raises OSError."""
    record = record or project_record.record_of(lab)
    configs = configs_of(lab, definition, swarm=swarm, has_data=has_data, record=record)
    files = {file_of(definition, name): config.encode(process) for name, process in configs.items()}
    for nested in record.nested:
        files[_nested_definition(definition, nested.name)] = canonical_json.dump(nested)
    for vm in record.guest_nodes:
        for host in lab.nodes:
            name = _on_host(vm, host.name)
            arguments = [config.OPTION, str(file_of(definition, name))]
            arguments += [credentials.OPTION, f"/guest-credentials/{vm.lower()}"]
            files[_program_file(definition, name)] = nested_program(arguments, _GUESTS / f"{vm}.log", adoptable=False)
    files[definition.with_name(project_record.FILE)] = canonical_json.dump(record)
    files[definition] = canonical_json.dump(record.cluster)  # last, because it shows that the others exist
    consent.grant_new(folder, lab.resources, sees_scripts=False)  # the lab file was trusted
    (folder / FOLDER).mkdir(exist_ok=True)
    (folder / FOLDER).chmod(0o755)
    for path, content in files.items():
        file = folder / path.relative_to(definition.parent)
        durable_files.write(file, content)
        file.chmod(0o644)  # the containers may run as another user
