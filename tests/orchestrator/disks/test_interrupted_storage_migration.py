"""What `hvc vm move-storage` reports when its migration is interrupted, or followed by another operator's."""

import pytest

from model.cluster.vocabulary import (
    FencingToken,
    GroupState,
    LunId,
)
from model.errors import Exit, Failure
from model.status.view import (
    StorageMoveView,
)
from model.storage.location import OrderState
from orchestrator.operate.storage.storage_migration import _outcome
from tests.support.snapshots import answer, snapshot, with_group


@pytest.mark.parametrize(("owner", "command"), [(1, "`hvc move D1`"), (2, "`hvc vhd cancel-move D1`")])
def test_remedy_is_a_command_that_the_cluster_accepts(owner: int, command: str) -> None:
    """Only node 2 responds. The cluster refuses to cancel a migration whose owner is down."""
    move = StorageMoveView(FencingToken(3), LunId(3), OrderState.RUNNING)
    reply = with_group(answer(2, [], down=(1,)), state=GroupState.OFFLINE, owner=owner, storage_move=move)
    with pytest.raises(Failure, match="was interrupted") as raised:
        _outcome(snapshot(reply), "D1", LunId(3))
    assert command in raised.value.remedy


def test_failure_of_a_later_migration_is_not_reported_for_one_that_completed() -> None:
    later = StorageMoveView(FencingToken(4), LunId(4), OrderState.FAILED, "the target failed")
    reply = with_group(answer(1, []), lun=LunId(3), storage_move=later)
    assert _outcome(snapshot(reply), "D1", LunId(3)).text == "the disk of D1 is on LUN 3"


def test_success_of_a_later_migration_is_not_reported_for_an_earlier_one() -> None:
    later = StorageMoveView(FencingToken(4), LunId(4), OrderState.COMPLETED)
    reply = with_group(answer(1, []), lun=LunId(4), storage_move=later)
    with pytest.raises(Failure, match="later storage migration") as raised:
        _outcome(snapshot(reply), "D1", LunId(3))
    assert raised.value.status is Exit.TIMEOUT
