"""The rules of decision 0064."""

from __future__ import annotations

import pytest

from model.cluster.force_epochs import first_fencing_token
from model.cluster.vocabulary import BLOCK_BYTES, FencingToken, NodeId
from model.storage.disk_format import Claim
from model.storage.volume_header import VolumeHeader

HEADER = VolumeHeader(opened=66, allocated=65)
DISK = 7


def token(epoch: int) -> FencingToken:
    return FencingToken(first_fencing_token(epoch) + 1)


def test_header_is_read_back_and_a_blank_block_means_epoch_zero() -> None:
    assert len(HEADER.encode()) == BLOCK_BYTES
    assert VolumeHeader.decode(HEADER.encode()) == HEADER
    assert VolumeHeader.decode(bytes(BLOCK_BYTES)) == VolumeHeader(0, 0)


def test_epochs_only_rise() -> None:
    assert HEADER.admitting(token(65), allocates=True) is None
    assert HEADER.admitting(token(67), allocates=False) == VolumeHeader(67, 65)
    assert HEADER.admitting(token(67), allocates=True) == VolumeHeader(67, 67)


@pytest.mark.parametrize(("disk", "epoch", "intact"), [(DISK, 64, False), (DISK, 65, True), (DISK + 1, 66, False)])
def test_claimed_extent_is_intact_if_the_allocating_epoch_knew_its_disk(disk: int, epoch: int, intact: bool) -> None:
    assert HEADER.is_intact(Claim(disk, token(epoch), NodeId(1)).encode(), DISK, created=0) is intact


@pytest.mark.parametrize(("created", "intact"), [(0, False), (token(65), True), (token(66), False), (None, False)])
def test_unclaimed_extent_is_intact_if_the_allocating_epoch_gave_it_out(created: int | None, intact: bool) -> None:
    assert HEADER.is_intact(bytes(BLOCK_BYTES), DISK, created) is intact
