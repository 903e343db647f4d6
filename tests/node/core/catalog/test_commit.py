"""Two writers of one catalog, in every order of their commands. Stopping after any command is a crash."""

from itertools import combinations

from model.storage.catalog import Catalog
from model.storage.catalog_format import LABEL_LBA, Label, lab_signature, read_lun
from model.storage.scsi import Read
from node.core.catalog.lun_io import CommandFailed, LunIo
from node.core.interface.procedure import Steps
from tests.node.core.scsi_steps import ProcedureRun, paths_up
from tests.san.core.array_driver import LUN, Bench, nexus

COMMANDS = 5
"""Two reads and three writes."""


def write(token: int) -> Steps[bool]:
    """Try once to store a catalog with this token, and return True if it was committed."""
    io = LunIo(LUN, paths_up("A"))
    block = yield from io.read(LABEL_LBA)
    label = Label.decode(block) or Label(lab_signature("lab"), LUN, shared=False)
    try:
        yield from io.commit(block, label, label, Catalog(token=token))
    except CommandFailed:
        return False
    return True


def stored_token(bench: Bench) -> int:
    def read(first: int, count: int) -> bytes:
        data = bench.execute(nexus("d"), Read(first, count)).payload
        assert isinstance(data, bytes)
        return data

    contents = read_lun(read)
    assert contents is not None
    return contents.catalog.token


def test_catalog_is_always_the_last_one_that_was_committed() -> None:
    outcomes = set()
    for turns_of_first in combinations(range(2 * COMMANDS), COMMANDS):
        bench = Bench()
        committed = 9
        assert ProcedureRun(bench, 1, write(committed)).run()
        writers = [ProcedureRun(bench, node, write(node)) for node in (1, 2)]
        for turn in range(2 * COMMANDS):
            writer = writers[turn not in turns_of_first]
            if not writer.ended and writer.step() and writer.batches == COMMANDS and writer.run():
                committed = writer.node
            assert stored_token(bench) == committed
        outcomes.add(committed)
    assert outcomes >= {1, 2}


def test_first_catalog_of_another_writer_is_not_taken_for_unknown_data() -> None:
    def check_blank() -> Steps[str]:
        io = LunIo(LUN, paths_up("A"))
        assert Label.decode((yield from io.read(LABEL_LBA))) is None
        try:
            yield from io.require_blank()
        except CommandFailed:
            return "begin again"
        return "blank"

    bench = Bench()
    late = ProcedureRun(bench, 1, check_blank())
    late.step()
    assert ProcedureRun(bench, 2, write(2)).run()
    assert late.run() == "begin again"
