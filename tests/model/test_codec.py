"""Canonical JSON: valid values round-trip, and all other input raises Malformed."""

from __future__ import annotations

import json

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from model.cluster.vocabulary import GroupState
from model.formats.canonical_json import Malformed, dump, dump_tagged, load, load_tagged
from node.core.interface.commands import COMMANDS, AssignGroup, Command, NodeUp, ReportGroup
from node.core.interface.saved_state import SavedState, Snapshot
from tests.node.core.strategies import commands, saved_states

junk = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(max_size=8),
    lambda inner: st.lists(inner, max_size=4) | st.dictionaries(st.text(max_size=8), inner, max_size=4),
    max_leaves=12,
)


@settings(deadline=None)
@given(commands)
def test_command_round_trips(command: Command) -> None:
    data = dump_tagged(command)
    assert load_tagged(COMMANDS, data) == command
    assert dump_tagged(load_tagged(COMMANDS, data)) == data


@settings(deadline=None, max_examples=50)
@given(saved_states)
def test_snapshot_round_trips(saved: SavedState) -> None:
    assert saved.snapshot is None or load(Snapshot, dump(saved.snapshot)) == saved.snapshot


def test_equal_values_have_equal_bytes() -> None:
    """Nodes compare their databases byte by byte."""
    one, two = NodeUp(1, 2, 3), NodeUp(1, 2, 3)  # type: ignore[arg-type]
    assert dump(one) == dump(two) == b'{"incarnation":2,"node":1,"store":3}'


@settings(deadline=None)
@given(st.binary(max_size=60))
def test_random_bytes_raise_malformed(data: bytes) -> None:
    with pytest.raises(Malformed):
        load_tagged(COMMANDS, data)
    with pytest.raises(Malformed):
        load(Snapshot, data)


@settings(deadline=None, max_examples=200)
@given(st.sampled_from(COMMANDS), junk)
def test_known_tag_with_random_contents_is_rejected_or_round_trips(kind: type[Command], contents: object) -> None:
    data = json.dumps([kind.__name__, contents]).encode()
    try:
        value = load_tagged(COMMANDS, data)
    except Malformed:
        return
    assert load_tagged(COMMANDS, dump_tagged(value)) == value, "an accepted value must round-trip"


@settings(deadline=None, max_examples=100)
@given(commands, st.data())
def test_field_of_wrong_type_raises_malformed(command: Command, data: st.DataObject) -> None:
    name, fields = json.loads(dump_tagged(command))
    if not fields:
        return
    field = data.draw(st.sampled_from(sorted(fields)))
    fields[field] = data.draw(junk.filter(lambda value: type(value) is not type(fields[field])))
    with pytest.raises(Malformed):
        load_tagged(COMMANDS, json.dumps([name, fields]).encode())


@pytest.mark.parametrize(
    "data",
    [
        b"[" * 100_000,
        b'{"a":' * 50_000,
        b"9" * 10_000,
        b"\xff\xfe",
        b'["NodeUp",{"node":1,"incarnation":2,"store":3,"more":4}]',
        b'["NodeUp",{"node":1,"incarnation":2}]',
        b'["NodeUp",{"node":true,"incarnation":2,"store":3}]',
        b'["NodeUp",{"node":1.0,"incarnation":2,"store":3}]',
        b'["ReportGroup",{"group":"D1","seen":1,"state":"GONE","cause":"","reason":""}]',
        b'["ReportGroup",{"group":"D1","seen":1,"state":0,"cause":"","reason":""}]',
        b'["os.system",{}]',
        b'["Noop"]',
        b'"ab"',
        b"null",
        b"",
    ],
    ids=lambda data: data[:30].decode("latin-1"),
)
def test_invalid_encoding_raises_malformed(data: bytes) -> None:
    with pytest.raises(Malformed):
        load_tagged(COMMANDS, data)


def test_error_message_gives_location_and_expected_type() -> None:
    with pytest.raises(Malformed, match=r"AssignGroup\.candidates\[1\]: int is expected"):
        load_tagged(
            (AssignGroup,),
            b'["AssignGroup",{"group":"D1","seen":1,"owner":1,"cause":"","candidates":[1,"2"],"rule":"","restarts":0,"failovers":0,"resumes":0,"holder":0}]',
        )


def test_enums_are_encoded_by_name() -> None:
    assert b'"ONLINE"' in dump(ReportGroup("D1", 1, GroupState.ONLINE, "", ""))  # type: ignore[arg-type]


@pytest.mark.parametrize("text", ['"\\ud800"', '["Noop", "\\udfff"]'])
def test_lone_surrogate_is_rejected(text: str) -> None:
    """It could be decoded but not encoded again."""
    with pytest.raises(Malformed):
        load(str, text.encode())
    with pytest.raises(Malformed):
        load_tagged(COMMANDS, text.encode())


def test_number_too_large_for_float_raises_malformed() -> None:
    with pytest.raises(Malformed, match="smaller number"):
        load(float, b"1" + b"0" * 400)
