"""RESET NEXUS ends the sessions of one of the sender's own paths, and no others."""

import pytest

from model.cluster.vocabulary import BLOCK_BYTES, PathName
from model.storage.isid import isid_of
from model.storage.scsi import GOOD, Nexus, ResetNexus, Write
from san.core.interface import CommandReceived, EndSession, Login
from tests.san.core.array_driver import LUN, Bench, nexus

PATH = PathName("A")
SESSION = 1000


@pytest.mark.parametrize(
    ("sender", "other", "ends"),
    [
        (nexus("a", "B"), nexus("a", "A"), True),
        (nexus("a", "via-2"), nexus("a", f"{isid_of(PATH).hex()},1"), True),
        (nexus("a", f"{isid_of(PATH).hex()},2"), nexus("a", f"{isid_of(PATH).hex()},1"), True),
        (nexus("a", "B@7"), nexus("a", "A@7"), True),
        (nexus("a", "B@7"), nexus("a", "A@8"), False),
        (nexus("a", "B"), nexus("a", "C"), False),
        (nexus("a", "B"), nexus("b", "A"), False),
    ],
)
def test_delayed_write_executes_only_if_its_session_was_not_reset(sender: Nexus, other: Nexus, ends: bool) -> None:
    bench = Bench(reported=False)
    write = CommandReceived(SESSION, 1, LUN, Write(0, b"\1" * BLOCK_BYTES))
    bench.feed(Login(other, SESSION))
    bench.feed(write)  # takes the unit attention
    assert bench.execute(sender, ResetNexus(PATH)).sense is not None
    assert bench.execute(sender, ResetNexus(PATH)) == GOOD
    bench.feed(write)
    assert (EndSession(SESSION) in bench.effects, bench.media[LUN][0]) == (ends, not ends)


def test_path_that_resets_itself_keeps_its_session_and_registration() -> None:
    bench = Bench()
    bench.register(nexus("a"), 0xA)
    assert bench.execute(nexus("a"), ResetNexus(PATH)) == GOOD
    assert not any(isinstance(effect, EndSession) for effect in bench.effects)
    assert bench.array.image_of(LUN).registrations == ((nexus("a"), 0xA),)
