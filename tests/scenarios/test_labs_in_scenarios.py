"""A scenario's lab is a lab file: by path, inline, or in the short form."""

import os
from pathlib import Path

import pytest

from frontends.cli import run as hvc
from model.errors import Exit
from model.lab import lab_file
from model.lab.scenario_file import parse
from model.lab.write_scenario import format_scenario
from model.scenario.scenario import ScenarioError
from model.values import replace
from orchestrator.scenario.lab import lab_for
from sim.scenario.run import run
from tests.scenarios.files import ALL, ROOT, read

LAB = """\
cluster = { name = "REAL", profile = "ws2022", timing = "lab", memory_reserve_mb = 1024 }
node = [
  { name = "LON-1", site = "London", rack = "R1", memory_mb = 8192 },
  { name = "LON-2", site = "London", rack = "R2", memory_mb = 8192 },
  { name = "MAN-1", site = "Manchester", rack = "R1", memory_mb = 8192, transport = "iscsi" },
]
witness = { kind = "cloud", site = "Azure", port = 4001 }
array = { sites = ["London", "Manchester"], ports = [4002, 4003] }
lun = [{ id = 7, size = "64 TB" }]
volume = [{ name = "CSV (gold)", lun = 7 }]
vm = [{ name = "SQL [prod]", volume = "CSV (gold)", size = "4 TB", owner = "MAN-1", port = 4004, memory_mb = 4096 }]
"""
WHY = 'why = "a test"\n'
KILL = '[[step]]\ndo = "kill"\ntarget = "site:Manchester"\nexpect = { within_s = 300, moved = "SQL [prod]" }\n'
WAIT = "[[step]]\nwait_s = 1\n"


@pytest.fixture
def lab(tmp_path: Path) -> Path:
    """The file `lab.toml`, which contains LAB."""
    (tmp_path / "lab.toml").write_text(LAB)
    return tmp_path / "lab.toml"


def problem(text: str, file: Path | str = "x.toml") -> str:
    """Return the only problem of a scenario."""
    with pytest.raises(ScenarioError) as raised:
        parse(str(file), text)
    (only,) = raised.value.problems
    return only


def test_lab_by_path_inline_and_given_are_the_same(lab: Path) -> None:
    """The scenario runs with the lab's own names and sizes, and on free ports if it runs on processes."""
    file = str(lab.with_name("x.toml"))
    scenario = parse(file, f'{WHY}lab = "lab.toml"\n{KILL}')
    assert scenario == parse(file, f"{WHY}[lab]\n{LAB}{KILL}") == parse(file, WHY + KILL, lab_file.load(lab))
    assert scenario.lab.properties.time_scale == 1
    assert run(scenario).problem == ""
    real = lab_for(scenario)
    assert (real.san_ports, real.witness_port, real.vms[0].port) == ((0, 0), 0, 0)
    assert real.luns == scenario.lab.luns


def test_written_scenario_keeps_its_lab() -> None:
    """Every example scenario and example lab is read back unchanged, apart from its ports."""
    labs = ROOT.glob("examples/labs/*.toml")
    for scenario in (*map(read, (*ALL, *labs)), parse("x", LAB)):
        again = parse(scenario.name, format_scenario(scenario))
        assert lab_for(again) == replace(lab_for(scenario), bus_kind="auto"), scenario.name
        assert again.steps == scenario.steps


def test_short_form_holds_thousands_of_vms() -> None:
    """The VMs are stored on shared volumes, because the array has only 256 LUNs."""
    large = parse("x", f"{WHY}[lab]\nnodes = 64\nvms = 8000\n{WAIT}").lab
    assert (len(large.nodes), len(large.vms), len(large.luns)) == (64, 8000, 5)
    assert "increase volumes" in problem(f"{WHY}[lab]\nvms = 300\nvolumes = 0\n{WAIT}")


@pytest.mark.parametrize(
    ("lab_text", "expected"),
    [
        (LAB.replace('owner = "MAN-1"', 'owner = "MAN-9"'), "13: unknown node 'MAN-9'"),
        ("nodes = 2\nvms = 3\n[lab.vm.D3]\npossible = [9]\n", "6: unknown node 'HyperV-9'"),
        ('nodes = 2\nsites = ["A", "B"]\nprofile = "ws2012"\n', "5: ws2012 does not support fault domains"),
    ],
    ids=["inline", "short form, VM", "short form, cluster"],
)
def test_lab_validator_reports_the_line_in_the_scenario(lab_text: str, expected: str) -> None:
    """Both forms go through the validator of lab files."""
    assert problem(f"{WHY}[lab]\n{lab_text}{WAIT}").startswith(expected)


def test_unusable_lab_file_is_a_problem_of_the_scenario(lab: Path) -> None:
    """A pipe or a file of another kind is not opened."""
    file = lab.with_name("x.toml")
    os.mkfifo(lab.with_name("pipe.toml"))
    lab.with_name("lab.txt").write_text(LAB)
    for name in ("missing.toml", "pipe.toml", "lab.txt", "a\\u0000.toml"):
        assert problem(f'{WHY}lab = "{name}"\n{WAIT}', file).startswith("2: there is no lab file")
    lab.write_text(LAB + "colour = 1\n")
    assert problem(f'{WHY}lab = "lab.toml"\n{WAIT}', file).startswith(f"2: {lab}:12: unknown key 'colour'")


@pytest.mark.parametrize(
    ("step", "expected"),
    [
        ('do = "kill"\ntarget = "site:Londno"', "site:London"),
        ('do = "kill"\ntarget = "rack:R1"', "invalid value for target"),
        ('do = "cut"\ntarget = "LON-1"', "no link of LON-1 was named"),
        ('do = "freeze"\ntarget = "site:London"', "invalid value for target"),
        ('do = "kill"\ntarget = "site:London"\nside = ["site:Azure"]', "takes no side"),
        ('do = "cut"\ntarget = "rack:R2"\nlinks = ["site:Azure"]', "takes no links"),
        ('do = "cut"\ntarget = "site:London"\nlinks = ["site:London"]', "invalid value for links"),
        ('do = "cut"\ntarget = "site:London"\nside = ["site:Azure", "site:Manchester"]', "list one site"),
    ],
)
def test_invalid_fault_of_a_site_or_rack_is_refused(step: str, expected: str) -> None:
    """Rack R1 exists in two sites, so its name needs the site."""
    assert expected in problem(f"{WHY}[lab]\n{LAB}[[step]]\n{step}\n")


def test_lab_file_of_a_scenario_is_subject_to_trust(lab: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """`hvc run` lists a lab file outside the scenario's folder, and whatever that lab reaches."""
    lab.write_text(LAB + 'network = { bind = "192.0.2.1" }\n')
    file = lab.parent / "foreign" / "x.toml"
    file.parent.mkdir()
    file.write_text(f'{WHY}lab = "../lab.toml"\n{WAIT}')
    assert hvc(["run", str(file)]) == Exit.REFUSED
    error = capsys.readouterr().err
    assert f'reads the file "{lab}"' in error
    assert "192.0.2.1" in error


@pytest.mark.parametrize(
    ("command", "status", "expected"),
    [
        ("sim run LAB", Exit.OK, "the owner of SQL [prod] dies"),
        ("sim run node-killed --lab-file LAB", Exit.LAB_INVALID, "LON-1"),
        ("sim explore LAB --seeds 1 --minutes 2 --fault-every 5 --facts", Exit.OK, "MAN-1: "),
        ("sim explore LAB --nodes 3", Exit.USAGE, "--nodes cannot be combined with a lab file"),
    ],
)
def test_simulator_commands_take_a_lab_file(
    lab: Path, capsys: pytest.CaptureFixture[str], command: str, status: Exit, expected: str
) -> None:
    """The output uses the lab's own names."""
    assert hvc([str(lab) if word == "LAB" else word for word in command.split()]) == status
    assert expected in "".join(capsys.readouterr())


def test_default_scenario_of_a_lab_file_says_that_it_does_not_cover_the_design(
    capsys: pytest.CaptureFixture[str],
) -> None:
    assert hvc(["sim", "run", str(ROOT / "examples/labs/two-nodes.toml"), "--seeds=1"]) == Exit.OK
    assert "the design was not covered" in capsys.readouterr().out
