"""Canonical JSON: valid values round-trip, and all other input raises Malformed."""

import json
from typing import get_args, get_type_hints

import pytest
from hypothesis import assume, given, settings
from hypothesis import strategies as st

from model.cluster.vocabulary import GroupState
from model.formats.canonical_json import Malformed, dump, load, load_tagged
from model.values import field_names
from node.core.interface.commands import COMMANDS, AssignGroup, Command, NodeUp, ReportGroup
from node.core.interface.saved_state import RaftSnapshot, SavedState
from tests.node.core.strategies import commands, saved_states

junk = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(max_size=8),
    lambda inner: st.lists(inner, max_size=4) | st.dictionaries(st.text(max_size=8), inner, max_size=4),
    max_leaves=12,
)


@settings(deadline=None)
@given(commands)
def test_command_round_trips(command: Command) -> None:
    data = dump(command)
    assert load_tagged(COMMANDS, data) == command
    assert dump(load_tagged(COMMANDS, data)) == data


@settings(deadline=None, max_examples=50)
@given(saved_states)
def test_snapshot_round_trips(saved: SavedState) -> None:
    assert saved.snapshot is None or load(RaftSnapshot, dump(saved.snapshot)) == saved.snapshot


def test_equal_values_have_equal_bytes() -> None:
    """Nodes compare their databases byte by byte."""
    one, two = NodeUp(1, 2, 3), NodeUp(1, 2, 3)  # type: ignore[arg-type]
    assert dump(one) == dump(two) == b'{"is":"NodeUp","node":1,"incarnation":2,"store":3}'


@settings(deadline=None)
@given(st.binary(max_size=60))
def test_random_bytes_raise_malformed(data: bytes) -> None:
    with pytest.raises(Malformed):
        load_tagged(COMMANDS, data)
    with pytest.raises(Malformed):
        load(RaftSnapshot, data)


@settings(deadline=None, max_examples=200)
@given(st.sampled_from(COMMANDS), st.data())
def test_known_tag_with_random_contents_is_rejected_or_round_trips(kind: type[Command], draws: st.DataObject) -> None:
    contents = draws.draw(st.fixed_dictionaries({}, optional=dict.fromkeys(field_names(kind), junk)))
    data = json.dumps({"is": kind.__name__, **contents}).encode()
    try:
        value = load_tagged(COMMANDS, data)
    except Malformed:
        return
    assert load_tagged(COMMANDS, dump(value)) == value, "an accepted value must round-trip"


@settings(deadline=None, max_examples=100)
@given(commands, st.data())
def test_field_of_wrong_type_raises_malformed(command: Command, data: st.DataObject) -> None:
    fields = json.loads(dump(command))
    name = fields.pop("is")
    if not fields:
        return
    field = data.draw(st.sampled_from(sorted(fields)))
    wrong = data.draw(junk.filter(lambda value: type(value) is not type(fields[field])))
    is_optional = type(None) in get_args(get_type_hints(type(command))[field])
    assume(not (is_optional and (wrong is None or fields[field] is None)))  # the other type may then be right too
    fields[field] = wrong
    with pytest.raises(Malformed):
        load_tagged(COMMANDS, json.dumps({"is": name, **fields}).encode())


@pytest.mark.parametrize(
    "data",
    [
        b"[" * 100_000,
        b'{"a":' * 50_000,
        b"9" * 10_000,
        b"\xff\xfe",
        b'{"is":"NodeUp","node":1,"incarnation":2,"store":3,"more":4}',
        b'{"is":"NodeUp","node":1,"incarnation":2}',
        b'{"is":"NodeUp","node":true,"incarnation":2,"store":3}',
        b'{"is":"NodeUp","node":1.0,"incarnation":2,"store":3}',
        b'{"is":"ReportGroup","group":"D1","seen":1,"state":"GONE","cause":"","reason":""}',
        b'{"is":"ReportGroup","group":"D1","seen":1,"state":99,"cause":"","reason":""}',
        b'{"is":"os.system"}',
        b'["Noop"]',
        b'"ab"',
        b"null",
        b"{}",
        b'{"is":"ReportGroup","group":"\xff"}',
        b'{"is":"Batch","commands":[' * 50_000,
        b"",
    ],
    ids=lambda data: data[:30].decode("latin-1"),
)
def test_invalid_encoding_raises_malformed(data: bytes) -> None:
    with pytest.raises(Malformed):
        load_tagged(COMMANDS, data)


def test_error_message_gives_location_and_expected_type() -> None:
    with pytest.raises(Malformed, match=r"Expected `int`.*candidates\[1\]"):
        load_tagged(
            (AssignGroup,),
            b'{"is":"AssignGroup","group":"D1","seen":1,"owner":1,"cause":"","candidates":[1,"2"],"rule":"","restarts":0,"failovers":0,"resumes":0,"holder":0}',
        )


def test_enums_are_encoded_by_value() -> None:
    assert b'"state":0' in dump(ReportGroup("D1", 1, GroupState.ONLINE, "", ""))  # type: ignore[arg-type]


@pytest.mark.parametrize("text", ['"\\ud800"', '["Noop", "\\udfff"]'])
def test_lone_surrogate_is_rejected(text: str) -> None:
    """It could be decoded but not encoded again."""
    with pytest.raises(Malformed):
        load(str, text.encode())
    with pytest.raises(Malformed):
        load_tagged(COMMANDS, text.encode())


def test_number_too_large_for_float_raises_malformed() -> None:
    with pytest.raises(Malformed, match="out of range"):
        load(float, b"1" + b"0" * 400)


def test_error_that_quotes_the_input_is_one_short_line() -> None:
    with pytest.raises(Malformed) as raised:
        load_tagged(COMMANDS, json.dumps({"is": "Noop", "\n" + "x" * 10_000: 1}).encode())
    assert str(raised.value).isprintable()
    assert len(str(raised.value)) < 400
