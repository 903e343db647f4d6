"""A claim is in the array's journal before it is on the disk."""

import contextlib
from pathlib import Path

import pytest

from hvcluster.v1 import san_pb2
from model.cluster.vocabulary import BLOCK_BYTES, LunId, PathName
from model.storage.scsi import CompareAndWrite, Nexus
from san.core.interface import CreateLun
from san.target.backing_store import Media
from san.target.command_journal import CommandJournal
from san.target.driver import Target

LUN = LunId(1)


async def test_row_of_compare_and_write_is_stored_before_its_block(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    stored_rows: list[list[int]] = []
    with contextlib.closing(Media(tmp_path)) as media, contextlib.closing(CommandJournal(tmp_path)) as journal:
        target = Target(media, journal)
        await target.administer(lambda request: CreateLun(request, LUN, 16, ("host",)))
        session = target.log_in(Nexus("host", PathName("A")), 16, ended=print)
        assert session is not None
        monkeypatch.setattr(media, "write", lambda *_: stored_rows.append([row.status for row in journal.read(1, 9)]))
        claim = CompareAndWrite(0, bytes(BLOCK_BYTES), b"c" * BLOCK_BYTES)
        for _ in range(2):  # the first command of a session may get a unit attention
            target.execute(session, LUN, claim)
    assert stored_rows[0][-1:] == [san_pb2.SCSI_STATUS_GOOD]
