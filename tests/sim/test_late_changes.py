"""Shrunk seeds in which a setting changes before an earlier change has taken effect."""

from model.lab.scenario_file import parse
from sim.scenario.run import run

WITNESS_STOPPED_AT_ONCE = """
why = "The first witness of a cluster is taken offline before the voter set names it."
seed = 3800180
lab = { nodes = 2, vms = 1, witness = false, profile = "ws2012" }
step = [
    { at_s = 5.483392, do = "set_quorum", witness = "cloud", via = "HyperV-2", reply = "any" },
    { at_s = 5.485834, do = "cut", target = "HyperV-1", links = ["peers"] },
    { at_s = 6.676012, do = "offline", name = "Cluster Group", reply = "any" },
    { at_s = 8.676013, do = "repair", wait_s = 100 },
]
"""
GUARANTEE_SHORTENED_AND_PROLONGED = """
why = "A node starts with a long guarantee, which is shortened and then prolonged. The wait after its start is over."
seed = 3800259
lab = { nodes = 5, vms = 0, profile = "ws2019" }
[[step]]
at_s = 0.82972
do = "cut"
target = "HyperV-4"
links = ["array"]
[[step]]
at_s = 16.94558
do = "set_cluster"
settings = { same_subnet_threshold = 5, same_subnet_delay_ms = 250 }
[[step]]
at_s = 16.948188
do = "kill"
target = "HyperV-5"
[[step]]
at_s = 17.496197
do = "start"
target = "HyperV-5"
[[step]]
at_s = 21.377203
do = "set_cluster"
settings = { same_subnet_threshold = 40, same_subnet_delay_ms = 2000 }
[[step]]
at_s = 21.380454
do = "kill"
target = "HyperV-1"
[[step]]
at_s = 23.592136
do = "repair"
wait_s = 30
"""


def test_witness_that_never_had_a_vote_goes_offline() -> None:
    result = run(parse("test", WITNESS_STOPPED_AT_ONCE))
    states = [fact.get("state") for fact in result.facts if fact.get("resource") == "the witness"]
    assert result.problem == ""
    assert states[-2:] == ["OFFLINE_PENDING", "OFFLINE"]


def test_pre_vote_may_follow_a_start_once_the_guarantee_has_ended() -> None:
    assert run(parse("test", GUARANTEE_SHORTENED_AND_PROLONGED)).problem == ""
