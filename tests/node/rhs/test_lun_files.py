"""SQLite on a block device: committed data survives a power failure during any write."""

import random

import apsw
import pytest

from model.cluster.vocabulary import BLOCK_BYTES
from node.rhs.services.lun_files import FIRST_BLOCK, ForeignData, LunFiles
from node.rhs.services.sqlite_on_lun import SqliteStore

SCHEMA = "create table if not exists word (number integer primary key, text blob)"
BLOCKS = 8_192
COUNT = "with recursive c (n) as (select 1 union all select n + 1 from c)"


class Medium:
    """An in-memory block device that records its writes in order."""

    def __init__(self, data: bytes | bytearray = bytes(BLOCKS * BLOCK_BYTES)) -> None:
        self.blocks = len(data) // BLOCK_BYTES
        self.reads = 0
        self.data = bytearray(data)
        self.written: list[tuple[int, bytes]] = []

    def read(self, lba: int, blocks: int) -> bytes:
        self.reads += 1
        return bytes(self.data[lba * BLOCK_BYTES : (lba + blocks) * BLOCK_BYTES])

    def write(self, lba: int, data: bytes | bytearray) -> None:
        self.written.append((lba, bytes(data)))
        self.data[lba * BLOCK_BYTES : lba * BLOCK_BYTES + len(data)] = data


def numbers(medium: Medium) -> list[int]:
    """Open the database as a new owner, check its integrity, and return the stored numbers."""
    store = SqliteStore(LunFiles(medium), SCHEMA)
    assert store.execute("pragma integrity_check") == [("ok",)]
    return [number for (number,) in store.execute("select number from word order by number")]


@pytest.mark.search
def test_commits_survive_power_failure_at_any_write() -> None:
    """Multi-block writes may be torn at block boundaries."""
    rng = random.Random(6)
    medium = Medium()
    store = SqliteStore(LunFiles(medium), SCHEMA)
    commits = [len(medium.written)]  # number of writes after creating the table, then after each row
    for number in range(1, 400):
        store.execute("insert into word values (?, ?)", (number, rng.randbytes(rng.randrange(1, 9_000))))
        commits.append(len(medium.written))
    assert len(medium.written) < 2 * len(commits), "a commit usually takes one write"

    left = Medium()
    at = 0
    for cut in (*range(commits[0]), *sorted(rng.sample(range(commits[0], len(medium.written)), 60))):
        for lba, data in medium.written[at:cut]:
            left.write(lba, data)
        at = cut
        lba, data = medium.written[cut]
        torn = Medium(left.data)
        torn.write(lba, data[: BLOCK_BYTES * rng.randrange(len(data) // BLOCK_BYTES)])
        committed = max(0, sum(commit <= cut for commit in commits) - 1)
        found = numbers(torn)
        assert found in (list(range(1, committed + 1)), list(range(1, committed + 2)))


def test_start_after_a_crash_takes_few_reads_however_much_was_written() -> None:
    """Each read is a round trip to the array, and a failover waits for all of them."""
    medium = Medium(bytes(128 << 20))
    store = SqliteStore(LunFiles(medium), SCHEMA)
    for number in range(3_900):
        store.execute("insert into word values (?, 'text')", (number,))
    medium.reads = 0
    SqliteStore(LunFiles(medium), SCHEMA)
    assert medium.reads < 20
    assert numbers(medium) == list(range(3_900))


def test_full_disk_refuses_writes_and_recovers_after_delete() -> None:
    medium = Medium()
    store = SqliteStore(LunFiles(medium), SCHEMA)
    kept: list[int] = []
    for _ in range(3):
        with pytest.raises(apsw.FullError):  # noqa: PT012  (any of these inserts may fill the disk)
            for number in range(BLOCKS):
                with store.transaction():
                    store.execute("insert into word values (?, zeroblob(40000))", (number + 1,))
                kept.append(number + 1)
        assert [number for (number,) in store.execute("select number from word")] == kept
        assert numbers(Medium(medium.data)) == kept
        assert len(kept) > 50
        store.execute("delete from word")
        kept.clear()


def test_unbounded_result_is_refused() -> None:
    """All roles on a node share the monitor's memory."""
    store = SqliteStore(LunFiles(Medium()), SCHEMA)
    for value in ("n", "zeroblob(1000000)"):
        with pytest.raises(apsw.TooBigError):
            store.execute_untrusted(f"{COUNT} select {value} from c", (), lambda *_: apsw.SQLITE_OK)
    assert store.execute_untrusted("select 1", (), lambda *_: apsw.SQLITE_OK) == ([(1,)], 0)


def test_endless_statement_is_interrupted_and_rolled_back(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.rhs.services.sqlite_on_lun.STATEMENT_TIMEOUT_S", 0.05)
    store = SqliteStore(LunFiles(Medium()), SCHEMA)
    for endless in (f"{COUNT} select max(n) from c", f"{COUNT} insert into word select n, null from c where n > 0"):
        with pytest.raises(apsw.InterruptError):
            store.execute_untrusted(endless, (), lambda *_: apsw.SQLITE_OK)
        assert store.execute("select count(*) from word") == [(0,)]


def test_disk_with_foreign_data_is_not_modified() -> None:
    medium = Medium()
    medium.write(0, b"\xeb".ljust(BLOCK_BYTES, b"\0"))
    with pytest.raises(ForeignData):
        LunFiles(medium)
    assert len(medium.written) == 1


def test_intact_lun_is_valid_across_checkpoints_and_is_not_written() -> None:
    medium = Medium()
    store = SqliteStore(LunFiles(medium), SCHEMA)
    for number in range(140):  # until the database reaches the blocks next to the log
        store.execute("insert into word values (?, randomblob(20000))", (number,))
        writes = len(medium.written)
        assert (store.revalidate(), len(medium.written)) == (True, writes)


@pytest.mark.parametrize("lost", [range(1), range(FIRST_BLOCK, BLOCKS)], ids=["header", "log"])
def test_lun_that_has_lost_blocks_is_invalid(lost: range) -> None:
    medium = Medium()
    store = SqliteStore(LunFiles(medium), SCHEMA)
    store.execute("insert into word values (1, 'one')")
    medium.write(lost.start, bytes(len(lost) * BLOCK_BYTES))
    assert not store.revalidate()


def test_revalidated_store_reads_its_pages_from_the_lun() -> None:
    medium = Medium()
    store = SqliteStore(LunFiles(medium), SCHEMA)
    store.execute("insert into word values (1, 'written')")
    store.close()
    store = SqliteStore(LunFiles(medium), SCHEMA)
    assert store.execute("select text from word") == [("written",)]
    medium.data[:] = medium.data.replace(b"written", b"damaged", 1)
    assert store.revalidate()
    assert store.execute("select text from word") == [("damaged",)]
