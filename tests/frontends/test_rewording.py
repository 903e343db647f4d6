"""Rewording a reason or a refusal changes nothing but that text. The facts and replies come from the simulator."""

from collections.abc import Callable, Sequence
from functools import cache

import pytest

from analysis.explain.logs import own_lines
from analysis.explain.logs.events import Kind
from analysis.explain.logs.records import Line
from frontends.api.windows import history
from frontends.api.windows.differences import actions
from hvcluster.v1 import node_pb2
from model import operations as op
from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import LunId, NodeId
from model.errors import Exit, Failure
from model.history.facts import Fact
from model.history.recorded import RecordedFact, as_recorded
from model.reply_codes import ReplyNote
from model.values import replace
from node.core.interface.effects import Reply
from orchestrator.observe.events import routine_events
from orchestrator.observe.why import causes
from orchestrator.operate.requests import _raise_if_refused
from orchestrator.operate.storage import local_luns
from runs.verdict import records
from runs.verdict.timeline import RunTimeline
from sim.faults.labs import Plan
from tests.frontends.difference_cases import OFF, cluster
from tests.scenarios.files import find, read
from tests.scenarios.simulations import played
from tests.sim.lab import perform, running, send_request

pytestmark = pytest.mark.xdist_group("scenarios")

OTHER_WORDS = "in other words"
History = tuple[ClusterDefinition, Sequence[Fact]]


@cache
def facts_of(name: str) -> History:
    """Return the cluster and the facts of a stored scenario, or of a VM's reset."""
    if name != "reset":
        return read(find(name)).definition, played(find(name)).facts
    world = running(Plan(nodes=2, vms=1), 1)
    perform(world, op.PowerVm("D1", "reset"))
    return world.definition, world.facts


def triggers(definition: ClusterDefinition, facts: Sequence[RecordedFact]) -> set[object]:
    """Explain the last assignment, also without the earlier ones, as if the log of the first leader were lost."""
    last = next(fact for fact in reversed(facts) if fact.kind == "GROUP_ASSIGNED")
    found: set[object] = set()
    for known in (facts, [fact for fact in facts if fact.kind != "GROUP_ASSIGNED" or fact is last]):
        account = causes.explain(known, definition, last.about["group"])
        assert account is not None
        found.update(step.fact.kind for step in account.steps)
        found.add((known is facts, account.trigger))
        found.add((account.previous, account.rule, len(account.steps)))
    return found


def event_ids(_: ClusterDefinition, facts: Sequence[RecordedFact]) -> set[object]:
    events = [(fact.sequence, event_id) for fact, event_id in routine_events.with_event_ids(facts)]
    return {*events, *(event_id for _, event_id in events)}


def host_history(definition: ClusterDefinition, facts: Sequence[RecordedFact]) -> set[object]:
    found: set[object] = set()
    for node in definition.nodes:
        found.update(history.life(facts, NodeId(node.id)))
    for vm in history.of_vms(facts).values():
        found.update((vm.booted_us, "booted" if vm.booted_us else "never booted"))
    return found


def resets(_: ClusterDefinition, facts: Sequence[RecordedFact]) -> set[object]:
    timeline = RunTimeline(records.FactLogged(records.HOSTS, "", fact, at_s=0.0) for fact in facts)
    return {vm for vm, _ in timeline.resets}


def log_events(_: ClusterDefinition, facts: Sequence[RecordedFact]) -> set[object]:
    found: set[object] = set()
    for fact in facts:
        if event := own_lines.to_event(Line(fact.sequence, None, "INFO", "", fact.line)):
            found.update((event.kind, (fact.sequence, event.kind, event.about["from"])))
    return found


@pytest.mark.parametrize(
    ("name", "reader", "expected"),
    [
        ("path-lost", triggers, "PATH_DOWN"),
        ("node-killed", triggers, (False, causes.Trigger.NODE)),
        ("volume-live-migration", event_ids, 21301),
        ("node-stopped-gracefully", host_history, "booted"),
        ("reset", resets, "D1"),
        ("node-killed", log_events, Kind.GROUP_MOVED),
        ("node-stopped-gracefully", log_events, Kind.GRACEFUL),
        ("path-lost", log_events, Kind.PATH_LOST),
        ("volume-live-migration", log_events, Kind.MOVE_REQUESTED),
    ],
)
def test_reader_of_facts_ignores_the_wording_of_reasons(
    name: str, reader: Callable[[ClusterDefinition, Sequence[RecordedFact]], set[object]], expected: object
) -> None:
    definition, facts = facts_of(name)
    original = [as_recorded(fact, at, fact.at) for at, fact in enumerate(facts)]
    reworded = [as_recorded(replace(fact, reason=OTHER_WORDS), at, fact.at) for at, fact in enumerate(facts)]
    assert expected in reader(definition, reworded)
    assert reader(definition, reworded) == reader(definition, original)


def failure_of(reply: Reply) -> Failure:
    """Return what a caller gets for a reply, with other words in place of its text."""
    message = node_pb2.OperatorReply(code=reply.code, text=OTHER_WORDS, notes=reply.notes, subject=reply.subject)
    with pytest.raises(Failure) as raised:
        _raise_if_refused(message)
    return raised.value


def test_readers_of_replies_ignore_their_wording() -> None:
    world = running(Plan(nodes=2, vms=1), 1)
    perform(world, op.TakeCheckpoint("D1", "first"))
    taken_name = failure_of(send_request(world, op.TakeCheckpoint("D1", "first"), seconds=1))
    action = actions.ScriptAction("take-checkpoint", {"vm": "Web"}, cluster(OFF))
    assert list(actions.of_refusal(action, taken_name)) == ["checkpoint-name-is-unique"]

    lun = world.definition.groups[0].disk.lun
    taken_lun = failure_of(send_request(world, op.AddVm("Web", f"LUN {lun}"), seconds=1))
    assert local_luns.is_taken(taken_lun, lun)
    assert not local_luns.is_taken(taken_lun, LunId(lun + 1))

    assert send_request(world, op.Online("D1"), seconds=1).notes == (ReplyNote.UNCHANGED,)


def test_semicolon_in_a_problem_does_not_start_the_remedy() -> None:
    reply = send_request(running(Plan(nodes=2, vms=1), 1), op.TakeCheckpoint("a; b"), seconds=1)
    with pytest.raises(Failure) as raised:
        _raise_if_refused(node_pb2.OperatorReply(code=reply.code, text=reply.text, remedy=reply.remedy))
    assert (raised.value.status, raised.value.text) == (Exit.NOT_FOUND, "there is no VM 'a; b'")
    assert "D1" in raised.value.remedy
