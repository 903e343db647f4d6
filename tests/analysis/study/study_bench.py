"""Helpers that build small studies with fixed recovery times instead of measured ones."""

from __future__ import annotations

import math
from dataclasses import replace

from analysis.study.measure import IncidentKind, Samples, incidents
from analysis.study.monte_carlo import Tally
from analysis.study.study_file import Component, Distribution, RandomDuration, Rate, Study, Topology
from analysis.study.years import ClusterModel
from model.cluster.properties import defaults

HOUR = 3600.0
NEVER = Rate(RandomDuration(math.inf), RandomDuration(1.0))


def rate(mttf_h: float, mttr_h: float, distribution: Distribution = Distribution.EXPONENTIAL) -> Rate:
    """Return a rate with the given mean times to failure and repair, in hours."""
    return Rate(RandomDuration(mttf_h * HOUR, distribution), RandomDuration(mttr_h * HOUR, distribution))


def study(years: float, crews: int | None = None, **rates: Rate) -> Study:
    """Return a study in which only the named components fail."""
    table = {component: rates.get(component.value, NEVER) for component in Component}
    return Study("bench", "test study", years, 1, table, (), crews)


def topology(hosts: int, witness: bool = False, dynamic: bool = True, vms: int = 1, boot_s: float = 1.0) -> Topology:
    """Return a ws2012r2 cluster, optionally with dynamic quorum turned off."""
    properties = defaults("ws2012r2")
    if not dynamic:
        properties = replace(properties, dynamic_quorum=False, dynamic_witness=False)
    return Topology(f"{hosts} hosts", hosts, witness, properties, vms=vms, boot_s=boot_s)


def fixed_samples(topology: Topology, wait_s: float) -> Samples:
    """Return samples in which every incident takes `wait_s` and a rejoining host causes no downtime."""
    return {s: (0.0 if s.kind is IncidentKind.RETURN else wait_s,) for s in incidents(topology)}


def run(study: Study, topology: Topology, wait_s: float, seed: str = "1") -> Tally:
    """Simulate all of the study's years in a single replication."""
    return ClusterModel(study, topology, fixed_samples(topology, wait_s), seed, study.years).run()


def unavailability(tally: Tally) -> float:
    """Return the fraction of time that a VM was down."""
    return sum(tally.down_s.values()) / tally.vm_s
