"""Scenarios with a guest cluster: parsing, validation, and expectations that fail at either level."""

import pytest

from model.lab.scenario_file import parse
from model.lab.write_scenario import format_scenario
from model.scenario.scenario import ScenarioError
from sim.scenario.run import run
from tests.scenarios.files import ALL, read

LAB = """why = "a test"
[lab]
nodes = 1
vms = 1
guests = 2
guest_roles = ["Orders"]
"""


def test_scenario_with_guests_round_trips() -> None:
    nested = [scenario for scenario in map(read, ALL) if scenario.nested is not None]
    assert len(nested) >= 4, "four of the demos have a guest cluster"
    assert all(parse(scenario.name, format_scenario(scenario)) == scenario for scenario in nested)


@pytest.mark.parametrize(
    ("step", "problem"),
    [
        ('do = "stop"\nname = "G1"', "`stop` does not apply to a guest cluster"),
        ('do = "cut_peers"\ntarget = "G1"\nside = ["HyperV-1"]', "there is no node 'HyperV-1'; choose from: G1, G2"),
        ('do = "restore_checkpoint"\nvm = "G1"', "invalid value for vm: 'G1'"),
        ('do = "kill"\ntarget = "G3"', "invalid value for target: 'G3'"),
        ('do = "move"\nvm = "Orders"\nvia = "HyperV-1"', "invalid value for via: 'HyperV-1'"),
        ('expect = { within_s = 1, served = ["G1"] }', "invalid value for served: 'G1'"),
    ],
)
def test_invalid_step_for_guest_cluster_is_refused_with_remedy(step: str, problem: str) -> None:
    """A guest node is a VM, and does not belong to its host's cluster."""
    with pytest.raises(ScenarioError) as caught:
        parse("x", f"{LAB}[[step]]\n{step}\n")
    (message,) = caught.value.problems
    assert problem in message
    assert "; use " in message or "; choose from: " in message


@pytest.mark.parametrize(
    ("lab", "problem"),
    [
        ('guests = 2\nguest_roles = ["D1"]', "'D1' is already in use"),
        ('guests = 2\nguest_roles = ["G2"]', "'G2' is already in use"),
        ('guests = 2\nguest_roles = ["A", "A"]', "guest_roles lists 'A' twice"),
        ('guest_roles = ["Orders"]', "guest_roles requires guest nodes"),
        ("guests = 9", "guests: 9; use an integer from 0 to 8"),
    ],
)
def test_invalid_guest_settings_are_refused(lab: str, problem: str) -> None:
    with pytest.raises(ScenarioError, match="nothing was started") as caught:
        parse("x", f'why = "a test"\n[lab]\n{lab}\n[[step]]\nwait_s = 1\n')
    assert problem in caught.value.problems[0]


@pytest.mark.parametrize("wanted", ['online = ["Orders"]', 'online = "all"', 'served = "all"'])
def test_guest_role_is_down_when_its_only_host_is_dead(wanted: str) -> None:
    """`down` is met; `online` and `served` are not."""
    dead = '[[step]]\ndo = "kill"\ntarget = "HyperV-1"\n'
    problem = run(parse("x", f"{LAB}{dead}[[step]]\nexpect = {{ within_s = 30, {wanted} }}\n")).problem
    assert problem.startswith("step 2 was not seen within 30 s")
    down = '[[step]]\nexpect = { within_s = 30, down = ["Orders"] }\n'
    assert run(parse("x", f"{LAB}{dead}{down}")).problem == ""


def test_guest_partition_involves_only_guest_nodes() -> None:
    """The target "the other side" refers to guest nodes, not to hosts."""
    cut = '[[step]]\ndo = "partition"\nside = ["G2"]\n[[step]]\nwait_s = 40\n'
    seen = 'expect = { within_s = 1, off = ["G2"], node = "G2", state = "DOWN", online = ["Orders", "G2"] }\n'
    assert run(parse("x", f"{LAB}{cut}[[step]]\n{seen}")).problem == ""
    other = 'expect = { within_s = 5, off = "the other side" }\n'
    assert "G1 still runs Orders" in run(parse("x", f"{LAB}{cut}[[step]]\n{other}")).problem
