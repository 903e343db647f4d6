"""What a killed run leaves is shown, and is undone by `hvc heal --all` or by the next run."""

import contextlib
import json
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from model.errors import Exit
from runtime.process.process_table import session
from tests.frontends.cli.preloaded import PROGRAM
from tests.support.hvc import Hvc
from tests.support.lab import Lab, running
from tests.support.waiting import until

pytestmark = [pytest.mark.system, pytest.mark.independent]

SCENARIO = """
why = "It is killed during its last step."
step = [
  { do = "pause", name = "HyperV-2", retry = true },
  { do = "cut_array", target = "HyperV-2" },
  { do = "bus_kill", target = "A" },
  { do = "freeze", target = "HyperV-3", wait_s = 3000 },
]
"""


@pytest.fixture
def lab(tmp_path: Path) -> Iterator[Lab]:
    with running(Lab(Hvc(tmp_path), "KILLED")) as started:
        yield started


@contextlib.contextmanager
def killed_afterwards(lab: Lab, *arguments: str, once_status_has: str) -> Iterator[None]:
    with subprocess.Popen([PROGRAM, *arguments], cwd=lab.hvc.folder, env=lab.hvc.environment) as process:
        try:
            until(lambda: process.poll() is not None or once_status_has in lab.ok("status"))
            assert process.poll() is None
            yield
        finally:
            process.kill()


def thresholds(lab: Lab) -> list[str]:
    return [line for line in lab.ok("get", "cluster", "--json").splitlines() if "_threshold" in line]


def test_killed_chaos_ends_its_workload_and_heal_restores_the_thresholds(lab: Lab, tmp_path: Path) -> None:
    original = thresholds(lab)
    workload = f"--workload=echo $$ >{tmp_path}/pid; sleep 300 & sleep 300"
    with killed_afterwards(lab, "chaos", "--kind=cut-link", "--seed=1", workload, once_status_has="  cut "):
        second = lab.run("chaos", "--minutes=0.001")
        assert second.returncode == Exit.REFUSED
        assert "is attacking" in second.stderr
        assert "is attacking" in lab.ok("heal", "--all")
        shell = int((tmp_path / "pid").read_text())
        assert session(shell)
    until(lambda: not session(shell))
    assert thresholds(lab) != original
    assert "set failover_threshold" in lab.ok("status")
    assert "undone: set failover_threshold" in lab.ok("heal", "--all")
    assert thresholds(lab) == original
    assert json.loads(lab.ok("status", "--json"))["attack"] is None


def test_heal_keeps_a_threshold_that_an_operator_has_set_since(lab: Lab) -> None:
    with killed_afterwards(lab, "chaos", "--kind=cut-link", "--seed=1", once_status_has="  cut "):
        lab.ok("set", "cluster", "failover_threshold=7")
    chosen = thresholds(lab)
    assert "failover_threshold" not in lab.ok("heal", "--all")
    assert thresholds(lab) == chosen


def test_scenario_repairs_no_link_that_another_operator_has_changed(lab: Lab) -> None:
    steps = '{ do = "cut", target = "HyperV-2", links = "array", expect = { within_s = 600, not_on = "HyperV-1" } }'
    (lab.hvc.folder / "waits.toml").write_text(f'why = "It waits for the operator."\nstep = [{steps}]')
    lab.ok("degrade", "HyperV-2", "bus:A", "--delay=5ms")
    with killed_afterwards(lab, "run", "--running", "waits.toml", once_status_has="HyperV-2 array"):
        lab.ok("heal", "HyperV-2", "bus:A")
        lab.ok("degrade", "HyperV-3", "bus:B", "--delay=7ms")
        lab.ok("move", "D1", "HyperV-3")
        until(lambda: json.loads(lab.ok("status", "--json"))["attack"] is None)
    status = lab.ok("status")
    assert "7 ms" in status
    assert "5 ms" not in status
    assert "HyperV-2 array" not in status


def test_next_run_undoes_the_faults_and_the_drain_of_a_killed_scenario(lab: Lab) -> None:
    (lab.hvc.folder / "long.toml").write_text(SCENARIO)
    (lab.hvc.folder / "next.toml").write_text('why = "x"\nstep = [{ expect = { within_s = 60, healthy = true } }]')
    with killed_afterwards(lab, "run", "--running", "long.toml", once_status_has="frozen"):
        assert json.loads(lab.ok("status", "--json"))["attack"]["running"]
    attack = json.loads(lab.ok("status", "--json"))["attack"]
    assert not attack["running"]
    assert attack["changes"] == ["pause HyperV-2", "cut HyperV-2 array", "kill bus-A", "freeze HyperV-3"]
    done = lab.hvc("run", "--running", "next.toml")
    assert done.returncode == Exit.OK, done.stderr + done.stdout
    assert json.loads(lab.ok("status", "--json"))["attack"] is None


def test_heal_returns_the_vote_that_a_killed_run_took_but_not_one_that_an_operator_did(lab: Lab) -> None:
    def weights() -> list[int]:
        return [node["weight"] for node in json.loads(lab.ok("status", "--json"))["nodes"]]

    steps = """
  { do = "set_node", name = "HyperV-3", weight = 0, retry = true },
  { do = "set_node", name = "HyperV-2", weight = 0, retry = true },
  { do = "kill", target = "bus-A", wait_s = 3000 },
"""
    (lab.hvc.folder / "votes.toml").write_text(f'why = "It is killed without two votes."\nstep = [{steps}]')
    lab.ok("set", "node", "HyperV-3", "--weight=0")
    with killed_afterwards(lab, "run", "--running", "votes.toml", once_status_has="kill bus-A"):
        assert weights() == [1, 0, 0]
    lab.ok("heal", "--all")
    assert weights() == [1, 1, 0]
