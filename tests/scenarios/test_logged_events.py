"""The expectation `logged` passes only for an event since the last `remember`."""

import pytest

from model.lab.scenario_file import parse
from model.scenario.scenario import ScenarioError
from sim.scenario.run import run

KILL = """why = "a test"
[lab]
nodes = 3
vms = 1
[[step]]
do = "kill"
target = "HyperV-3"
expect = { within_s = 30, logged = 1135 }
"""


def test_event_from_before_the_last_remember_does_not_count() -> None:
    again = "[[step]]\nremember = true\nexpect = { within_s = 30, logged = 1135 }\n"
    assert run(parse("once", KILL), 1).problem == ""
    assert "no running host has logged event 1135" in run(parse("twice", KILL + again), 1).problem


def test_event_that_no_node_can_log_is_refused() -> None:
    with pytest.raises(ScenarioError, match="1153"):
        parse("typo", KILL.replace("1135", "1153"))
