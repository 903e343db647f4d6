"""Lists the failures of a cluster, and the faults that cause each of them."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import combinations, permutations, product
from typing import Final, TypeAlias

from model import operations as op
from model.cluster.definition import ClusterDefinition
from model.lab.lab import Lab
from model.links.table import LinkKind
from model.scenario.actions import Action, Submit
from model.scenario.fault_domains import domains
from model.scenario.faults import CutLinks, Fault, HideLun, KillProcess
from model.scenario.targets import ARRAY, BUS, RACK, SITE

from .real_cluster import consequences, failed_parts, network_failures, witness_fault, witness_name
from .result import FailureCase, FailureKind, PairOrder, SingleFailure

Catalogue: TypeAlias = Mapping[SingleFailure, tuple[Action, ...]]
"""The faults that cause each single failure. The faults of one failure are injected at the same instant."""

MAX_DEPTH: Final = 2


def catalogue_of(lab: Lab) -> Catalogue:
    """Return every single failure that can still happen to a lab, in the order of `FailureKind`."""
    impossible = set()
    for part in failed_parts(lab):
        impossible.add(part)
        if part.kind is FailureKind.HOST:
            impossible.add(SingleFailure(FailureKind.DRAIN, part.target))
    found: dict[SingleFailure, list[Action]] = {}
    for kind, target, faults in _failures(lab):
        failure = SingleFailure(kind, target)
        if failure not in impossible:
            found.setdefault(failure, []).extend(faults)  # a cluster network may also be a VM network
    return {failure: _with_consequences(lab, faults, (failure,)) for failure, faults in found.items()}


def catalogue_of_case(lab: Lab, catalogue: Catalogue, case: FailureCase) -> Catalogue:
    """Return the faults of a case's parts. The second also has those that follow only from both, such as a pool's.

    Raises ValueError if the lab lacks a part of the case.
    """
    faults = {}
    for part in case.parts:
        if part not in catalogue:
            raise ValueError(f"{lab.name} has no {part}")
        faults[part] = catalogue[part]
    if case.second is not None:
        faults[case.second] = _with_consequences(lab, faults[case.second], case.parts)
    return faults


def _with_consequences(lab: Lab, faults: Sequence[Action], failures: Sequence[SingleFailure]) -> tuple[Action, ...]:
    """Add the faults that the last of `failures` brings about."""
    earlier = set(consequences(lab, failures[:-1]))
    found = list(faults)
    for fault in consequences(lab, failures):
        if fault not in earlier and fault not in found:
            found.append(fault)
    return tuple(found)


def _failures(lab: Lab) -> Iterator[tuple[FailureKind, str, Iterable[Action]]]:
    cluster = lab.definition("")
    hosts = [node.name for node in cluster.nodes if not node.outside]
    for host in hosts:
        yield FailureKind.HOST, host, [KillProcess(host)]
    yield from _domain_failures(cluster)
    if cluster.has_witness:
        yield FailureKind.WITNESS, witness_name(lab), [witness_fault(lab)]
    if lab.pool is None:
        yield FailureKind.ARRAY, "SAN", [KillProcess(ARRAY)]
    for volume in cluster.volumes:
        yield FailureKind.VOLUME, volume.name, [HideLun(lun=volume.lun)]
    for volume in cluster.volumes:
        space = lab.space_of(volume)
        if space.grows:
            # If the volume has room for its disks at their full size, growth is a case without any fault.
            faults = [Submit(op.FillVolume(volume.name))] if space.overcommitted else []
            yield FailureKind.GROWTH, volume.name, faults
    for name, buses in network_failures(lab).items():
        yield FailureKind.NETWORK, name, [KillProcess(BUS + bus) for bus in buses]
    for network in cluster.networks:
        yield FailureKind.NETWORK, network, (CutLinks.of(host, LinkKind.NETWORK, network) for host in hosts)
    if lab.pool is None:
        initiators = list(hosts)
        if lab.nested:
            initiators += [node.name for node in lab.nested[0].nodes]
        for path in cluster.paths:
            yield FailureKind.PATH, path, [CutLinks.of(name, LinkKind.ARRAY, path) for name in initiators]
    for host in hosts:
        yield FailureKind.DRAIN, host, [Submit(op.Pause(host, drain=True))]


def cuts_vm_network(lab: Lab, case: FailureCase) -> bool:
    """Return True if a part of a case is the failure of a VM network on every host."""
    targets = {part.target for part in case.parts if part.kind is FailureKind.NETWORK}
    return bool(targets) and not targets.isdisjoint(lab.definition("").networks)


def _domain_failures(cluster: ClusterDefinition) -> Iterator[tuple[FailureKind, str, Iterable[Action]]]:
    known = domains(cluster)
    sites = [name for name in known if name.startswith(SITE)]
    for name in known:
        if name in sites:
            yield FailureKind.SITE, name.removeprefix(SITE), [KillProcess(name)]
        else:
            yield FailureKind.RACK, name.removeprefix(RACK), [KillProcess(name)]
    for one, other in combinations(sites, 2):
        cut = CutLinks(one, links=(other,))
        if cut.parts(cluster):
            yield FailureKind.LINK, f"{known[one].site}-{known[other].site}", [cut]


def cases_of(lab: Lab, depth: int = 1) -> tuple[FailureCase, ...]:
    """Return the cases to assess: all single failures and, at depth 2, all pairs.

    Two failures are paired at the same time and in both orders. A drain is paired with each failure that happens
    during it. A pair is omitted if one failure contains the other, as a site contains its hosts. Growth takes
    weeks and stops a volume's VMs whatever else happens, so it is not paired.
    Raises ValueError for any other depth.
    """
    if not 1 <= depth <= MAX_DEPTH:
        raise ValueError(f"the depth must be 1 or 2, not {depth}")
    catalogue = catalogue_of(lab)
    cases = [FailureCase(failure) for failure in catalogue]
    if depth > 1:
        cases += _pairs(lab.definition(""), catalogue)
    return tuple(cases)


def _pairs(cluster: ClusterDefinition, catalogue: Catalogue) -> Iterator[FailureCase]:
    drains = []
    faults_of: dict[SingleFailure, set[Fault]] = {}
    for failure, faults in catalogue.items():
        if failure.kind is FailureKind.DRAIN:
            drains.append(failure)
        elif failure.kind is not FailureKind.GROWTH:
            faults_of[failure] = set(elementary(cluster, faults))

    def one_contains_other(first: SingleFailure, second: SingleFailure) -> bool:
        return faults_of[first] <= faults_of[second] or faults_of[second] <= faults_of[first]

    for first, second in combinations(faults_of, 2):
        if not one_contains_other(first, second):
            yield FailureCase(first, second, PairOrder.TOGETHER)
    for first, second in permutations(faults_of, 2):
        if not one_contains_other(first, second):
            yield FailureCase(first, second, PairOrder.AFTER)
    for drain, failure in product(drains, faults_of):
        yield FailureCase(drain, failure, PairOrder.DURING)


def elementary(cluster: ClusterDefinition, faults: Iterable[Action]) -> list[Fault]:
    """Return the faults, each one of a site or rack as those of its nodes, witness and array. Omit operations."""
    parts: list[Fault] = []
    for fault in faults:
        if isinstance(fault, Fault):
            parts += fault.parts(cluster)
    return parts
