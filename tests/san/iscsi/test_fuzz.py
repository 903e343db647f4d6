"""A short run of the fuzz targets under Hypothesis. `make bench NAME=iscsi-fuzz` runs them for longer."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.san.iscsi.fuzzing import SEEDS, TARGETS, converse, execute

BYTES = st.binary(max_size=400)


@settings(max_examples=300, deadline=None)
@given(st.sampled_from([b"", b"\0", b"\1", b"\2", b"\xfc"]), BYTES)
def test_no_input_breaks_a_connection(options: bytes, data: bytes) -> None:
    """No command gets two statuses, and other connections are still served."""
    converse(options + data)


@settings(max_examples=300, deadline=None)
@given(BYTES)
def test_no_cdb_breaks_a_unit(data: bytes) -> None:
    """Every CDB gets a status, with sense data or parameter data only where that status allows it."""
    execute(data)


@pytest.mark.parametrize("target", TARGETS)
def test_seed_corpus_passes(target: str) -> None:
    """The corpus covers reads, burst writes, bad digests, CHAP, discovery and every command."""
    for seed in SEEDS[target]:
        TARGETS[target](seed)
