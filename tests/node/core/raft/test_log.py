"""The Raft log, compared with a plain list and with its saved state."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from model.cluster.vocabulary import NO_NODE, Incarnation, NodeId, StoreId
from model.cluster.votes import Configuration, Voter
from model.values import replace
from node.core.interface.commands import Command, Configure, Noop
from node.core.interface.effects import Save, saved_after
from node.core.interface.messages import Entry
from node.core.interface.outbox import Outbox
from node.core.interface.saved_state import RaftSnapshot, SavedState
from node.core.raft.log import RaftLog


def voters(*nodes: int) -> Configuration:
    return Configuration(tuple(Voter(NodeId(n), StoreId(n)) for n in nodes), False)


FIRST = RaftSnapshot(1, 1, voters(1, 2, 3), b"{}")
START = SavedState(StoreId(1), Incarnation(1), 1, NO_NODE, FIRST, ())

commands: st.SearchStrategy[Command] = st.one_of(
    st.just(Noop()),
    st.sets(st.integers(1, 5), min_size=1).map(lambda nodes: Configure(voters(*sorted(nodes)), "drawn")),
)
steps = st.lists(
    st.one_of(
        st.tuples(st.just("append"), st.lists(commands, min_size=1, max_size=4)),
        st.tuples(st.just("truncate"), st.integers(0, 30)),
        st.tuples(st.just("compact"), st.integers(0, 30)),
        st.tuples(st.just("save"), st.none()),
    ),
    max_size=30,
)


@settings(max_examples=200, deadline=None)
@given(steps)
def test_log_matches_list_model_and_saved_state(script: list[tuple[str, object]]) -> None:
    out = Outbox(NodeId(1))
    log = RaftLog(START, out)
    disk = START
    plain: list[Entry] = []  # everything after index 1, compacted or not
    base, term = 1, 1
    for operation, argument in script:
        last = 1 + len(plain)
        if operation == "append":
            assert isinstance(argument, list)
            term += 1
            entries = tuple(Entry(last + n, term, command) for n, command in enumerate(argument, 1))
            log.append(entries)
            plain += entries
        elif operation == "truncate":
            assert isinstance(argument, int)
            at = base + 1 + argument
            if at <= last:
                log.truncate_from(at)
                del plain[at - 2 :]
        elif operation == "compact":
            assert isinstance(argument, int)
            at = base + argument
            if base < at <= last:
                log.compact(RaftSnapshot(at, plain[at - 2].term, log.configuration_at(at), b"{}"))
                base = at
        for effect in out.take() if operation == "save" else ():
            assert isinstance(effect, Save)
            disk = saved_after(disk, effect)
    for effect in out.take():
        assert isinstance(effect, Save)
        disk = saved_after(disk, effect)
    again = RaftLog(disk, Outbox(NodeId(1)))
    last = 1 + len(plain)
    for one in (log, again):
        assert (one.snapshot_index, one.last_index) == (base, last)
        assert one.last_term == (plain[-1].term if plain else 1)
        assert one.entries_from(base + 1, 1000) == tuple(plain[base - 1 :])
        for index in range(-1, last + 3):
            known = base <= index <= last
            expected = (plain[index - 2].term if index > 1 else 1) if known else None
            assert one.term_at(index) == expected
        for index in range(base, last + 1):
            changes = [e.command.configuration for e in plain[: index - 1] if isinstance(e.command, Configure)]
            assert one.configuration_at(index) == (changes[-1] if changes else FIRST.configuration)
        assert one.configuration == one.configuration_at(last)


def test_wiped_store_has_empty_log_and_no_voters() -> None:
    log = RaftLog(replace(START, snapshot=None), Outbox(NodeId(1)))
    assert (log.last_index, log.last_term, log.snapshot_index) == (0, 0, 0)
    assert log.configuration.votes == 0


def test_replace_discards_old_log_in_memory_and_store() -> None:
    out = Outbox(NodeId(1))
    log = RaftLog(START, out)
    log.append((Entry(2, 1, Noop()), Entry(3, 1, Configure(voters(1), "ours"))))
    newer = RaftSnapshot(7, 4, voters(2, 3), b"{}")
    log.replace(newer, (Entry(8, 5, Noop()),))
    (save,) = out.take()
    assert isinstance(save, Save)
    disk = saved_after(START, save)
    assert (disk.snapshot, disk.entries) == (newer, (Entry(8, 5, Noop()),))
    assert log.configuration == voters(2, 3)


@given(st.tuples(st.integers(0, 5), st.integers(0, 5)), st.lists(st.integers(1, 3), max_size=5))
@pytest.mark.conforms("database")
def test_up_to_date_compares_last_term_then_length(other: tuple[int, int], terms: list[int]) -> None:
    """Raft 5.4.1."""
    log = RaftLog(START, Outbox(NodeId(1)))
    log.append(tuple(Entry(2 + n, term, Noop()) for n, term in enumerate(sorted(terms))))
    term, index = other
    newer = term > log.last_term or (term == log.last_term and index >= log.last_index)
    assert log.candidate_is_up_to_date(term, index) == newer
