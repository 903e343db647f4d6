"""What `hvc storage move` reports when the migration of a VM that is off is interrupted."""

from __future__ import annotations

import pytest

from model.cluster.vocabulary import (
    FencingToken,
    GroupState,
    LunId,
)
from model.errors import Failure
from model.status.view import (
    StorageMoveView,
)
from model.storage.location import StorageMoveState
from orchestrator.operate.storage_migration import _outcome
from tests.frontends.cli.test_tables import answer, snapshot, with_group


@pytest.mark.parametrize(("owner", "command"), [(1, "`hvc move D1`"), (2, "`hvc storage cancel D1`")])
def test_remedy_is_a_command_that_the_cluster_accepts(owner: int, command: str) -> None:
    """Only node 2 responds. The cluster refuses to cancel a migration whose owner is down."""
    move = StorageMoveView(FencingToken(3), LunId(3), StorageMoveState.RUNNING)
    reply = with_group(answer(2, [], down=(1,)), state=GroupState.OFFLINE, owner=owner, storage_move=move)
    with pytest.raises(Failure, match="was interrupted") as raised:
        _outcome(snapshot(reply), "D1")
    assert command in raised.value.remedy
