"""The state that Windows' clients see between a request for a group and the cluster's first step."""

import pytest

from frontends.api.windows.cluster import group_state
from frontends.api.windows.enums import GROUP_STATES
from model.cluster.vocabulary import GroupState
from model.status.view import GroupView, ProblemView
from model.values import replace

REQUESTED = GroupView("Web", GroupState.OFFLINE, desired_online=True)


@pytest.mark.parametrize(
    ("group", "has_quorum", "expected"),
    [
        (REQUESTED, True, "Pending"),
        (REQUESTED, False, "Offline"),
        (replace(REQUESTED, desired_online=False), True, "Offline"),
        (replace(REQUESTED, problem=ProblemView("its group set waits", 0)), True, "Offline"),
    ],
    ids=["about to start", "no quorum", "stopped", "waiting"],
)
def test_offline_group_is_pending_only_if_it_is_about_to_start(
    group: GroupView, has_quorum: bool, expected: str
) -> None:
    assert group_state("Offline", group, has_quorum=has_quorum) == GROUP_STATES[expected]
