"""The simulator, real processes and the command line say when a fault has changed nothing."""

from pathlib import Path

import pytest

from model.errors import Exit
from model.lab.scenario_file import Scenario, parse
from orchestrator.scenario.run import run as run_on_processes
from sim.scenario.run import run
from tests.support.hvc import Hvc
from tests.support.lab import Lab

ONE_NODE = """
cluster = { name = "ALONE" }
node = [{ name = "A" }]
lun = [{ id = 2, size = "4 MiB" }]
vm = [{ name = "D1", lun = 2, boot_delay_ms = 500 }]
"""
NODE = 'target = "HyperV-3"'
STEPS = (
    ("heal", "", False),
    ("thaw", NODE, False),
    ("start", NODE, False),
    ("san_start", "", False),
    ("degrade", 'links = "peers", delay = "5ms"', True),
    ("degrade", NODE + ', links = "peers", delay = "5ms"', False),
    ("heal", 'links = "array"', False),
    ("heal", 'links = "peers"', True),
    ("cut_buses", NODE, True),
    ("cut_buses", NODE + ', link = "A", direction = "in"', False),
    ("heal", NODE, True),
    ("cut_peers", NODE + ', side = ["HyperV-2"]', True),
    ("cut_peers", 'target = "HyperV-2", side = ["HyperV-3"]', False),
    ("cut_network", NODE, True),
    ("cut_network", NODE + ', link = "default"', False),
    ("heal", "", True),
    ("hang_vm", 'target = "D1"', True),
    ("hang_vm", 'target = "D1"', False),
    ("infect", 'target = "D1"', False),
    ("crash_vm", 'target = "D1"', True),
    ("kill", NODE, True),
    ("kill", NODE, False),
    ("freeze", NODE, False),
    ("wipe", NODE, True),
    ("wipe", NODE, False),
    ("start", NODE, True),
)
"""Each step's fault, its other keys, and whether it takes effect."""
EXPECTED = [f"step {number} changed nothing" for number, step in enumerate(STEPS, 1) if not step[2]]


def scenario() -> Scenario:
    steps = ["{" + f'do = "{fault}", {keys}'.rstrip(", ") + "}" for fault, keys, _ in STEPS]
    lab = "{ nodes = 3, vm.D1.check_heartbeat = false }"  # or the hung VM could be restarted between two steps
    return parse("repeated", f'why = "a test"\nstep = [{", ".join(steps)}]\nlab = {lab}\n')


def test_simulator_names_the_faults_that_changed_nothing() -> None:
    result = run(scenario())
    assert not result.problem
    assert [note.partition(":")[0] for note in result.no_effect] == EXPECTED


@pytest.mark.system
async def test_processes_name_the_faults_that_changed_nothing(tmp_path: Path) -> None:
    result = await run_on_processes(scenario(), tmp_path)
    assert not result.broken
    assert [note.partition(":")[0] for note in result.no_effect] == EXPECTED


@pytest.mark.system
def test_command_refuses_a_missing_link_and_reports_a_repeated_fault(tmp_path: Path) -> None:
    lab = Lab(Hvc(tmp_path), "ALONE", ONE_NODE)
    try:
        lab.up()
        for link in ("witness", "peers"):
            assert lab.run("cut", "A", "network", link).returncode == Exit.NOT_FOUND
        for command in ("cut A network", "heal A", "break vm D1 --service spooler"):
            assert "nothing changed" not in lab.ok(*command.split())
            assert "nothing changed" in lab.ok(*command.split())
    finally:
        lab.run("down", "--purge")
