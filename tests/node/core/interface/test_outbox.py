"""The outbox merges all changes to saved state from one event into a single Save, which comes first."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from model.cluster.vocabulary import NO_NODE, Incarnation, Instant, NodeId, StoreId
from model.cluster.votes import Configuration
from model.history.facts import FactKind
from node.core.interface.commands import Noop
from node.core.interface.effects import CancelTimer, RecordFact, Save, Send, SetTimer, saved_after
from node.core.interface.messages import Entry, TimeoutNow
from node.core.interface.outbox import Outbox
from node.core.interface.saved_state import RaftSnapshot, SavedState


def test_save_precedes_all_other_effects() -> None:
    out = Outbox(NodeId(1))
    out.send(NodeId(2), TimeoutNow(1))
    out.save_vote(2, NodeId(1))
    out.timer("tick", 5)
    out.save_append((Entry(2, 2, Noop()),))
    effects = out.take()
    assert [type(effect) for effect in effects] == [Save, Send, SetTimer]
    assert effects[0] == Save(vote=(2, NodeId(1)), append=(Entry(2, 2, Noop()),))


def test_no_save_without_changes() -> None:
    out = Outbox(NodeId(1))
    out.save_append(())
    out.cancel("tick")
    assert out.take() == [CancelTimer("tick")]


def test_take_empties_outbox() -> None:
    out = Outbox(NodeId(1))
    out.save_identity(StoreId(7), Incarnation(2))
    assert out.take() == [Save(identity=(StoreId(7), Incarnation(2)))]
    assert out.take() == []


@pytest.mark.conforms("event-log")
def test_fact_has_node_time_and_reason() -> None:
    out = Outbox(NodeId(3))
    out.now = Instant(42)
    out.fact(FactKind.LEADER_ELECTED, "two of three votes", term=9)
    (record,) = out.take()
    assert isinstance(record, RecordFact)
    assert (record.fact.node, record.fact.at, record.fact.reason, record.fact.get("term")) == (
        3,
        42,
        "two of three votes",
        9,
    )


steps = st.lists(
    st.one_of(
        st.tuples(st.just("append"), st.integers(1, 3)),
        st.tuples(st.just("truncate"), st.integers(2, 12)),
        st.tuples(st.just("compact"), st.integers(2, 12)),
        st.tuples(st.just("replace"), st.integers(2, 12)),
        st.tuples(st.just("vote"), st.integers(1, 9)),
    ),
    max_size=10,
)


@settings(max_examples=300, deadline=None)
@given(steps)
def test_merged_save_equals_sequence_of_single_saves(script: list[tuple[str, int]]) -> None:
    first = RaftSnapshot(1, 1, Configuration((), False), b"{}")
    start = SavedState(StoreId(1), Incarnation(1), 1, NO_NODE, first, (Entry(2, 1, Noop()), Entry(3, 1, Noop())))
    merged, single = Outbox(NodeId(1)), Outbox(NodeId(1))
    step_by_step, term = start, 1
    for operation, number in script:
        base = step_by_step.snapshot.index if step_by_step.snapshot else 0
        last = step_by_step.entries[-1].index if step_by_step.entries else base
        term += 1
        for out in (merged, single):
            if operation == "append":
                out.save_append([Entry(last + n, term, Noop()) for n in range(1, number + 1)])
            elif operation == "truncate" and number > base:
                out.save_truncate(number)
            elif operation == "compact" and base < number <= last:
                out.save_snapshot(RaftSnapshot(number, 1, Configuration((), False), b"{}"), reset_log=False)
            elif operation == "replace":
                out.save_snapshot(RaftSnapshot(number, term, Configuration((), False), b"{}"), reset_log=True)
            elif operation == "vote":
                out.save_vote(number, NodeId(number))
        for effect in single.take():
            assert isinstance(effect, Save)
            step_by_step = saved_after(step_by_step, effect)
    effects = merged.take()
    assert len(effects) <= 1
    combined = start
    for effect in effects:
        assert isinstance(effect, Save)
        combined = saved_after(start, effect)
    assert combined == step_by_step
