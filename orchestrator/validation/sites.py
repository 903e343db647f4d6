"""The validation test for the loss of a whole site.

The test uses the current votes and the total memory, so it finds only failures that are certain. `hvc assess` simulates
each failure, and also finds VMs that stay down because of placement rules or the memory of single hosts.
"""

from collections.abc import Iterator
from typing import Final

from model.cluster.vocabulary import StoreId
from model.cluster.votes import Configuration, Voter
from model.scenario.fault_domains import domains
from model.scenario.faults import KillProcess
from model.scenario.targets import ARRAY, WITNESS
from model.status.view import View
from orchestrator.observe.documents.json_views import members
from orchestrator.observe.snapshot import Snapshot

from .report import ReportLine, failed, ok, skipped, warning

_DETAILS: Final = "run `hvc assess` for details and remedies"


def site_loss(snapshot: Snapshot) -> list[ReportLine]:
    """Warn about each site whose loss would cost the cluster its quorum, its array or the memory for its VMs."""
    sites = {target: domain.site for target, domain in domains(snapshot.definition).items() if domain.site}
    if len(sites) < 2:
        return [skipped("the cluster does not span several sites")]
    if snapshot.best is None:
        return [failed("no node is responding")]
    lines = []
    for target, site in sites.items():
        found = [warning(f"losing {site} {text}; {_DETAILS}") for text in _losses(snapshot, snapshot.best, target)]
        lines += found or [ok(f"losing {site} leaves a quorum, the array and enough memory in total")]
    return lines


def _losses(snapshot: Snapshot, status: View, target: str) -> Iterator[str]:
    definition = snapshot.definition
    killed = {part.target for part in KillProcess(target).parts(definition)}
    left = {node.id: node for node in members(snapshot) if node.name not in killed}

    def survives(voter: Voter) -> bool:
        return voter.node in left

    voters = tuple(Voter(row.id, StoreId(0)) for row in status.nodes if row.dynamic_weight)
    votes = Configuration(voters, witness=bool(status.witness_dynamic_weight))
    witness = (WITNESS if definition.witness_lun is None else ARRAY) not in killed
    if not left or not votes.is_quorum(survives, witness=witness):
        yield f"loses quorum: {votes.count(survives, witness=witness)} of {votes.votes} votes remain"
    if ARRAY in killed:
        yield "loses the only copy of the array"
    wanted = {row.name for row in status.groups if row.desired_online}
    need_mb = sum(group.vm.memory_mb for group in definition.groups if group.name in wanted)
    have_mb = sum(node.memory_mb for node in left.values())
    if left and all(node.memory_mb for node in left.values()) and need_mb > have_mb:
        yield f"leaves VMs without memory: they need {need_mb} MB, and {have_mb} MB remain"
