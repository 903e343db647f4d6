"""The environment of a user's command."""

from orchestrator.recording.commands import address_variables


def test_variable_that_two_vms_would_share_is_left_out_with_a_note() -> None:
    notes: list[str] = []
    variables = address_variables({"web-1": "a", "web_1": "b", "App:80": "c"}, notes.append)
    assert (variables, len(notes)) == ({"HVC_ADDRESS_APP_80": "c"}, 1)
