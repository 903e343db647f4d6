"""A database on blocks: power fails at any write, or in the middle of one, and every commit that returned is there."""

from __future__ import annotations

import random

import apsw
import pytest

from model.cluster.vocabulary import BLOCK_BYTES
from node.rhs.services.sqlite_on_lun import LunFiles, NotOurs, Store

SCHEMA = "create table if not exists word (number integer primary key, text blob)"
BLOCKS = 8_192
COUNT = "with recursive c (n) as (select 1 union all select n + 1 from c)"


class Medium:
    """Blocks that remember in which order they were written."""

    def __init__(self, data: bytes | bytearray = bytes(BLOCKS * BLOCK_BYTES)) -> None:
        self.blocks = BLOCKS
        self.data = bytearray(data)
        self.written: list[tuple[int, bytes]] = []

    def read(self, lba: int, blocks: int) -> bytes:
        return bytes(self.data[lba * BLOCK_BYTES : (lba + blocks) * BLOCK_BYTES])

    def write(self, lba: int, data: bytes | bytearray) -> None:
        self.written.append((lba, bytes(data)))
        self.data[lba * BLOCK_BYTES : lba * BLOCK_BYTES + len(data)] = data


def numbers(medium: Medium) -> list[int]:
    """What a new owner finds; its database is sound."""
    store = Store(LunFiles(medium), SCHEMA)
    assert store.ask("pragma integrity_check") == [("ok",)]
    return [number for (number,) in store.ask("select number from word order by number")]


def test_every_commit_that_returned_outlives_a_power_cut_at_any_write() -> None:
    """Services of roles: what is acknowledged is on the LUN. A write of several blocks may be torn between them."""
    dice = random.Random(6)
    medium = Medium()
    store = Store(LunFiles(medium), SCHEMA)
    commits = [len(medium.written)]  # after so many writes the table is there, and then each word
    for number in range(1, 400):
        store.ask("insert into word values (?, ?)", (number, dice.randbytes(dice.randrange(1, 9_000))))
        commits.append(len(medium.written))
    assert len(medium.written) < 2 * len(commits), "a commit is one write as a rule"

    left = Medium()
    at = 0
    for cut in (*range(commits[0]), *sorted(dice.sample(range(commits[0], len(medium.written)), 60))):
        for lba, data in medium.written[at:cut]:
            left.write(lba, data)
        at = cut
        lba, data = medium.written[cut]
        torn = Medium(left.data)
        torn.write(lba, data[: BLOCK_BYTES * dice.randrange(len(data) // BLOCK_BYTES)])
        promised = max(0, sum(commit <= cut for commit in commits) - 1)
        found = numbers(torn)
        assert found in (list(range(1, promised + 1)), list(range(1, promised + 2)))


def test_a_disk_that_is_full_refuses_what_it_does_not_keep_and_takes_more_once_there_is_room() -> None:
    """Services of roles: no space is an answer about one request, and is true."""
    medium = Medium()
    store = Store(LunFiles(medium), SCHEMA)
    kept: list[int] = []
    for _ in range(3):
        with pytest.raises(apsw.FullError):  # noqa: PT012  (one of them is the first that has no room)
            for number in range(BLOCKS):
                with store.together():
                    store.ask("insert into word values (?, zeroblob(40000))", (number + 1,))
                kept.append(number + 1)
        assert [number for (number,) in store.ask("select number from word")] == kept
        assert numbers(Medium(medium.data)) == kept
        assert len(kept) > 50
        store.ask("delete from word")
        kept.clear()


def test_an_answer_without_an_end_is_refused() -> None:
    """Database: all roles of a node share the memory in which it would lie."""
    store = Store(LunFiles(Medium()), SCHEMA)
    for each in ("n", "zeroblob(1000000)"):
        with pytest.raises(apsw.TooBigError):
            store.obey(f"{COUNT} select {each} from c", (), lambda *_: apsw.SQLITE_OK)
    assert store.obey("select 1", (), lambda *_: apsw.SQLITE_OK) == ([(1,)], 0)


def test_a_statement_without_an_end_is_undone(monkeypatch: pytest.MonkeyPatch) -> None:
    """Database: whoever asks for too much keeps the others waiting for a while, and changes nothing."""
    monkeypatch.setattr("node.rhs.services.sqlite_on_lun.PATIENCE_S", 0.05)
    store = Store(LunFiles(Medium()), SCHEMA)
    for endless in (f"{COUNT} select max(n) from c", f"{COUNT} insert into word select n, null from c where n > 0"):
        with pytest.raises(apsw.InterruptError):
            store.obey(endless, (), lambda *_: apsw.SQLITE_OK)
        assert store.ask("select count(*) from word") == [(0,)]


def test_a_disk_that_holds_something_else_is_left_alone() -> None:
    """A role begins with a blank LUN, or with its own."""
    medium = Medium()
    medium.write(0, b"\xeb".ljust(BLOCK_BYTES, b"\0"))
    with pytest.raises(NotOurs):
        LunFiles(medium)
    assert len(medium.written) == 1
