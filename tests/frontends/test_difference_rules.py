"""The differences whose state is too brief or too slow to reach for the scripts in tests/clients/powershell."""

import pytest

from frontends.api.live.actions import ACTIONS
from frontends.api.windows.differences import actions
from model.errors import Exit, Failure
from model.reply_codes import ReplyNote
from tests.frontends.difference_cases import (
    OFF,
    REFUSALS,
    SUCCESSES,
    cluster,
)
from tests.repo.tree import ROOT


@pytest.mark.parametrize("difference", SUCCESSES)
def test_action_meets_a_difference_only_in_its_state(difference: str) -> None:
    name, values, meeting, other = SUCCESSES[difference]
    ACTIONS[name].model(**values)
    assert [found for found, _ in actions.of_success(actions.ScriptAction(name, values, meeting))] == [difference]
    assert list(actions.of_success(actions.ScriptAction(name, values, other))) == []


@pytest.mark.parametrize(("difference", "note"), REFUSALS.items())
def test_refusal_is_recognized_by_a_note_of_the_core(difference: str, note: ReplyNote) -> None:
    assert any(f"ReplyNote.{note.name}" in file.read_text() for file in (ROOT / "node/core/requests").glob("*.py"))
    action = actions.ScriptAction("take-checkpoint", {"vm": "Web"}, cluster(OFF))
    assert list(actions.of_refusal(action, Failure(Exit.REFUSED, "no", notes=[note]))) == [difference]
