"""Builds the lab configuration for a scenario, and rejects scenarios that only the simulator can run."""

from __future__ import annotations

import itertools
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Final

from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import BLOCK_BYTES, LunId
from model.scenario.faults import SIMULATED_ONLY, FaultKind
from model.scenario.scenario import Scenario
from model.storage.scsi import Transport
from orchestrator.errors import Exit, Failure
from orchestrator.lab import guest_clusters
from orchestrator.lab.lab import LAB_TIME_SCALE, Lab, LabLun, LabNode, LabVm

LUN_BYTES: Final = 16 << 20
SYSTEM_BYTES: Final = 64 << 20
"""The size of a guest node's disk. The node appends to the disk every time it saves its state."""


def lab_of(definition: ClusterDefinition, write_cache: bool = False, transports: Sequence[Transport] = ()) -> Lab:
    """Build a lab that runs ten times faster than Windows Server. `transports` are assigned to nodes round-robin."""
    kinds = itertools.cycle([(each,) for each in transports] or [()])
    witness = () if definition.witness_lun is None else (definition.witness_lun,)
    luns = sorted({*witness, *(g.lun for g in definition.groups), *(volume.lun for volume in definition.volumes)})
    return Lab(
        name=definition.name,
        nodes=tuple(
            LabNode(n.id, n.name, n.weight, n.site, n.memory_mb, n.processors, n.rack, n.chassis, n.outside, kind)
            for n, kind in zip(definition.nodes, kinds, strict=False)
        ),
        luns=tuple(LabLun(LunId(lun), _lun_bytes(definition, LunId(lun))) for lun in luns),
        vms=tuple(
            LabVm(
                g.name,
                g.lun,
                g.preferred,
                g.possible,
                g.owner,
                g.boot_delay_ms,
                0,
                g.policy,
                g.memory_mb,
                g.resiliency_period_ms,
                g.active_mb,
                g.dirty_mb_per_s,
                g.extent,
                g.processor_load,
                g.network,
            )
            for g in definition.groups
            if not g.resources
        ),
        roles=tuple(g for g in definition.groups if g.resources),
        rules=definition.rules,
        sets=definition.sets,
        preferred_site=definition.preferred_site,
        witness_lun=definition.witness_lun,
        properties=replace(definition.properties, time_scale=LAB_TIME_SCALE),
        file_witness=definition.file_witness,
        san_ports=(0,) * len(definition.paths),
        aptpl=definition.aptpl,
        write_cache=write_cache,
        volumes=definition.volumes,
    )


def lab_for(scenario: Scenario, transports: Sequence[Transport] = ()) -> Lab:
    """Build the lab of a scenario, including its guest cluster."""
    hosts = lab_of(scenario.definition, cuts_power(scenario), transports)
    if scenario.guests is None:
        return hosts
    disks = {vm.lun for vm in hosts.vms if vm.name in [node.name for node in scenario.guests.nodes]}
    luns = tuple(
        replace(lun, size_bytes=max(lun.size_bytes, SYSTEM_BYTES)) if lun.id in disks else lun for lun in hosts.luns
    )
    return guest_clusters.combine_labs(
        replace(hosts, luns=luns), [lab_of(scenario.guests, transports=(Transport.ISCSI,))]
    )


def _lun_bytes(definition: ClusterDefinition, lun: LunId) -> int:
    ends = [group.extent.end for group in definition.groups if group.extent is not None and group.lun == lun]
    return max([LUN_BYTES, *(end * BLOCK_BYTES for end in ends)])


def fault_kinds(scenario: Scenario) -> frozenset[FaultKind]:
    return frozenset(step.fault.kind for step in scenario.steps if step.fault is not None)


def cuts_power(scenario: Scenario) -> bool:
    """Return True if the scenario needs an array with a volatile write cache."""
    return FaultKind.SAN_POWER_LOSS in fault_kinds(scenario)


def require_real(*scenarios: Scenario) -> None:
    """Raise Failure (USAGE) listing everything in the scenarios that only the simulator supports."""
    found = [line for scenario in scenarios for line in _simulated(scenario)]
    if found:
        text = "\n".join(["only the simulator can do this; nothing was started", *found])
        raise Failure(Exit.USAGE, text, "run it with `hvc sim run FILE`")


def _simulated(scenario: Scenario) -> Iterator[str]:
    if not scenario.definition.paths:
        yield f"{scenario.name}: [lab]: `paths` is 0; a real array always has a port"
    for number, step in enumerate(scenario.steps, 1):
        if scenario.guests is not None and step.fault is not None and step.fault.kind is FaultKind.ORCHESTRATOR_KILL:
            yield (
                f"{scenario.name}: step {number}: `orchestrator_kill`: a lab with guests cannot outlive its "
                "orchestrator"
            )
        if step.fault is not None and step.fault.kind in SIMULATED_ONLY:
            kind = step.fault.kind
            yield f"{scenario.name}: step {number}: `{kind.name.lower()}`: {SIMULATED_ONLY[kind]}"
