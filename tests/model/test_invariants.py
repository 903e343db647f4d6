"""The invariant checks for the histories of real labs."""

from model.cluster.force_epochs import first_fencing_token
from model.cluster.vocabulary import SPARE, FencingToken, LunId, NodeId, ReservationKey
from model.history.invariants import (
    RESERVE,
    ArrayLayout,
    ExecutedCommand,
    HeldExtent,
    NamedExtent,
    one_leader_per_term,
    one_owner_per_fencing_token,
    one_writer,
    one_writer_per_extent,
)
from model.history.recorded import RecordedFact
from model.values import replace

D1 = {LunId(2): "D1"}
PREEMPT = "PERSISTENT RESERVE OUT PREEMPT"
FORCED = first_fencing_token(1) + 1


def command(name: str, fencing_token: int, node: int) -> ExecutedCommand:
    """Return a command executed on LUN 2 with a registered key."""
    key = ReservationKey(FencingToken(fencing_token), NodeId(node)).encode()
    return ExecutedCommand(LunId(2), name, f"node-{node}", key)


def test_writes_with_increasing_fencing_tokens_pass() -> None:
    history = [
        command("PERSISTENT RESERVE OUT RESERVE", 1, 1),
        command("WRITE", 1, 1),
        command("PERSISTENT RESERVE OUT PREEMPT", 2, 2),
        command("WRITE", 2, 2),
    ]
    assert one_writer(history, D1) == []


def test_write_with_older_fencing_token_is_reported() -> None:
    history = [command("PERSISTENT RESERVE OUT PREEMPT", 2, 2), command("WRITE", 1, 1)]
    (found,) = one_writer(history, D1)
    assert "fencing token 1" in found
    assert "node-1" in found


def test_older_epoch_may_reserve_the_free_lun_of_a_vm_but_not_write_after_the_newer_one() -> None:
    forced = [command(RESERVE, FORCED, 2), command("WRITE", FORCED, 2)]
    retaken = [*forced, command(RESERVE, 5, 1), command(PREEMPT, 6, 3)]
    assert one_writer(retaken, D1, vm_luns=D1) == []
    assert one_writer([*retaken, command("WRITE", 6, 3)], D1, vm_luns=D1)
    assert one_writer([*forced, command(PREEMPT, 5, 1)], D1, vm_luns=D1)
    assert one_writer([*forced, command(RESERVE, FORCED - 1, 1)], D1, vm_luns=D1), "the same epoch"
    assert one_writer(retaken, D1), "a role has no claim on its disk"


def test_placeholder_key_may_take_a_lun_but_not_write() -> None:
    cleared = [command("WRITE", 3, 1), command(PREEMPT, SPARE, 2)]
    assert one_writer(cleared, D1) == []
    assert one_writer([*cleared, command("WRITE", SPARE, 2)], D1)
    assert one_writer([*cleared, command("WRITE", 2, 2)], D1)


def test_unregistered_write_is_reported() -> None:
    assert one_writer([ExecutedCommand(LunId(2), "WRITE", "foreign", None)], D1)
    assert one_writer([ExecutedCommand(LunId(1), "WRITE", "foreign", None)], D1) == [], "not a group's LUN"


def test_two_leaders_in_one_term_are_reported() -> None:
    facts = [RecordedFact(NodeId(node), 1, 0, 0, "LEADER_ELECTED", "votes", "", about={"term": "4"}) for node in (1, 2)]
    assert one_leader_per_term(facts)
    assert one_leader_per_term(facts[:1] * 2) == []


def test_assignment_with_two_owners_or_no_reason_is_reported() -> None:

    def assigned(owner: str, reason: str = "fewest groups", candidates: str = "1,2") -> RecordedFact:
        about = {"group": "D1", "fencing_token": "3", "owner": owner, "candidates": candidates}
        return RecordedFact(NodeId(1), 1, 0, 0, "GROUP_ASSIGNED", reason, "", about=about)

    assert one_owner_per_fencing_token([assigned("1"), assigned("1")]) == []
    assert one_owner_per_fencing_token([assigned("1"), assigned("2")])
    assert one_owner_per_fencing_token([assigned("1", reason="")])
    assert one_owner_per_fencing_token([assigned("3")])


def test_write_to_extent_claimed_by_another_node_is_reported() -> None:
    extents = (NamedExtent("D1", LunId(2), 1, 10), NamedExtent("D2", LunId(2), 10, 19))

    def write(node: int, lba: int) -> ExecutedCommand:
        key = ReservationKey(FencingToken(5), NodeId(node)).encode()
        return ExecutedCommand(LunId(2), "WRITE", f"node-{node}", key, lba)

    def violations(*rows: ExecutedCommand, held: tuple[HeldExtent, ...] = ()) -> list[str]:
        return one_writer_per_extent(rows, ArrayLayout({}, {LunId(2): "Volume1"}, extents, held))

    good = [write(1, 1), write(1, 2), write(2, 10), write(2, 11), write(1, 3), write(2, 1)]
    assert violations(*good, write(1, 4), write(2, 4)) == [], "the old owner may write until the new one does"
    (found,) = violations(*good, write(2, 4), write(1, 5))
    assert "node 1 wrote to D1, which node 2 has claimed" in found
    assert violations(write(1, 2)), "the extent is unclaimed"
    assert violations(write(1, 0)), "block 0 is in no extent"
    assert violations(ExecutedCommand(LunId(2), "WRITE", "foreign", None, 2))
    assert violations(ExecutedCommand(LunId(3), "WRITE", "foreign", None, 2)) == [], "not a volume"
    layer = [write(1, 1), write(1, 10), write(1, 11), replace(write(1, 18), command="ORWRITE")]
    assert violations(*layer, write(2, 1), write(2, 11)) == [], "a differencing layer follows its anchor"
    assert violations(*layer, write(2, 11)), "the writer has claimed no anchor"
    assert violations(*layer, write(2, 1), write(2, 11), write(1, 12)), "the old owner writes to the layer"
    held = (HeldExtent(LunId(2), 1, NodeId(1)), HeldExtent(LunId(2), 30, NodeId(1), differencing=True))
    assert violations(write(1, 2), write(1, 31), write(2, 1), write(2, 32), held=held) == [], "claimed before the run"
    assert violations(write(1, 31), write(2, 32), held=held), "an earlier claim protects its extent too"


def on_volume(node: int, lba: int, name: str = "WRITE") -> ExecutedCommand:
    return replace(command(name, 5, node), lba=lba)


def claim(node: int, lba: int) -> ExecutedCommand:
    return on_volume(node, lba, "COMPARE AND WRITE")


def volume_with(*extents: NamedExtent) -> ArrayLayout:
    return ArrayLayout({}, {LunId(2): "Volume1"}, extents)


def test_extent_may_have_been_longer_before_the_present_disk_got_it() -> None:
    rows = [claim(1, 10), on_volume(1, 50), claim(2, 10), on_volume(2, 15)]
    layout = volume_with(NamedExtent("D1", LunId(2), 10, 20, since=2))
    assert one_writer_per_extent(rows, layout) == []
    assert one_writer_per_extent([*rows, on_volume(2, 50)], layout), "the present disk ends before that block"


def test_new_extent_may_cover_an_older_one_unless_that_is_known_to_be_in_use() -> None:
    rows = [claim(1, 30), on_volume(1, 35), claim(2, 10), on_volume(2, 35)]
    assert one_writer_per_extent(rows, volume_with()) == []
    assert one_writer_per_extent(rows, volume_with(NamedExtent("D1", LunId(2), 30, 40)))
    assert one_writer_per_extent([*rows, claim(1, 30), on_volume(1, 35), on_volume(2, 35)], volume_with())
