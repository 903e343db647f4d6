"""Turn a lab into the configurations, ports and directories of its processes, without starting any.

All ports that the lab file specifies are checked together, so that one error lists every busy port.

For a guest cluster, the plan has a program description for each VM and a switch for the cluster's roles. Whichever host
owns a VM runs its program.
"""

import contextlib
import secrets
import socket
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from itertools import islice
from pathlib import Path
from typing import Final

from model.changes.keys import HOSTS
from model.cluster.definition import ClusterDefinition, WitnessResource
from model.cluster.vocabulary import NodeId
from model.lab.lab import Lab
from model.values import replace
from orchestrator.driver import owner, stored
from orchestrator.driver.state import LabDir, ProcessRecord, ProcessRole, ProcessSpec, Runtime, Unreadable, VmPort, labs
from orchestrator.switch import added_ports, assignments
from runtime.broker import launch
from runtime.process import config, ports, python_child
from runtime.process.config import HostPort, ProcessConfig
from runtime.process.system import boot_id
from runtime.security import authority, credentials

from .deployment import Deployment, NodeLocation, first_guests, nested_program, witness_config


def _configure(directory: LabDir, name: str, process: ProcessConfig, principal: str) -> tuple[str, ...]:
    """Write the configuration of a process, and return the arguments that name it and the process's credentials."""
    file = directory.config(name)
    file.parent.mkdir(exist_ok=True, mode=0o700)
    config.save(file, process)
    return config.OPTION, str(file), credentials.OPTION, str(directory.authority.folder(principal))


def _command(directory: LabDir, name: str, process: ProcessConfig, principal: str) -> tuple[str, ...]:
    """Write the configuration of a process, and return its command line."""
    return python_child.command(process.MODULE, *_configure(directory, name, process, principal))


def _issue_credentials(lab: Lab, directory: LabDir, definitions: Mapping[str, ClusterDefinition]) -> None:
    principals = [
        *map(authority.bus, lab.buses),
        authority.ARRAY,
        authority.WITNESS,
        *authority.principals_of(definitions[HOSTS]),
    ]
    for nested in lab.nested:
        principals += authority.principals_of(definitions[nested.name], f"switch-{nested.name}")
    with owner.reporting():
        directory.authority.issue(principals, secure=lab.secure, hosts=(lab.bind, socket.gethostname()))


def nested_runtime(
    nested: Lab, directory: LabDir, definition: ClusterDefinition, deployment: Deployment, ports: Sequence[int]
) -> Runtime:
    """Write the program files of a guest cluster's VMs, and return the cluster's record.

    `ports` are the roles' client ports. The record has no pids, because guest nodes start and stop with their VMs.
    """
    directory.make()
    stored.save_cluster(directory, definition)
    records = []
    for node in nested.nodes:
        data = directory.data(node.name)
        data.mkdir(exist_ok=True, mode=0o700)
        log = str(directory.log(node.name))
        process = deployment.node_config(nested, node)
        arguments = _configure(directory, node.name, process, authority.node_name(node.name))
        program_file(directory, node.name).write_bytes(nested_program(arguments, Path(log)))
        host, port = deployment.nodes[node.id].address
        spec = ProcessSpec(node.name, ProcessRole.NODE, (), host, port, log, node=node.id, data=str(data))
        records.append(ProcessRecord(spec))
    vms, services = clients(nested, ports)
    return Runtime(definition, boot_id(), tuple(records), vms, services=services)


def clients(lab: Lab, ports: Sequence[int]) -> tuple[tuple[VmPort, ...], tuple[VmPort, ...]]:
    """Return the client addresses of the VMs and of the roles. `ports` lists the VMs' ports first."""
    names = [*(vm.name for vm in lab.vms), *lab.services]
    addresses = [VmPort(name, lab.bind, port) for name, port in zip(names, ports, strict=True)]
    return tuple(addresses[: len(lab.vms)]), tuple(addresses[len(lab.vms) :])


def program_file(directory: LabDir, vm: str) -> Path:
    """Return the file that describes a VM's program. All hosts read the same file."""
    return directory.path / f"{vm}.program.json"


CLUSTER_ID_BYTES: Final = 6
"""The length of the cluster id, which distinguishes clusters on a shared bus. It is kept short for MQTT topics."""


@dataclass(frozen=True, slots=True)
class LabPorts:
    """The ports assigned to a lab's processes."""

    host: str
    buses: tuple[int, ...]
    san: tuple[int, ...]
    nodes: tuple[int, ...]
    switch: tuple[int, ...]
    witness: tuple[int, ...] = ()
    iscsi: tuple[int, ...] = ()
    """One iSCSI portal for each array port, if any node uses iSCSI."""
    portal: tuple[int, ...] = ()
    """The portal for initiators outside the cluster."""
    roles: tuple[int, ...] = ()
    """The client ports of guest cluster roles, grouped by cluster."""
    added_witnesses: tuple[int, ...] = ()
    by_user: tuple[tuple[str, int], ...] = ()


class PortsBusy(Exception):
    """Ports specified in the lab file are in use. `busy` lists each port and, if known, the process that uses it."""

    def __init__(self, busy: list[tuple[str, ports.PortBusy]]) -> None:
        self.busy = tuple(busy)
        super().__init__("\n".join(f"{what}: {error}" for what, error in busy))


def new_definitions(lab: Lab, directory: LabDir) -> dict[str, ClusterDefinition]:
    """Return the definitions of a lab without data, by the first part of a `LabKey`."""
    definitions = {HOSTS: lab.running_definition(_cluster_id(directory, lab.name))}
    for nested in lab.nested:
        definitions[nested.name] = nested.definition(_cluster_id(directory.nested_dir(nested.name), nested.name))
    return definitions


def runtime_of(
    lab: Lab,
    directory: LabDir,
    chaos: bool,
    tied_to: int,
    tied_started: int,
    file: str,
    *,
    definitions: Mapping[str, ClusterDefinition] | None = None,
    added_hosts: Collection[NodeId] = (),
    running: Runtime | None = None,
) -> Runtime:
    """Return the record for a lab's processes, and write its definition, credentials and configuration.

    `definitions` and `added_hosts` are those of a lab with data; see `AppliedLab`. The ports of the `running` lab stay
    unless the lab file gives others. Raises PortsBusy or NoMosquitto.
    """
    assigned = choose_ports(lab, directory, running)
    definitions = definitions or new_definitions(lab, directory)
    definition = definitions[HOSTS]
    stored.save_cluster(directory, definition)
    nested = _guests(lab, directory, assigned, chaos, definitions)
    _issue_credentials(lab, directory, definitions)
    deployment = _host_deployment(lab, directory, assigned, chaos)
    deployment = replace(deployment, added_hosts=frozenset(added_hosts), first_guests=first_guests(definition))
    specs = [
        *_buses(lab, directory, assigned, definition),
        _san(lab, directory, assigned, deployment),
        *_witnesses(lab, directory, assigned),
        *_nodes(lab, directory, deployment),
        _switch(lab, directory, deployment, definition, "switch"),
        *nested,
    ]
    vms, services = clients(lab, assigned.switch)
    return Runtime(
        definition=definition,
        boot=boot_id(),
        processes=tuple(ProcessRecord(spec) for spec in specs),
        ports=vms,
        services=services,
        tied_to=tied_to,
        tied_started=tied_started,
        lab_file=file,
        assigned=assigned.by_user,
    )


def _cluster_id(directory: LabDir, name: str) -> str:
    known = stored.cluster(directory)
    return known.id if known is not None and known.name == name else secrets.token_hex(CLUSTER_ID_BYTES)


def ports_of_other_labs(directory: LabDir) -> set[int]:
    """Return the ports recorded by other labs. A dead process's port is included, since it is needed for a restart."""
    taken: set[int] = set()
    beside = [other for other in labs(directory.path.parent) if other.path != directory.path]
    for other in [cluster for lab in beside for cluster in (lab, *lab.nested_dirs())]:
        with contextlib.suppress(Unreadable):  # another lab's damaged record must not stop this lab from starting
            runtime = other.load()
            if runtime is not None:
                taken |= {record.spec.port for record in runtime.processes} | {
                    client.port for client in (*runtime.ports, *runtime.services)
                }
    return taken


def _wanted_ports(lab: Lab, directory: LabDir) -> list[tuple[str, int]]:
    """Return the users of ports in the order of `LabPorts`, each with the port that the lab file gives, or 0."""
    portals = len(lab.san_ports) if lab.uses_iscsi else 0
    wanted = [
        *((f"bus {bus}", port) for bus, port in lab.buses.items()),
        *((f"array port {at}", port) for at, port in enumerate(lab.san_ports)),
        *((f"node {node.name}", 0) for node in lab.nodes),
        *((f"VM {vm.name}", vm.port) for vm in lab.vms),
        *((f"role {name}", 0) for name in lab.services),
        *([("witness", lab.witness_port)] if lab.own_witness is not None else []),
        *((f"array portal {at}", 0) for at in range(portals)),
        *([("iSCSI portal", lab.portal.port)] if lab.portal is not None else []),
    ]
    for nested in lab.nested:
        wanted += [(f"role {role.name} of {nested.name}", role.port) for role in nested.vms]
        wanted += [(f"role {name} of {nested.name}", 0) for name in nested.services]
    return [
        *wanted,
        *((witness.server, 0) for witness in directory.added_witnesses()),
        *([("the array's metrics", lab.metrics_port)] if lab.metrics_port else []),
        *((f"the published port for {name}", port) for name, port in lab.fixed_guest_ports.items()),
    ]


def _ports_in_use(directory: LabDir, running: Runtime) -> dict[str, int]:
    """Return the ports of a running lab by their users, including those that were opened since it started."""
    found = dict(running.assigned)
    found |= {record.spec.name: record.spec.port for record in running.of_role(ProcessRole.WITNESS)}
    for name, _, port in added_ports.load(directory.added_ports).ports:
        found.setdefault(f"VM {name}", port)
    return found


def choose_ports(lab: Lab, directory: LabDir, running: Runtime | None = None) -> LabPorts:
    """Return the ports for a lab's processes. Raises PortsBusy, or OSError if they cannot listen on its address."""
    wanted = _wanted_ports(lab, directory)
    fixed = {port for _, port in wanted if port}
    in_use = {} if running is None else _ports_in_use(directory, running)
    kept = {what: in_use[what] for what, port in wanted if not port and what in in_use}
    released = set(in_use.values()) - set(kept.values())
    busy = []
    for what, port in wanted:
        if port and port not in released and not ports.is_free(port, lab.bind):
            busy.append((what, ports.busy(lab.bind, port)))
    if busy:
        raise PortsBusy(busy)
    avoid = ports_of_other_labs(directory).union(assignments.load(directory.added_ports).ports.values())
    avoid.update(fixed, in_use.values())
    needed = sum(not port and what not in kept for what, port in wanted)
    free = (port for port in ports.free(needed + len(avoid) + 1, lab.bind) if port not in avoid)
    real = [port or kept.get(what) or next(free) for what, port in wanted]
    portals = len(lab.san_ports) if lab.uses_iscsi else 0
    at = iter(real)

    def take(count: int) -> tuple[int, ...]:
        return tuple(next(at) for _ in range(count))

    return LabPorts(
        host=lab.bind,
        buses=take(len(lab.buses)),
        san=take(len(lab.san_ports)),
        nodes=take(len(lab.nodes)),
        switch=take(len(lab.vms) + len(lab.services)),
        witness=take(int(lab.own_witness is not None)),
        iscsi=take(portals),
        portal=take(int(lab.portal is not None)),
        roles=take(sum(len(nested.vms) + len(nested.services) for nested in lab.nested)),
        added_witnesses=take(len(directory.added_witnesses())),
        by_user=tuple(zip((what for what, _ in wanted), real, strict=True)),
    )


def _buses(lab: Lab, directory: LabDir, assigned: LabPorts, definition: ClusterDefinition) -> list[ProcessSpec]:
    specs = []
    for name, port in zip(lab.buses, assigned.buses, strict=True):
        process = f"bus-{name}"
        file = directory.path / f"{process}.conf"
        folder = directory.authority.folder(authority.bus(name).name)
        broker = launch.command(lab.bus_kind, name, port, file, lab.bind, folder, secure=lab.secure)
        if broker.config is not None:
            file.write_text(broker.config, encoding="utf-8")
        argv = broker.argv
        if broker.kind == "embedded":
            argv = (*argv, "--cluster", definition.name)
        specs.append(
            ProcessSpec(process, ProcessRole.BUS, argv, lab.bind, port, str(directory.log(process)), broker.announces)
        )
    return specs


def _deployment(lab: Lab, directory: LabDir, assigned: LabPorts, chaos: bool) -> Deployment:
    """Return the addresses and folders that a host cluster and a guest cluster both have."""
    host = assigned.host
    nodes = {}
    for node, port in zip(lab.nodes, assigned.nodes, strict=True):
        nodes[node.id] = NodeLocation(
            address=HostPort(host, port),
            advertise=host,
            data=directory.data(node.name),
            genesis_marker=directory.marker(node.name),
        )
    vms, services = clients(lab, assigned.switch)
    return Deployment(
        definition=directory.definition,
        bind=host,
        buses={name: HostPort(host, port) for name, port in zip(lab.buses, assigned.buses, strict=True)},
        nodes=nodes,
        array_host=host,
        array_ports=assigned.san,
        iscsi_ports=assigned.iscsi,
        client_ports={client.vm: client.port for client in (*vms, *services)},
        allow_chaos=chaos,
    )


def _host_deployment(lab: Lab, directory: LabDir, assigned: LabPorts, chaos: bool) -> Deployment:
    programs = {}
    for nested in lab.nested:
        for vm in nested.nodes:
            programs[vm.name] = program_file(directory.nested_dir(nested.name), vm.name)
    return replace(
        _deployment(lab, directory, assigned, chaos),
        witness=HostPort(assigned.host, assigned.witness[0]) if assigned.witness else None,
        witness_servers=directory.witness_servers,
        programs=programs,
        accelerator_file=directory.accelerator,
        guest_ports=lab.fixed_guest_ports,
        added_ports=directory.added_ports,
        rotate_logs=(directory.logs,),
        renew=directory.authority.root if lab.secure else None,
    )


def _san(lab: Lab, directory: LabDir, assigned: LabPorts, deployment: Deployment) -> ProcessSpec:
    data = directory.data("array")
    argv = _command(directory, "san", deployment.array_config(lab, data, assigned.portal), authority.ARRAY.name)
    return ProcessSpec(
        "san", ProcessRole.SAN, argv, lab.bind, assigned.san[0], str(directory.log("san")), data=str(data)
    )


def _witnesses(lab: Lab, directory: LabDir, assigned: LabPorts) -> list[ProcessSpec]:
    own = [WitnessResource(None, lab.own_witness) for _ in assigned.witness]
    servers = zip((*own, *directory.added_witnesses()), (*assigned.witness, *assigned.added_witnesses), strict=True)
    return [witness_spec(directory, witness, lab.bind, port) for witness, port in servers]


def witness_spec(directory: LabDir, witness: WitnessResource, host: str, port: int) -> ProcessSpec:
    """Return the process of a file share or cloud witness, and publish its address to the nodes."""
    assert witness.kind is not None, "a disk witness has no process"
    name, data = witness.server, directory.witness_data(witness)
    directory.witness_servers.mkdir(exist_ok=True, mode=0o700)
    (directory.witness_servers / name).write_text(f"{host}:{port}", encoding="utf-8")
    process = witness_config(witness.kind, data, HostPort(host, port))
    argv = _command(directory, name, process, authority.WITNESS.name)
    return ProcessSpec(name, ProcessRole.WITNESS, argv, host, port, str(directory.log(name)), data=str(data))


def _nodes(lab: Lab, directory: LabDir, deployment: Deployment) -> list[ProcessSpec]:
    specs = []
    for node in lab.nodes:
        process = deployment.node_config(lab, node)
        argv = _command(directory, node.name, process, authority.node_name(node.name))
        log = str(directory.log(node.name))
        spec = ProcessSpec(
            node.name, ProcessRole.NODE, argv, lab.bind, process.port, log, node=node.id, data=str(process.data)
        )
        specs.append(spec)
    return specs


def _guests(
    lab: Lab, directory: LabDir, assigned: LabPorts, chaos: bool, definitions: Mapping[str, ClusterDefinition]
) -> list[ProcessSpec]:
    """Write the records of all guest clusters, and return the specs of their switches."""
    machines = {vm.vm: vm.port for vm in clients(lab, assigned.switch)[0]}
    specs = []
    ports_left = iter(assigned.roles)
    for nested in lab.nested:
        inner = directory.nested_dir(nested.name)
        definition = definitions[nested.name]
        role_ports = tuple(islice(ports_left, len(nested.vms) + len(nested.services)))
        node_ports = tuple(machines[node.name] for node in nested.nodes)
        inside = replace(assigned, nodes=node_ports, switch=role_ports)
        deployment = replace(
            _deployment(nested, inner, inside, chaos),
            in_vms=True,
            added_ports=inner.added_ports,
            power_loss_safe=True,
            rotate_logs=(directory.logs, inner.logs),
        )
        inner.save(nested_runtime(nested, inner, definition, deployment, role_ports))
        specs.append(_switch(nested, directory, deployment, definition, f"switch-{nested.name}"))
    return specs


def _switch(
    lab: Lab, directory: LabDir, deployment: Deployment, definition: ClusterDefinition, name: str
) -> ProcessSpec:
    process = deployment.switch_config(lab, definition.id)
    argv = _command(directory, name, process, name.lower())
    first_port = next(iter(process.ports.values()), 0)
    return ProcessSpec(name, ProcessRole.SWITCH, argv, process.bind, first_port, str(directory.log(name)))


def make_directories(directory: LabDir, runtime: Runtime) -> None:
    """Create the data directories that processes expect to find."""
    for record in runtime.processes:
        if record.spec.data:
            Path(record.spec.data).mkdir(parents=True, exist_ok=True, mode=0o700)
    (directory.path / "genesis").mkdir(exist_ok=True, mode=0o700)
