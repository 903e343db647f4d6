"""A short run of the fuzzer's targets on whatever hypothesis thinks of; `make fuzz-iscsi` looks for longer."""

from __future__ import annotations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.san.iscsi.fuzzing import SEEDS, TARGETS, converse, execute

BYTES = st.binary(max_size=400)


@settings(max_examples=300, deadline=None)
@given(st.sampled_from([b"", b"\0", b"\1", b"\2", b"\xfc"]), BYTES)
def test_no_conversation_breaks_a_connection(options: bytes, data: bytes) -> None:
    """Fuzzing: whatever is said on a connection is answered once, in time, and others are served afterwards."""
    converse(options + data)


@settings(max_examples=300, deadline=None)
@given(BYTES)
def test_no_cdb_breaks_a_unit(data: bytes) -> None:
    """Fuzzing: every CDB with any data has a status, and sense or data only where that status has them."""
    execute(data)


@pytest.mark.parametrize("target", TARGETS)
def test_what_the_fuzzer_begins_with_is_sound(target: str) -> None:
    """Fuzzing: reads, writes in bursts, damaged data, CHAP, discovery, and every command there is."""
    for seed in SEEDS[target]:
        TARGETS[target](seed)
