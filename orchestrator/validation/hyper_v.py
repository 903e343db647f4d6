"""The Hyper-V Configuration tests, which find the hosts to which a VM cannot move."""

from model.cluster.hardware import incompatibilities, processors_differ
from model.values import replace
from model.vms import unclustered
from orchestrator.observe.documents.json_views import members
from orchestrator.observe.snapshot import Snapshot

from .report import ReportLine, failed, ok, warning


def processors(snapshot: Snapshot) -> list[ReportLine]:
    """Warn if the hosts have different processors."""
    if snapshot.best is None:
        return [failed("no node is responding")]
    nodes = tuple(members(snapshot))
    if not processors_differ(nodes):
        return [ok("all hosts have the same processor")]
    return [warning(f"{n.name}: {n.processor_vendor}, generation {n.processor_generation}") for n in nodes]


def virtual_machines(snapshot: Snapshot) -> list[ReportLine]:
    """Warn about each VM without a role, and each possible owner that lacks a VM's switch, ISO or processor."""
    if snapshot.best is None:
        return [failed("no node is responding")]
    cluster = replace(snapshot.definition, nodes=tuple(replace(node, outside=False) for node in members(snapshot)))
    lines = [warning(text) for vm in cluster.groups for text in incompatibilities(cluster, vm)]
    lines += map(warning, unclustered.warnings(snapshot.definition))
    return lines or [ok("every VM can migrate to all its possible owners")]
