"""Checks that each journal is one unbroken chain that contains every acknowledged record."""

from model.storage.journal import Record, decode, follow_problem, genesis, lba_of, tail_after

from .disk_state import CheckedDisk
from .exemptions import ExcusingWorld, Exemption


class JournalChecker:
    """Follows the records that appear in a disk's sectors."""

    def __init__(self, world: ExcusingWorld) -> None:
        self._violation = world.violation
        self._excuses = world.excuses
        self.writers: set[tuple[str, int]] = set()
        """The name and the fencing token of each instance that has written a record."""
        self.handed: dict[str, int] = {}
        """For each VM, the newest fencing token whose paused instance was handed over."""

    def appended(self, use: CheckedDisk, sector: int, record: Record) -> None:
        """Check a record that a sector shows for the first time."""
        contents = use.contents
        name = use.disk.name
        sequence = record.sequence
        if (record.fencing_token, record.node, lba_of(sequence)) != (use.vm.fencing_token, use.vm.node, sector):
            raise self._violation(
                f"a record appeared that its guest is not writing: record {sequence} with fencing token "
                f"{record.fencing_token}, in sector {sector} of {name}, under token {use.vm.fencing_token}"
            )
        if sequence <= contents.acknowledged:
            raise self._violation(f"acknowledged record {sequence} of {name} was overwritten by another")
        if record.fencing_token <= self.handed.get(use.vm.group, 0):
            raise self._violation(
                f"{name} (fencing token {record.fencing_token}) wrote record {sequence} after it was handed over"
            )
        if sequence > contents.records + 1:
            raise self._violation(f"{name} is missing records between {contents.records} and {sequence}")
        previous = decode(contents.sector(sector - 1))
        if problem := follow_problem(genesis(use.vm.group) if previous is None else tail_after(previous), record):
            raise self._violation(f"record {sequence} of {name} breaks the chain: {problem}")
        contents.records = sequence
        self.writers.add((use.vm.group, record.fencing_token))

    def acknowledged(self, use: CheckedDisk, sequence: int, payload: bytes) -> None:
        """Check that a record acknowledged to a client is on the disk."""
        contents = use.contents
        record = decode(contents.sector(lba_of(sequence)))
        if sequence > contents.records or record is None or record.payload != payload:
            if self._excuses(Exemption.WRITE_TO_DELETED_DISK, when=use.disk.removed):
                return  # the reply comes from a removed VM that has not been turned off yet
            raise self._violation(f"record {sequence} of {use.disk.name} was acknowledged but is not on the LUN")
        contents.acknowledged = max(contents.acknowledged, sequence)
