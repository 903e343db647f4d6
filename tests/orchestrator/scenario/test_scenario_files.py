"""Validation of scenario files, which is the same for `hvc sim run` and `hvc run`."""

import contextlib
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from model.errors import Exit
from model.lab.scenario_file import Scenario, parse
from model.operations import Ref
from model.scenario.faults import FAULTS, CutLinks, KillProcess, TargetedFault
from model.scenario.scenario import ScenarioError

LAB = 'why = "a test"\n[lab]\n'
STEP = "[[step]]\nwait_s = 1\n"


def problems(text: str) -> tuple[str, ...]:
    """Return the validation errors of a scenario file."""
    with pytest.raises(ScenarioError) as raised:
        parse("some/where/x.toml", text)
    return raised.value.problems


BAD = {
    "no description": ("[lab]\n" + STEP, "why is missing"),
    "no step": (LAB, "add [[step]]"),
    "a removed key": ("docker = true\n" + LAB + STEP, "unknown key 'docker'"),
    "invalid TOML": ("why = \n", "invalid TOML"),
    "thousands of digits": (LAB + "nodes = " + "9" * 5000 + "\n" + STEP, "3: a number has thousands of digits"),
    "a date as a time": (LAB + "[[step]]\nwait_s = 1979-05-27\n", "wait_s: 1979-05-27"),
    "a huge property value": (
        LAB + "properties = { regroup_delay_ms = 1" + "0" * 400 + " }\n" + STEP,
        "from 0 to 60000",
    ),
    "an unknown profile with a valid path": (
        LAB + 'profile = "ws95"\n[[step]]\ndo = "cut_array"\ntarget = "leader"\nlink = "A"\n',
        "invalid value for profile: 'ws95'",
    ),
    "too many paths": (LAB + "paths = 5\n" + STEP, "0 to 4"),
    "a boolean as a number": (LAB + "nodes = true\n" + STEP, "1 to 64"),
    "witness as text": (LAB + 'witness = "yes"\n' + STEP, "use true (a disk), false"),
    "a witness fault without a file witness": (
        LAB + '[[step]]\ndo = "witness_kill"\n',
        'set witness = "file-share" in [lab]',
    ),
    "an unknown owner": (LAB + "owners = [1, 4]\n" + STEP, "owners: 4"),
    "an owner as text": (LAB + 'owners = ["HyperV-1"]\n' + STEP, "owners: 'HyperV-1'"),
    "more owners than VMs": (LAB + "owners = [1, 2, 3]\n" + STEP, "at most one node id per VM"),
    "an unknown profile": (LAB + 'profile = "ws95"\n' + STEP, "invalid value for profile: 'ws95'"),
    "a property of the wrong type": (
        LAB + 'properties = { dynamic_quorum = "no" }\n' + STEP,
        "use true or false",
    ),
    "an unknown property": (LAB + "properties = { delay = 1 }\n" + STEP, "unknown key 'delay'"),
    "a property out of range": (LAB + "properties = { same_subnet_delay_ms = 5 }\n" + STEP, "250 to 2000"),
    "no such fault": (LAB + '[[step]]\ndo = "explode"\n', "invalid value for do: 'explode'"),
    "a fault without its target": (LAB + '[[step]]\ndo = "kill"\n', "target is missing"),
    "an unknown node": (LAB + '[[step]]\ndo = "kill"\ntarget = "HyperV-4"\n', "HyperV-4"),
    "an unknown VM": (LAB + '[[step]]\ndo = "kill"\ntarget = "owner of D9"\n', "owner of D9"),
    "an unknown bus": (LAB + '[[step]]\ndo = "kill"\ntarget = "bus-C"\n', "'bus-B' or 'bus-A'"),
    "an unexpected target": (LAB + '[[step]]\ndo = "san_kill"\ntarget = "san"\n', "takes no target"),
    "a target without a fault": (LAB + '[[step]]\ntarget = "HyperV-1"\n', "add `do`"),
    "start by role": (
        LAB + '[[step]]\ndo = "start"\ntarget = "leader"\n',
        "invalid value for target: 'leader'",
    ),
    "witness holder without a witness": (
        LAB + 'witness = false\n[[step]]\ndo = "kill"\ntarget = "holder of the witness"\n',
        "invalid value for target",
    ),
    "a direction of a kill": (
        LAB + '[[step]]\ndo = "kill"\ntarget = "leader"\ndirection = "in"\n',
        "takes no direction",
    ),
    "an unknown direction": (
        LAB + '[[step]]\ndo = "cut_array"\ntarget = "leader"\ndirection = "up"\n',
        "both, out, in",
    ),
    "no amount": (
        LAB + '[[step]]\ndo = "slow_off"\ntarget = "leader"\n',
        "delay_s is missing; set it to a number from 0 to 60",
    ),
    "an amount out of range": (LAB + '[[step]]\ndo = "san_crash"\nat_effect = 1001\n', "from 0 to 1000"),
    "a link of a kill": (LAB + '[[step]]\ndo = "kill"\ntarget = "leader"\nlink = "A"\n', "takes no link"),
    "a wire of a kill": (LAB + '[[step]]\ndo = "kill"\ntarget = "leader"\nlink = "A"\n', "takes no link"),
    "an unknown path": (
        LAB + '[[step]]\ndo = "cut_array"\ntarget = "leader"\nlink = "B"\n',
        "there is no path 'B'; choose from: A",
    ),
    "an unknown via node": (LAB + '[[step]]\ndo = "move"\nvm = "D1"\nvia = "HyperV-9"\n', "invalid value for via"),
    "via on a kill": (LAB + '[[step]]\ndo = "kill"\ntarget = "leader"\nvia = "leader"\n', "takes no via"),
    "a time in the middle": (LAB + STEP + "[[step]]\nat_s = 5\n", "requires at_s in the first step"),
    "a time left out": (LAB + '[[step]]\nat_s = 1\n[[step]]\ndo = "heal"\n', "at_s is missing"),
    "a time that runs backwards": (LAB + "[[step]]\nat_s = 9\n[[step]]\nat_s = 3\n", "earlier than 9 s"),
    "a negative time": (LAB + "[[step]]\nat_s = -1\n", "use a number from 0"),
    "a seed as text": ('seed = "one"\n' + LAB + STEP, "seed: 'one'"),
    "requests too often": ("requests_every_s = 0\n" + LAB + STEP, "0.01 to 3600"),
    "no side": (LAB + '[[step]]\ndo = "partition"\n', "side is missing"),
    "all nodes on one side": (
        LAB + '[[step]]\ndo = "partition"\nside = ["leader", "leader", "leader"]\n',
        "list 1 to 2",
    ),
    "an unknown node in a side": (LAB + '[[step]]\ndo = "partition"\nside = ["X"]\n', "side: 'X'"),
    "a node on a side twice": (LAB + '[[step]]\ndo = "partition"\nside = ["leader", "leader"]\n', "twice"),
    "no time": (LAB + '[[step]]\nexpect = { online = "all" }\n', "within_s"),
    "a boolean as a time": (LAB + "[[step]]\nexpect = { within_s = true, healthy = true }\n", "within_s"),
    "a VM in an expectation": (LAB + '[[step]]\nexpect = { within_s = 1, online = ["D3"] }\n', "'D3'"),
    "all and more": (LAB + '[[step]]\nexpect = { within_s = 1, stayed = ["all", "D1"] }\n', "one or the other"),
    "a node in an expectation": (LAB + '[[step]]\nexpect = { within_s = 1, not_on = ["D1"] }\n', "'D1'"),
    "no text in a list": (LAB + "[[step]]\nexpect = { within_s = 1, off = [1] }\n", "invalid value for off: 1"),
    "an unknown state": (
        LAB + '[[step]]\nexpect = { within_s = 1, node = "HyperV-1", state = "HAPPY" }\n',
        "state: 'HAPPY'",
    ),
    "a node without a state": (
        LAB + '[[step]]\nexpect = { within_s = 1, node = "HyperV-1" }\n',
        "must be used together",
    ),
    "no condition": (LAB + "[[step]]\nexpect = { within_s = 1 }\n", "nothing to check"),
    "empty list": (LAB + "[[step]]\nexpect = { within_s = 1, online = [] }\n", "nothing to check"),
    "healthy = false": (LAB + "[[step]]\nexpect = { within_s = 1, healthy = false }\n", "checks nothing"),
    "a boolean as text": (LAB + '[[step]]\nremember = "yes"\n', "use true or false"),
}


@pytest.mark.parametrize("case", sorted(BAD))
def test_invalid_scenario_reports_one_problem_with_remedy(case: str) -> None:
    text, expected = BAD[case]
    found = problems(text)
    assert len(found) == 1, found
    assert expected in found[0]


def test_scenario_is_named_after_file_and_errors_show_path() -> None:
    assert parse("some/where/a.b.toml", LAB + STEP).name == "a.b"
    with pytest.raises(ScenarioError) as raised:
        parse("some/where/x.toml", "colour = 1\n[lab]\n")
    lines = str(raised.value).splitlines()
    assert lines[0] == "some/where/x.toml has 3 problems; nothing was started"
    assert [line.split(" ", 1)[0] for line in lines[1:]] == [f"some/where/x.toml:{number}:" for number in (1, 1, 1)]
    with pytest.raises(ScenarioError, match="toml:2: the file is not UTF-8"):
        parse("x.toml", b"# \nwhy = '\xff'")
    with pytest.raises(ScenarioError, match="toml:2: invalid TOML: Cannot overwrite a value; see column 8"):
        parse("x.toml", "why='x'\nwhy='y'\n")
    found = problems(LAB + 'owners = [8, 9]\nprofile = "ws95"\nproperties = { regroup_delay_ms = -1 }\n' + STEP)
    assert len(found) == 4, "one for each owner, the profile and the property"


def test_bom_and_crlf_are_accepted() -> None:
    text = LAB + STEP
    assert parse("x", b"\xef\xbb\xbf" + text.replace("\n", "\r\n").encode()) == parse("x", text)


def steps_on_a_node() -> Iterator[tuple[type[TargetedFault], str]]:
    """Yield each fault that takes a role, with its further keys."""
    node_refs = (Ref.NODE, Ref.NODE_OR_DOMAIN, Ref.PROCESS, Ref.PROCESS_OR_DOMAIN)
    required = {
        "hold-path": "delay_s = 60",
        "slow-off": "delay_s = 60",
        "cut": 'links = "bus"',
        "degrade": 'links = "bus"\ndelay = "5ms"',
    }
    for kind in FAULTS.values():
        if issubclass(kind, TargetedFault) and kind.TAKES_ROLES and kind.target_ref() in node_refs:
            yield kind, required.get(kind.NAME, "")
    for link in ("peers:leader", "route", "array", "witness", "network"):
        yield CutLinks, f'links = "{link}"'
    yield KillProcess, "at_effect = 1000"


@pytest.mark.parametrize(("kind", "keys"), list(steps_on_a_node()))
@pytest.mark.parametrize("target", ["HyperV-2", "leader", "a follower", "owner of D2", "holder of the witness"])
def test_node_faults_accept_names_and_roles(kind: type[TargetedFault], keys: str, target: str) -> None:
    lab = LAB + 'witness = "file-share"\n[lab.vm.D1]\nnetwork = "Production"\n'
    fault = parse("x", f'{lab}[[step]]\ndo = "{kind.NAME}"\n{keys}\ntarget = "{target}"\n').steps[0].action
    assert isinstance(fault, kind)
    assert fault.target == target


_VALUES = st.one_of(
    st.integers(-2, 70),
    st.booleans(),
    st.sampled_from(['"all"', '"D1"', '"leader"', '"UP"', "[]", "{}", "[1]", '["HyperV-1"]', "[[]]", "inf", "nan"]),
)


_KEYS = (
    "nodes", "vms", "paths", "witness", "owners", "profile", "properties", "do", "target", "direction", "side",
    "wait_s", "remember", "expect", "within_s", "hold", "online", "off", "node", "state", "refused", "at_effect",
    "link", "via", "at_s", "seed", "requests_every_s", "healthy",
)  # fmt: skip


@given(st.sampled_from(_KEYS), _VALUES)
def test_arbitrary_values_raise_only_scenario_error(key: str, value: object) -> None:
    literal = str(value).lower() if isinstance(value, bool) else str(value)
    fault = "" if key == "do" else 'do = "partition"\n'
    for text in (
        f"{LAB}{key} = {literal}\n{STEP}",
        f"{LAB}[[step]]\n{fault}{key} = {literal}\n",
        f"{LAB}[[step]]\n[step.expect]\n{key} = {literal}\n",
    ):
        with contextlib.suppress(ScenarioError):
            assert isinstance(parse("x", text), Scenario)


@pytest.mark.system
@pytest.mark.parametrize(
    ("content", "status"),
    [(None, Exit.NOT_FOUND), ("a directory", Exit.NOT_FOUND), ("colour = 1\n", Exit.LAB_INVALID)],
)
def test_simulated_and_real_run_reject_a_file_identically(tmp_path: Path, content: str | None, status: Exit) -> None:
    file = tmp_path / "x.toml"
    if content == "a directory":
        file.mkdir()
    elif content is not None:
        file.write_text(content)
    program = "from frontends.cli import main; main()"
    sim, real = (
        subprocess.run(
            [sys.executable, "-c", program, *command, str(file)],
            capture_output=True,
            text=True,
            timeout=60,
            check=False,
        )
        for command in (("sim", "run"), ("run",))
    )
    assert (sim.returncode, real.returncode) == (status, status)
    assert sim.stderr == real.stderr
    assert str(file) in sim.stderr
    assert "  -> " in sim.stderr
