"""The array's per-session and per-LUN counters, on both the fast and the normal path."""

from pathlib import Path

from model.cluster.vocabulary import BLOCK_BYTES, LunId, PathName
from model.storage.scsi import Nexus, PersistentReserveOut, Read, ReserveOut, Write
from model.storage.scsi import TestUnitReady as UnitReady
from san.core.interface import CreateLun, DeleteLun, Unmask
from san.target.backing_store import Media
from san.target.command_journal import CommandJournal
from san.target.counters import BUCKETS, SessionCounters
from san.target.driver import Target

LUN = LunId(3)


async def test_session_and_lun_counters_agree(tmp_path: Path) -> None:
    """Fast, normal and refused commands are all counted, and a LUN keeps the counts of closed sessions."""
    media, journal = Media(tmp_path, power_loss_safe=False), CommandJournal(tmp_path)
    target = Target(media, journal)
    assert (await target.administer(lambda number: CreateLun(number, LUN, 64))).error is None
    assert (await target.administer(lambda number: Unmask(number, LUN, "*"))).error is None
    one, two = (target.log_in(Nexus(name, PathName("A")), 64, lambda _why: None) for name in "ab")
    assert one is not None
    assert two is not None
    for number in (one, two):
        target.execute(number, LUN, UnitReady())
    fast_path = target.fast_path(one, LUN)
    assert fast_path is not None
    assert fast_path.read(0, 8 * BLOCK_BYTES) == bytes(8 * BLOCK_BYTES)
    fast_path.write(1, 2, memoryview(bytes(2 * BLOCK_BYTES)))
    target.execute(one, LUN, Read(4, 1))
    target.execute(one, LUN, PersistentReserveOut(ReserveOut.REGISTER, service_key=1))
    target.execute(one, LUN, PersistentReserveOut(ReserveOut.RESERVE, key=1))
    target.execute(two, LUN, Write(0, bytes(BLOCK_BYTES)))
    target.execute(two, LUN, Read(64, 1))
    target.execute(two, LunId(9), UnitReady())
    target.counters.time(one, 300)
    target.counters.time(two, 10**9)
    mine, theirs, of_lun = target.counters.session(one), target.counters.session(two), target.counters.luns()[LUN]
    assert (mine.reads, mine.read_bytes, mine.writes, mine.written_bytes) == (2, 9 * BLOCK_BYTES, 1, 2 * BLOCK_BYTES)
    assert (mine.others, mine.conflicts, mine.refused) == (3, 0, 1), "the first command gets POWER ON"
    assert (theirs.writes, theirs.written_bytes, theirs.conflicts, theirs.refused) == (1, 0, 1, 2)
    assert (mine.took[9], theirs.took[BUCKETS - 1]) == (6, 3), "300 us falls below 2^9; 1000 s falls in the last bucket"
    assert (of_lun.commands, sum(of_lun.took)) == (9, 9)
    target.log_out(one)
    assert target.counters.session(one).commands == 0
    assert target.counters.luns()[LUN].commands == 9
    assert (await target.administer(lambda number: DeleteLun(number, LUN, True))).error is None
    assert target.counters.luns() == {}
    journal.close()
    media.close()


def test_unknown_luns_use_no_memory() -> None:
    """An initiator that probes every LUN cannot make the counters grow."""
    counters = SessionCounters({LUN})
    assert counters.of(1, LUN) is counters.of(1, LUN)
    assert counters.of(1, LunId(4)) is not counters.of(1, LunId(4))
