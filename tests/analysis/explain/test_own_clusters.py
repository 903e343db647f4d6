"""`hvc explain` on the logs of simulated scenarios, where the injected faults are the expected causes."""

from functools import cache
from pathlib import Path
from typing import Final

import pytest

from analysis.explain.analyse import analyse
from analysis.explain.cause import STAYED_DOWN, Cause, Confidence
from model import operations as op
from model.history.recorded import RecordedFact
from model.scenario.actions import Action, Submit
from model.scenario.faults import (
    VM_FAULTS,
    BreakVm,
    target_of,
)
from orchestrator.observe.events import logs
from tests.analysis.explain.inline_logs import causes_in, read_lines
from tests.scenarios.files import ALL, find, read
from tests.scenarios.simulations import played

pytestmark = pytest.mark.xdist_group("scenarios")

BEGAN_US: Final = 1_700_000_000_000_000
_VM: Final = frozenset({"resource-failed"})
_STORAGE: Final = frozenset({"storage-lost"})
_NETWORK: Final = frozenset({"cut-off", "route-lost"})
_REQUESTED: Final = frozenset({"moved-on-request"})
CAUSES: Final[dict[str, frozenset[str]]] = {
    **dict.fromkeys(("kill", "kill-at-effect", "kill-all", "kill-site"), frozenset({"node-died", "quarantined"})),
    "freeze": frozenset({"stood-still"}),
    "cut-site": _NETWORK | _STORAGE | {"witness-lost"},  # a site can lose the array and the witness too
    **dict.fromkeys(("stop", "shutdown", "remove-node"), frozenset({"stopped-on-purpose"})),
    **dict.fromkeys(("partition", "cut-route", "cut-peers", "cut-bus", "kill-bus"), _NETWORK),
    **dict.fromkeys(("kill-san", "kill-san-at-effect", "kill-san-lose-cache", "cut-array"), _STORAGE),
    **dict.fromkeys(("kill-witness", "cut-witness"), frozenset({"witness-lost"})),
    "pause": _REQUESTED,
    **dict.fromkeys(("move", "drain"), _REQUESTED | {"migration-failed"}),
    "hang-migrations": frozenset({"migration-failed"}),
    "move-storage": frozenset({"storage-move-failed"}),
    "fill-volume": frozenset({"volume-full", STAYED_DOWN}),  # a stopped VM does not start there
    **dict.fromkeys((BreakVm("", fault).category for fault in VM_FAULTS), _VM),
    **dict.fromkeys(("cut-network", "fail-resource", "crash-resource"), _VM),
    "crash-monitor": frozenset({"monitor-ended"}),
    "hang-monitor": frozenset({"deadlock"}),
}
"""The cause names that match each fault. Other fault kinds are repairs or harmless on their own."""
NO_TRACE: Final = frozenset(
    {
        "flapping-cable",
        "leader-cannot-call",
        "dynamic-disk-returns-to-its-volume",
        "unnamed-network-cut",
        "two-followers-lose-each-other",
    }
)
"""Scenarios whose fault ends before any node notices it, or has no effect on the cluster."""
CARRIED: Final = {
    "address-loses-public-network": _VM,
    "vm-network-on-cluster-network": _VM,
    "storage-network-dead": _STORAGE,
    "witness-behind-pulled-adapter": frozenset({"witness-lost"}),
}
"""Further causes that match a network's fault, in the scenarios in which something else lies on that network."""
UNSEEN_LOSS: Final = "stopped-node-forms-with-disk-witness"
"""The only running node is killed, so no log shows its loss. The incident is the role that then stays down."""


@cache
def run_and_explain(name: str) -> tuple[tuple[Action, ...], tuple[Cause, ...]]:
    """Run a scenario. Return the injected faults and the causes found in the nodes' logs."""
    path = find(name)
    outcome, definition = played(path), read(path).definition
    facts = [
        RecordedFact(
            fact.node,
            number,
            BEGAN_US + fact.at,
            fact.at,
            fact.kind.name,
            fact.reason,
            fact.line(),
            fact.kind.event_id,
            7,
            {key: str(known) for key, known in fact.about},
        )
        for number, fact in enumerate(outcome.facts)
    ]
    written = {node.name: [*logs.of_node(facts, definition, node.id)] for node in definition.nodes}
    cases = [read_lines(f"{node}_cluster.log", lines) for node, lines in written.items() if lines]
    causes = tuple(cause for found in analyse(cases) for cause in causes_in(found))
    return tuple(done.action for done in outcome.performed if done.action.category in CAUSES), causes


def fits(fault: Action, cause: Cause) -> bool:
    """Return True if the cause matches the fault and its target."""
    target = "".join(fault.names(op.Ref.NODE)[:1]) if isinstance(fault, Submit) else target_of(fault)
    named = target.startswith("HyperV-") and bool(cause.lost)
    return cause.name in CAUSES[fault.category] and (not named or target in cause.lost)


def has_a_cause(path: Path) -> bool:
    """Return True if a scenario injects a fault listed in CAUSES. Guest clusters are skipped: they mix two logs."""
    scenario = read(path)
    done = {step.action.category for step in scenario.steps if step.action is not None}
    return scenario.nested is None and bool(done & {*CAUSES})


@pytest.mark.parametrize("name", [path.stem for path in ALL if has_a_cause(path)])
def test_reported_cause_matches_the_injected_fault(name: str) -> None:
    """The first cause matches a fault and its target, and every certain cause matches a fault."""
    faults, causes = run_and_explain(name)
    assert bool(causes) == (name not in NO_TRACE)
    causes = tuple(cause for cause in causes if cause.name not in CARRIED.get(name, ()))
    if name == UNSEEN_LOSS:
        assert [cause.name for cause in causes] == [STAYED_DOWN, "stopped-on-purpose"]
    else:
        assert not causes or any(fits(fault, causes[0]) for fault in faults)
    certain = [cause for cause in causes if cause.confidence is Confidence.CERTAIN and cause.name != STAYED_DOWN]
    assert all(any(cause.name in CAUSES[fault.category] for fault in faults) for cause in certain)


def test_group_that_stays_down_is_reported_after_the_failure() -> None:
    died, down = run_and_explain("anti-affinity-enforced")[1]
    assert (died.name, down.name) == ("node-died", STAYED_DOWN)
    assert "anti-affinity class" in down.text


@pytest.mark.parametrize(
    ("name", "cause", "detail"),
    [
        ("volume-full", "volume-full", "Volume1 is full"),
        ("hosts-that-differ", "migration-failed", "processor-specific features"),
        ("storage-migration", "storage-move-failed", "does not present this LUN"),
    ],
)
def test_later_node_failure_does_not_hide_an_earlier_fault(name: str, cause: str, detail: str) -> None:
    """Each scenario kills a node afterwards."""
    causes = run_and_explain(name)[1]
    assert any(other.name == cause and detail in other.text for other in causes)
    assert "node-died" in {other.name for other in causes}


def test_logs_that_mention_each_others_nodes_belong_to_one_cluster() -> None:
    """No cause could be certain if their grouping counted as a guess."""
    refused_start, cause = run_and_explain("volume-full-of-checkpoints")[1]
    assert (cause.name, cause.confidence) == ("volume-full", Confidence.CERTAIN)
    assert "Volume1 is full" in refused_start.text


def test_frozen_dead_and_partitioned_nodes_are_distinguished() -> None:
    """All three look the same to their peers; only the node's own log differs."""
    assert [cause.name for cause in run_and_explain("node-frozen")[1]] == ["stood-still"]
    assert [cause.name for cause in run_and_explain("node-killed")[1]] == ["node-died"]
    assert {cause.name for cause in run_and_explain("minority-cut-off")[1]} == {"cut-off"}
