"""The checker of a disk witness follows an append that takes several writes."""

import pytest

from model.cluster.vocabulary import BLOCK_BYTES
from node.core.interface.commands import FormCluster
from node.core.interface.messages import Entry
from node.core.quorum.disk_witness_layout import Header, encode_record
from sim.checkers.witness import DiskWitnessChecker
from sim.world.interface import InvariantViolation
from sim.world.medium import SparseMedium

HEADER = Header.blank(1_000)


def append_in_two_writes(indexes: list[int], first_blocks: int) -> DiskWitnessChecker:
    """Append entries of three blocks each."""
    checker = DiskWitnessChecker(InvariantViolation)
    medium = SparseMedium(1_000)
    checker.written(0, HEADER.encode(), medium)
    data = b"".join(encode_record(HEADER.epoch, Entry(index, 1, FormCluster("x" * 1_200))) for index in indexes)
    checker.written(HEADER.log_start, data[: first_blocks * BLOCK_BYTES], medium)
    checker.written(HEADER.log_start + first_blocks, data[first_blocks * BLOCK_BYTES :], medium)
    return checker


@pytest.mark.parametrize("first_blocks", [1, 2, 3, 4])
def test_records_after_a_split_one_are_checked(first_blocks: int) -> None:
    assert append_in_two_writes([1, 2, 3], first_blocks).last == (1, 3)
    with pytest.raises(InvariantViolation, match="missing entries between 2 and 4"):
        append_in_two_writes([1, 2, 4], first_blocks)
