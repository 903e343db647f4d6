"""The array's files: journal truncation and rotation, and recovery of the backing store."""

from pathlib import Path

import pytest

from model.cluster.vocabulary import MAX_LUN_BLOCKS, Instant, LunId, PathName
from model.storage.scsi import Nexus, ReservationType, Status
from runtime.process import system
from runtime.process.lun_file import SEGMENT_BYTES, LunFile
from san.core.interface import JournalEntry, LunImage
from san.target import command_journal as journal_module
from san.target.backing_store import Media, MediaError
from san.target.command_journal import CommandJournal

LUN = LunId(2)
A = Nexus("a", PathName("A"))


def entry(lba: int) -> JournalEntry:
    return JournalEntry(Instant(1), A, LUN, "WRITE", Status.GOOD, None, 0xA, lba, 1)


def written(directory: Path, *lbas: int) -> None:
    journal = CommandJournal(directory)
    for lba in lbas:
        journal.add(entry(lba))
    journal.close()


def lbas(journal: CommandJournal, sequence: int = 1, limit: int = 10_000) -> list[int]:
    return [row.lba for row in journal.read(sequence, limit)]


class TestJournal:
    """The command journal on disk."""

    def test_sequence_numbers_continue_after_a_restart(self, tmp_path: Path) -> None:
        written(tmp_path, 5, 6)
        written(tmp_path, 7)
        journal = CommandJournal(tmp_path)
        assert [(row.sequence, row.lba) for row in journal.read(2, 10)] == [(2, 6), (3, 7)]
        assert journal.next_sequence == 4

    @pytest.mark.parametrize("cut", [1, 8, 11])
    def test_truncated_last_record_is_dropped(self, tmp_path: Path, cut: int) -> None:
        """The response that it describes was never sent."""
        written(tmp_path, 5, 6)
        file = tmp_path / "journal.0"
        file.write_bytes(file.read_bytes()[:-cut])
        written(tmp_path, 7)
        assert lbas(CommandJournal(tmp_path)) == [5, 7]

    def test_damaged_record_is_an_error_that_names_the_file(self, tmp_path: Path) -> None:
        written(tmp_path, 5, 6)
        file = tmp_path / "journal.0"
        data = bytearray(file.read_bytes())
        data[12] ^= 0xFF
        file.write_bytes(data)
        with pytest.raises(MediaError, match=r"journal\.0"):
            CommandJournal(tmp_path)

    def test_journal_is_truncated_at_the_first_damaged_row_after_a_reboot(self, tmp_path: Path) -> None:
        """Pages reach the device in any order, so a machine crash can damage any row."""
        written(tmp_path, 5, 6, 7)
        file = tmp_path / "journal.0"
        data = bytearray(file.read_bytes())
        data[len(data) // 2] ^= 0xFF
        file.write_bytes(data)
        (tmp_path / "boot").write_text("another one")
        assert lbas(CommandJournal(tmp_path)) == [5]
        written(tmp_path, 8)
        assert lbas(CommandJournal(tmp_path)) == [5, 8]

    def test_rotation_drops_the_oldest_file_and_keeps_sequence_numbers(
        self, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        monkeypatch.setattr(journal_module, "MAX_FILE_BYTES", 2_000)
        journal = CommandJournal(tmp_path)
        for lba in range(1, 201):
            journal.add(entry(lba))
            journal.flush()
        kept = lbas(journal)
        assert kept == list(range(kept[0], 201))
        assert 1 < kept[0] < 190
        journal.close()
        again = CommandJournal(tmp_path)
        assert lbas(again) == kept
        assert lbas(again, 198, 2) == [198, 199]

    def test_any_range_can_be_read_across_index_offsets(self, tmp_path: Path) -> None:
        journal = CommandJournal(tmp_path)
        for lba in range(1, 5_001):
            journal.add(entry(lba))
        journal.flush()
        for first in (1, 1_023, 1_024, 1_025, 2_048, 4_990, 5_000):
            for limit in (1, 5, 2_000):
                assert lbas(journal, first, limit) == list(range(first, min(first + limit, 5_001)))
        assert lbas(journal, 5_001) == []


class TestBackingStore:
    """LUN files and saved images."""

    def test_empty_orphaned_lun_file_is_removed_at_start(self, tmp_path: Path) -> None:
        """The array was killed between allocating the file and saving the LUN."""
        media = Media(tmp_path)
        media.allocate(LUN, 8, True)
        media.close()
        Media(tmp_path).close()
        assert not list(tmp_path.glob("lun-*"))

    def test_orphaned_lun_file_with_data_is_kept(self, tmp_path: Path) -> None:
        """Restoring an older copy of the database must not destroy a newer LUN."""
        media = Media(tmp_path)
        media.allocate(LUN, 8, True)
        media.write(LUN, 0, b"x" * 512, fua=True)
        media.close()
        with pytest.raises(MediaError, match=r"lun-2\.blocks: it holds data"):
            Media(tmp_path)
        assert (tmp_path / "lun-2.blocks").read_bytes().startswith(b"x")

    @pytest.mark.parametrize("committed", [False, True])
    def test_interrupted_lun_deletion_is_recovered(self, tmp_path: Path, committed: bool) -> None:
        """The database decides whether the LUN is intact or gone."""
        media = Media(tmp_path)
        media.allocate(LUN, 8, True)
        media.write(LUN, 0, b"x" * 512, fua=True)
        if not committed:
            media.save(LUN, LunImage(LUN, 8))
        media.close()
        (tmp_path / "lun-2.blocks").rename(tmp_path / "lun-2.deleted")
        Media(tmp_path).close()
        assert [path.name for path in tmp_path.glob("lun-*")] == ([] if committed else ["lun-2.blocks"])

    def test_largest_lun_is_stored_in_sparse_segments(self, tmp_path: Path) -> None:
        """A LUN of 64 TiB exceeds the file size limit of ext4. Commands may span two segments."""
        boundary, data = SEGMENT_BYTES // 512, b"x" * 512 + b"y" * 512
        media = Media(tmp_path)
        media.allocate(LUN, 8, True)
        media.allocate(LUN, MAX_LUN_BLOCKS, False)
        media.save(LUN, LunImage(LUN, MAX_LUN_BLOCKS))
        for lba in (boundary - 1, MAX_LUN_BLOCKS - 2):
            media.write(LUN, lba, data, fua=True)
        media.close()
        assert sum(path.stat().st_blocks for path in tmp_path.glob("lun-*")) < 2048
        media = Media(tmp_path)
        assert media.read(LUN, boundary - 1, 2) == media.read(LUN, MAX_LUN_BLOCKS - 2, 2) == data
        assert (media.mapped(LUN, boundary)[1], media.mapped(LUN, 2 * boundary)) == (True, (boundary, False))
        media.fill(LUN, boundary - 1, 2, None)
        assert media.read(LUN, boundary - 1, 2) == bytes(1024)
        media.save(LUN, None)
        media.discard(LUN)
        media.close()
        assert not list(tmp_path.glob("lun-*"))

    def test_missing_segment_is_an_error(self, tmp_path: Path) -> None:
        """Creating the segment again would turn its data into zeros."""
        media = Media(tmp_path)
        media.allocate(LUN, MAX_LUN_BLOCKS, True)
        media.save(LUN, LunImage(LUN, MAX_LUN_BLOCKS))
        media.close()
        (tmp_path / "lun-2.blocks.3").unlink()
        with pytest.raises(MediaError, match=r"lun-2\.blocks\.3: the data file of LUN 2 is missing"):
            Media(tmp_path)

    def test_committed_image_survives_a_restart(self, tmp_path: Path) -> None:
        media = Media(tmp_path)
        media.allocate(LUN, 8, True)
        media.save(LUN, LunImage(LUN, 8))
        media.commit()
        saved = LunImage(LUN, 8, ("a",), 3, ((A, 0xA),), A, ReservationType.WRITE_EXCLUSIVE)
        media.save(LUN, saved)
        media.commit()
        media.close()
        media = Media(tmp_path)
        assert media.images == {LUN: saved}
        media.close()

    def test_pending_reservation_is_committed_before_a_write(self, tmp_path: Path) -> None:
        media = Media(tmp_path)
        media.allocate(LUN, 8, True)
        media.save(LUN, LunImage(LUN, 8))
        commits = media.commits
        media.write(LUN, 0, bytes(512), fua=True)
        assert media.commits == commits + 1
        media.close()


def test_deallocating_without_hole_punching_does_not_fill_the_holes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise, removing a large VM on macOS would fill the real disk with zeros."""
    monkeypatch.setattr(system, "is_linux", lambda: False)
    size, file = 64 << 20, LunFile(tmp_path / "lun")
    file.open(size)
    for offset in (0, size // 2):
        file.write(offset, b"x" * 1024)
    file.deallocate(512, size - 512)
    assert file.read(0, size) == (b"x" * 512).ljust(size, b"\0")
    file.close()
    assert (tmp_path / "lun").stat().st_blocks * 512 < size // 4
