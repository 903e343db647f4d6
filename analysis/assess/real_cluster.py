"""Turns what a lab file says about the real cluster into faults: what has failed already, and what fails together.

Source for pools: Microsoft, "Understanding cluster and pool quorum" and "Fault tolerance and storage efficiency".
"""

from collections.abc import Iterator, Sequence

from model import operations as op
from model.cluster.networks import ClusterNetwork, buses_of, by_adapter
from model.lab.lab import Lab, LabNode
from model.scenario.actions import Action, Submit
from model.scenario.fault_domains import domains
from model.scenario.faults import Fault, HideLun, KillProcess
from model.scenario.targets import ARRAY, BUS, RACK, SITE, WITNESS
from model.values import replace

from .result import ADAPTER, FailureKind, SingleFailure
from .start_state import StartState


def with_failed_parts(lab: Lab, start: StartState | None) -> StartState | None:
    """Return `start` if it is given, or else the state in which the lab file's `failed` and `paused` parts leave it."""
    if start is not None:
        return start
    failed_hosts = [node.name for node in lab.nodes if node.failed]
    faults: list[Action] = [Submit(op.Pause(node.name)) for node in lab.nodes if node.paused and not node.failed]
    if lab.witness_failed or lab.witness_server in failed_hosts:
        faults.append(witness_fault(lab))
    faults += [KillProcess(name) for name in failed_hosts]
    faults += [HideLun(lun=lun) for lun in lab.failed_luns]
    faults += [KillProcess(BUS + bus) for bus in lab.failed_buses]
    faults += consequences(lab, ())
    if not faults:
        return None
    leader = ""
    if failed_hosts:  # the cluster still runs, so a survivor kept its vote in every tie
        leader = next((node.name for node in _working_hosts(lab) if node.weight), "")
    return StartState((), leader, tuple(dict.fromkeys(faults)))


def with_ignored_keys(running: Lab, described: Lab) -> Lab:
    """Return a running lab with those keys of its lab file that it ignores.

    A VM whose memory an operator has changed loses its `startup_memory`.
    """
    definition = running.definition("")
    hosts = {node.name: node for node in described.nodes}
    nodes = []
    for node in running.nodes:
        host = node if node.outside else hosts.get(node.name, node)
        nodes.append(replace(node, failed=host.failed, paused=host.paused))
    described_vms = {definition.present_name(vm.name): vm for vm in described.vms}
    vms = []
    for vm in running.vms:
        earlier = described_vms.get(vm.name, vm)
        has_same_memory = earlier.role.vm.memory_mb == vm.role.vm.memory_mb
        vms.append(replace(vm, startup_memory_mb=earlier.startup_memory_mb if has_same_memory else 0))
    return replace(
        running,
        nodes=tuple(nodes),
        vms=tuple(vms),
        witness_failed=described.witness_failed and definition.has_witness,
        failed_luns=tuple(volume.lun for volume in running.volumes if volume.lun in described.failed_luns),
        failed_buses=tuple(bus for bus in running.buses if bus in described.failed_buses),
        pool=described.pool,
        unknowns=described.unknowns,
    )


def _working_hosts(lab: Lab) -> list[LabNode]:
    return [node for node in lab.nodes if not (node.outside or node.failed)]


def _targets(failures: Sequence[SingleFailure], kind: FailureKind) -> set[str]:
    return {failure.target for failure in failures if failure.kind is kind}


def failed_parts(lab: Lab) -> list[SingleFailure]:
    """Return the failures that have happened already."""
    found = [SingleFailure(FailureKind.HOST, node.name) for node in lab.nodes if node.failed]
    if lab.witness_failed:
        found.append(SingleFailure(FailureKind.WITNESS, witness_name(lab)))
    found += [SingleFailure(FailureKind.VOLUME, volume.name) for volume in lab.volumes if volume.lun in lab.failed_luns]
    failed_networks = (network for network in lab.cluster_networks if network.bus in lab.failed_buses)
    found += [SingleFailure(FailureKind.NETWORK, network.name) for network in failed_networks]
    return found


def network_failures(lab: Lab) -> dict[str, tuple[str, ...]]:
    """Return the buses that fail with each network in use, and with each adapter that has several on one cable."""
    in_use = [network for network in lab.cluster_networks if network.is_in_use]
    found: dict[str, tuple[str, ...]] = {network.name: (network.bus,) for network in in_use}
    for adapter, networks in by_adapter(in_use).items():
        if adapter.cables == 1 and len(networks) > 1:
            found[ADAPTER + adapter.name] = buses_of(networks)
    return found


def witness_name(lab: Lab) -> str:
    """Return the name of the lab's witness."""
    return "Disk Witness" if lab.file_witness is None else lab.file_witness.resource_name


def witness_fault(lab: Lab) -> Fault:
    """Return the fault that makes the lab's witness fail."""
    if lab.witness_lun is None:
        return KillProcess(WITNESS)
    return HideLun(lun=lab.witness_lun)


def consequences(lab: Lab, failures: Sequence[SingleFailure]) -> Iterator[Fault]:
    """Yield the faults of everything that depends on the parts in `failures` and on those that have failed already."""
    if lab.witness_server and not killed_by(lab, failures).isdisjoint(witness_hosts(lab)):
        yield KillProcess(WITNESS)
    if lab.pool is not None and lab.pool.redundancy is not None:
        # A pool may keep its copies in different racks or sites, so their hosts do not count here.
        hosts = _targets([*failed_parts(lab), *failures], FailureKind.HOST)
        if len(hosts) > pool_tolerance(lab):
            yield KillProcess(ARRAY)


def isolates_hosts(lab: Lab, failures: Sequence[SingleFailure]) -> bool:
    """Return True if none of the lab's networks carries heartbeats after `failures`."""
    return not any(network.is_enabled for network in _working_networks(lab, failures))


def _working_networks(lab: Lab, failures: Sequence[SingleFailure]) -> list[ClusterNetwork]:
    lost = set(lab.failed_buses)
    known = network_failures(lab)
    for name in _targets(failures, FailureKind.NETWORK):
        lost.update(known.get(name, ()))
    return [network for network in lab.cluster_networks if network.bus not in lost]


def pool_tolerance(lab: Lab) -> int:
    """Return how many hosts the pool is known to survive losing. It needs the drives of half of its hosts."""
    assert lab.pool is not None
    return min(lab.pool.redundancy or 0, sum(not node.outside for node in lab.nodes) // 2)


def killed_by(lab: Lab, failures: Sequence[SingleFailure]) -> set[str]:
    """Return the hosts that fail in `failures`."""
    hosts = _targets(failures, FailureKind.HOST)
    sites = [SITE + name for name in _targets(failures, FailureKind.SITE)]
    racks = [RACK + name for name in _targets(failures, FailureKind.RACK)]
    if sites or racks:
        known = domains(replace(lab, vms=()).definition(""))  # the VMs would only make this slow
        for name in sites + racks:
            hosts.update(node.name for node in known[name].nodes)
    return hosts


def witness_hosts(lab: Lab) -> list[str]:
    """Return the hosts on which the witness share may be: one if the lab file says which, and none if it is outside."""
    if not lab.witness_server:
        return []
    group = next((role for role in lab.groups if role.name == lab.witness_server), None)
    if group is None:
        return [lab.witness_server]
    able = _working_hosts(lab)
    if group.possible:
        able = [node for node in able if node.id in group.possible]
    owner_assumed = any(vm.owner_assumed for vm in lab.vms if vm.name == group.name)
    owner = None if owner_assumed else group.owner
    return [node.name for node in able if node.id == owner] or [node.name for node in able]
