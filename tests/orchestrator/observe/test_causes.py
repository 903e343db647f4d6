"""Tests for the analysis behind `hvc why`, using simulated and hand-made facts."""

from collections.abc import Iterable
from pathlib import Path

import pytest

from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import NodeId
from model.history.brief import with_node_names
from model.history.fact_codes import FactCode
from model.history.facts import Fact, FactKind
from model.history.recorded import RecordedFact
from model.lab import lab_file
from model.lab.template import render
from orchestrator.observe.why.causes import AssignmentHistory, FailoverPhase, Trigger, explain
from orchestrator.observe.why.explanation import format_lines, summary
from tests.scenarios.files import ALL, find, read
from tests.scenarios.simulations import played

pytestmark = pytest.mark.xdist_group("scenarios")

DEFINITION = lab_file.parse(render("HVCLUSTER", "x")).definition("c0ffee")
S = 1_000_000


def recorded(facts: Iterable[Fact]) -> list[RecordedFact]:
    """Convert simulated facts to recorded facts, with wall times that preserve their order."""
    found: list[RecordedFact] = []
    wall_us = 0
    for number, fact in enumerate(facts, 1):
        wall_us = max(wall_us, int(fact.at))
        about = {key: str(value) for key, value in fact.about}
        found.append(
            RecordedFact(
                fact.node,
                number,
                wall_us,
                wall_us,
                fact.kind.name,
                fact.reason,
                fact.line(),
                fact.kind.event_id,
                7,
                about,
            )
        )
    return found


def fact(at_s: float, node: int, kind: FactKind, reason: str = "because", **about: int | str) -> RecordedFact:
    at = int(at_s * S)
    attributes = {key: str(value) for key, value in about.items()}
    return RecordedFact(NodeId(node), at, at, at, kind.name, reason, reason, kind.event_id, 7, attributes)


def assigned(
    at_s: float, owner: int, fencing_token: int, reason: str = "because; the rule", **more: int | str
) -> RecordedFact:
    """Return an assignment of D1 by the leader, node 3."""
    about: dict[str, int | str] = {"group": "D1", "owner": owner, "fencing_token": fencing_token, "candidates": "2,3"}
    return fact(at_s, 3, FactKind.GROUP_ASSIGNED, reason, **about, placement=reason.rpartition("; ")[2], **more)


def account(*facts: RecordedFact, fencing_token: int = 0, unread: tuple[NodeId, ...] = ()) -> AssignmentHistory:
    """Explain an assignment of D1."""
    found = explain(facts, DEFINITION, "D1", fencing_token, unread)
    assert found is not None
    return found


def kinds(found: AssignmentHistory) -> list[tuple[str, FailoverPhase]]:
    """Return the kind and phase of each timeline entry."""
    return [(step.fact.kind, step.phase) for step in found.steps]


@pytest.mark.parametrize("path", ALL, ids=lambda path: path.stem)
def test_every_assignment_in_every_scenario_has_a_known_trigger(path: Path) -> None:
    scenario = read(path)
    facts = recorded(played(path).facts)
    accounts = [
        explain(facts, scenario.definition, str(fact.about["group"]), fact.number("fencing_token"))
        for fact in facts
        if fact.kind == "GROUP_ASSIGNED"
    ]
    assert accounts or not scenario.definition.groups
    for account in accounts:
        assert account is not None
        assert account.trigger is not Trigger.UNKNOWN
        assert account.rule
        assert account.steps[0].fact.wall_us == account.zero_us
        assert account.owner in account.candidates


@pytest.mark.parametrize(
    ("name", "trigger", "wanted"),
    [
        ("node-killed", Trigger.NODE, {"NODE_UNREACHABLE", "NODE_DOWN", "DISK_PREEMPTED", "DISK_ONLINE", "VM_ONLINE"}),
        ("node-stopped-gracefully", Trigger.MOVE, {"GROUP_MOVING", "NODE_LEAVING", "DISK_ONLINE", "VM_ONLINE"}),
    ],
)
def test_timeline_covers_cause_decision_disk_and_vm(name: str, trigger: Trigger, wanted: set[str]) -> None:
    scenario = read(find(name))
    facts = recorded(played(find(name)).facts)
    moved = next(f for f in facts if f.kind == "GROUP_ASSIGNED" and f.number("fencing_token") == 2)
    found = explain(facts, scenario.definition, str(moved.about["group"]), 2)
    assert found is not None
    assert found.trigger is trigger
    assert wanted <= {step.fact.kind for step in found.steps}
    assert found.online_us is not None
    assert found.online_us >= found.zero_us
    order = [step.fact.wall_us for step in found.steps]
    assert order == sorted(order)


def lost(*more: RecordedFact) -> list[RecordedFact]:
    """Return the facts of a failover of D1 from node 1 to node 2, merged with `more`."""
    facts = [
        assigned(10, 1, 1),
        fact(11, 1, FactKind.VM_ONLINE, group="D1", fencing_token=1),
        fact(60, 2, FactKind.NODE_UNREACHABLE, "nothing heard", peer=1),
        fact(60.1, 3, FactKind.NODE_DOWN, "no heartbeats from node 1 are reaching node 2", peer=1),
        assigned(
            60.2, 2, 2, "no heartbeats from node 1 are reaching node 2; fewest groups (0), lowest id among equals"
        ),
        fact(60.3, 2, FactKind.DISK_PREEMPTED, group="D1", victim=1, fencing_token=1),
        fact(61, 2, FactKind.VM_ONLINE, group="D1", fencing_token=2),
        *more,
    ]
    return sorted(facts, key=lambda fact: fact.wall_us)


def test_killed_node_leaves_a_reported_gap_in_the_logs() -> None:
    found = account(*lost())
    assert (found.trigger, found.previous, found.owner, found.zero_us) == (Trigger.NODE, 1, 2, 60 * S)
    assert kinds(found) == [
        ("NODE_UNREACHABLE", FailoverPhase.DETECTION),
        ("NODE_DOWN", FailoverPhase.DECISION),
        ("GROUP_ASSIGNED", FailoverPhase.DECISION),
        ("DISK_PREEMPTED", FailoverPhase.DISK),
        ("VM_ONLINE", FailoverPhase.VM),
    ]
    (unknown,) = found.unknown
    assert "HyperV-1 has logged nothing since" in unknown
    restarted = account(*lost(fact(90, 1, FactKind.SERVICE_STARTED)))
    assert "how HyperV-1 failed" in restarted.unknown[0]
    assert kinds(restarted)[-1] == ("SERVICE_STARTED", FailoverPhase.OLD_OWNER)


def test_surviving_old_owner_adds_its_own_facts() -> None:
    fenced = fact(75, 1, FactKind.VM_STOPPED, "RESERVATION CONFLICT", group="D1", fencing_token=1, cause="fenced")
    found = account(*lost(fact(62, 1, FactKind.QUORUM_LOST), fenced))
    assert found.unknown == ()
    assert kinds(found)[-2:] == [("QUORUM_LOST", FailoverPhase.OLD_OWNER), ("VM_STOPPED", FailoverPhase.OLD_OWNER)]


def test_unreadable_logs_and_missing_assignments_are_reported() -> None:
    found = account(*lost(), unread=(NodeId(1),))
    assert [text for text in found.unknown if "HyperV-1" in text] == ["the log of HyperV-1 cannot be read"]
    alone = account(assigned(60, 2, 2))
    assert alone.trigger is Trigger.UNKNOWN
    assert alone.previous == 0
    assert len(alone.unknown) == 2
    assert any("fencing token 1" in text for text in alone.unknown)
    assert any("Note: no log shows" in line for line in format_lines(alone, DEFINITION, list(alone.unknown)))
    assert explain(lost(), DEFINITION, "D1", 9) is None
    assert explain([], DEFINITION, "D1") is None


def test_earlier_assignment_excludes_facts_of_the_next() -> None:
    later = [
        fact(70, 3, FactKind.GROUP_MOVING, "an operator asked for it", group="D1", fencing_token=2),
        assigned(71, 3, 3),
    ]
    assert account(*lost(*later), fencing_token=2).steps == account(*lost()).steps
    moved = account(*lost(*later))
    assert (moved.fencing_token, moved.trigger, moved.zero_us) == (3, Trigger.MOVE, 70 * S)


def test_text_shows_node_names_rule_and_times() -> None:
    assert (
        with_node_names("no heartbeats from node 1 are reaching node 2", DEFINITION)
        == "no heartbeats from HyperV-1 are reaching HyperV-2"
    )
    text = summary(account(*lost()), DEFINITION)
    assert text.startswith("D1 (fencing token 2) failed over from HyperV-1 to HyperV-2 because HyperV-1 was removed")
    lines = format_lines(account(*lost()), DEFINITION, [])
    assert "HyperV-2, HyperV-3" in lines[1]
    assert "fewest groups (0)" in lines[1]
    assert any("+0.200 s" in line for line in lines)
    assert lines[-1] == "It came online 1.000 s after the first recorded cause."


def test_lost_disk_is_explained_as_a_failure() -> None:
    facts = [
        assigned(10, 1, 1),
        fact(20, 1, FactKind.DISK_LOST, "another key holds it", group="D1", lun=2, fencing_token=1),
        assigned(21, 2, 2, "terminated: the reservation is gone; next node by id after node 1"),
    ]
    found = account(*facts)
    assert found.trigger is Trigger.FAILURE
    assert "another key holds it" in summary(found, DEFINITION)
    assert kinds(found)[0] == ("DISK_LOST", FailoverPhase.CAUSE)
    assert found.online_us is None


def test_role_without_vm_is_online_when_its_owner_reports_it() -> None:
    pending = fact(11, 3, FactKind.GROUP_REPORTED, group="D1", fencing_token=1, state="PENDING")
    assert account(assigned(10, 1, 1), pending).online_us is None
    online = fact(12, 3, FactKind.GROUP_REPORTED, group="D1", fencing_token=1, state="ONLINE")
    assert account(assigned(10, 1, 1), pending, online).online_us == 12 * S


def test_planned_offline_and_online_is_not_a_failure() -> None:
    shut_down = fact(20, 1, FactKind.VM_STOPPED, "it is to be offline", group="D1", fencing_token=1, cause="shutdown")
    found = account(assigned(10, 1, 1), shut_down, assigned(30, 2, 2, "taken offline as planned; its last owner is up"))
    assert (found.trigger, found.zero_us) == (Trigger.ONLINE, 20 * S)
    assert "brought online on HyperV-2" in summary(found, DEFINITION)
    assert kinds(found)[0] == ("VM_STOPPED", FailoverPhase.CAUSE)


def test_preemption_names_the_higher_priority_group() -> None:
    preempted = fact(20, 3, FactKind.GROUP_PREEMPTED, "D9 needs its room", group="D1", fencing_token=1)
    found = account(assigned(10, 1, 1), preempted, assigned(30, 2, 2))
    assert found.trigger is Trigger.PREEMPTED
    assert "D9 needs its room" in summary(found, DEFINITION)


def test_unknown_node_keeps_its_number() -> None:
    empty = ClusterDefinition("X", "x", ())
    assert with_node_names("node 9 leads", empty) == "node 9 leads"


def test_timeline_ignores_causes_that_ended_before_the_failover() -> None:
    found = account(
        assigned(1, 2, 1),
        fact(2, 2, FactKind.VM_ONLINE, group="D1", fencing_token=1),
        fact(10, 2, FactKind.PATH_DOWN, path="A"),
        fact(12, 2, FactKind.PATH_UP, path="A"),
        fact(20, 3, FactKind.GROUP_WAITING, group="D1"),
        fact(21, 3, FactKind.GROUP_REPORTED, group="D1", fencing_token=1, state="ONLINE"),
        fact(100, 2, FactKind.PATH_DOWN, path="A"),
        assigned(103, 3, 2, "node 2 has lost its last path to the array; the rule", code=FactCode.STORAGE_LOST),
    )
    assert found.trigger is Trigger.FAILURE
    assert found.zero_us == 100 * S


def test_timeline_starts_at_the_latest_loss_of_a_node() -> None:
    found = account(
        assigned(1, 2, 1),
        fact(10, 3, FactKind.CONNECTION_LOST, peer=2),
        fact(12, 3, FactKind.ROUTE_UP, peer=2),
        fact(100, 3, FactKind.NODE_UNREACHABLE, peer=2),
        fact(101, 3, FactKind.NODE_DOWN, peer=2),
        assigned(101, 3, 2, "node 2 is down; the rule"),
    )
    assert found.trigger is Trigger.NODE
    assert found.zero_us == 100 * S


def test_added_vm_starts_because_it_was_created() -> None:
    """The history of a removed VM with the same name, and the formation of the cluster, are not causes."""
    earlier = (fact(1, 3, FactKind.CLUSTER_FORMED), assigned(10, 1, 1), fact(50, 3, FactKind.VM_CREATED, group="D1"))
    assert explain(earlier, DEFINITION, "D1") is None
    first = fact(51, 3, FactKind.GROUP_ASSIGNED, group="D1", owner=2, fencing_token=4, previous=0)
    found = account(*earlier, first)
    assert (found.trigger, found.zero_us, found.unknown) == (Trigger.CREATED, 50 * S, ())


@pytest.mark.parametrize("fencing_token", [2, 3], ids=["plain", "after a storage migration"])
def test_restore_is_the_cause_of_the_restart(fencing_token: int) -> None:
    earlier = (fact(1, 3, FactKind.CLUSTER_FORMED), assigned(10, 1, 1))
    found = account(*earlier, fact(50, 3, FactKind.CHECKPOINT_RESTORED, group="D1"), assigned(50, 1, fencing_token))
    assert (found.trigger, found.zero_us, found.unknown) == (Trigger.RESTORED, 50 * S, ())


@pytest.mark.parametrize(
    ("kind", "trigger"), [(FactKind.GROUP_MOVING, Trigger.MOVE), (FactKind.RESOURCE_FAILED, Trigger.FAILURE)]
)
def test_cause_is_found_after_a_storage_migration_skipped_a_token(kind: FactKind, trigger: Trigger) -> None:
    again = fact(51, 3, FactKind.GROUP_ASSIGNED, group="D1", owner=2, fencing_token=3, previous=1)
    assert account(assigned(10, 1, 1), fact(50, 1, kind, group="D1", fencing_token=1), again).trigger is trigger


def test_previous_owner_is_known_from_its_removal_without_its_log() -> None:
    reason = "no heartbeats from HyperV-1 are reaching HyperV-2"
    assignment = assigned(60, 2, 2, f"{reason}; fewest groups", lost=1)
    found = account(fact(59, 2, FactKind.NODE_DOWN, reason, peer=1), assignment, unread=(NodeId(1),))
    assert (found.trigger, found.previous) == (Trigger.NODE, 1)
