"""Scenarios on which the simulator and processes have disagreed. Each must pass in both."""

import json
import re
from collections.abc import Iterable
from pathlib import Path

import pytest

from model import operations as op
from model.errors import Exit
from model.formats.junit import JunitOutcome
from model.lab.scenario_file import Scenario, parse
from model.scenario.actions import Action, Submit
from model.scenario.faults import FreezeProcess
from runs.scenario.lab import SLACK_S, Injection, RealSteps
from runs.verdict.availability import ACCOUNTED, DOWNTIME, FAILS_OVER, RECOVERS, SERVED
from runs.verdict.check import FAILED, INCONCLUSIVE, NOT_CHECKED, PASSED
from runs.verdict.conduct import EXPECTED
from runs.verdict.judge import RunVerdict, judge
from runs.verdict.records import FaultBegan, HistoryRecord
from sim.scenario.lab import SimulatedScenarioLab
from sim.scenario.run import run
from sim.scenario.timing import corrected_result
from tests.analysis.assess.designs import SHARE, design_text
from tests.orchestrator.scenario.verdict import assert_passes
from tests.support.hvc import Hvc

STEPS = {
    "power cut of all guests leaves out those of a dead host": """
        { do = "add_vm", name = "Other", retry = true },
        { remember = true, do = "kill", target = "owner of D1" },
        { do = "power_cut", vms = ["all"], expect = { within_s = 90, served = "all", restarted = "Other" } },
    """,
    "event stays logged after a restart": """
        { do = "kill", target = "HyperV-1", expect = { within_s = 30, node = "HyperV-1", state = "DOWN" } },
        { do = "kill", target = "all" },
        { do = "start", target = "all", expect = { within_s = 200, healthy = true } },
        { expect = { within_s = 5, logged = [1135] } },
    """,
    "hidden LUN is left to the cluster": """
        { do = "add_disk", disk = "LUN 9", size = "16 MiB", retry = true },
        { do = "mask_lun", lun = 9 },
        { do = "move_storage", vm = "D1", to = "LUN 9", retry = true, reply = "failed" },
        { expect = { within_s = 60, online = "D1", storage_migration = "failed" } },
    """,
    "hidden LUN stays hidden after a restart of the array": """
        { do = "mask_lun", lun = 2, wait_s = 3 },
        { do = "kill", target = "san", wait_s = 2 },
        { do = "start", target = "san", wait_s = 30 },
        { expect = { within_s = 30, hold = true, unserved = "D1" } },
        { do = "unmask_lun", lun = 2 },
        { do = "online", name = "D1", retry = true, expect = { within_s = 120, served = "D1" } },
    """,
    "hidden LUN cannot be surveyed": """
        { do = "add_disk", disk = "LUN 9", size = "16 MiB", retry = true },
        { do = "mask_lun", lun = 9 },
        { do = "add_volume", disk = "LUN 9", retry = true, reply = "refused" },
    """,
    "nothing is sent while the array is dead": """
        { do = "kill", target = "san" },
        { do = "add_vm", name = "New", reply = "none" },
    """,
    "refused operation leaves no LUN": """
        { do = "add_vm", name = "D1", storage = "new", retry = true, reply = "already exists" },
        { do = "add_vm", name = "New", storage = "new", retry = true },
        { expect = { within_s = 60, online = "New", lun = 3 } },
    """,
    "LUN grows with its volume": """
        { do = "add_volume", disk = "LUN 9", size = "16 MiB", retry = true },
        { do = "add_vm", name = "Small", storage = "Volume1", size = "15 MiB", retry = true },
        { do = "grow_volume", volume = "Volume1", size = "64 MiB", retry = true },
        { do = "add_vm", name = "Large", storage = "Volume1", size = "32 MiB", retry = true },
        { do = "add_vm", name = "Last", storage = "Volume1", size = "8 MiB", retry = true },
        { expect = { within_s = 60, served = "Last" } },
    """,
    "storage migration has ended before the next step": """
        { do = "add_volume", disk = "LUN 8", size = "64 MiB", retry = true },
        { do = "add_volume", disk = "LUN 9", size = "64 MiB", retry = true },
        { do = "move_storage", vm = "D1", to = "Volume1", retry = true },
        { do = "move_storage", vm = "D1", to = "Volume2", retry = true },
        { do = "remove_volume", volume = "Volume1", retry = true },
    """,
    "VM is down in a cluster without quorum": """
        { do = "kill", target = "HyperV-1" },
        { do = "kill", target = "HyperV-2", expect = { within_s = 60, down = "D1" } },
    """,
    "election does not violate what must hold": """
        { do = "move", vm = "Cluster Group", to = "HyperV-3", retry = true, reply = "any", wait_s = 10 },
        { remember = true, do = "kill", target = "HyperV-3" },
        { expect = { within_s = 20, hold = true, stayed = "all", online = "all" } },
    """,
    "followers answer until they miss their leader": """
        { do = "move", vm = "D1", to = "leader", retry = true, reply = "any", wait_s = 5 },
        { remember = true, do = "kill", target = "leader", expect = { within_s = 2, hold = true, stayed = "D1" } },
    """,
    "live migration interrupts no service": """
        { do = "move", vm = "D1", to = "HyperV-2", expect = { within_s = 20, hold = true, served = "D1" } },
        { expect = { within_s = 60, answered = true } },
        { do = "move", vm = "D1", to = "HyperV-3", expect = { within_s = 20, hold = true, online = "D1" } },
        { expect = { within_s = 60, answered = true } },
        { do = "move", vm = "D1", to = "HyperV-1", expect = { within_s = 20, hold = true, healthy = true } },
    """,
    "storage migration and a finished reset interrupt no service": """
        { do = "power_vm", vm = "D1", action = "reset", retry = true, expect = { within_s = 30, served = "D1" } },
        { do = "move_storage", vm = "D1", to = "new", expect = { within_s = 30, hold = true, online = "D1" } },
    """,
    "VM stays paused": """
        { do = "pause_guests", vms = ["D1"], expect = { within_s = 30, unserved = "D1" } },
    """,
    "VM is turned off": """
        { do = "power_vm", vm = "D1", action = "turn-off", expect = { within_s = 30, down = "D1" } },
    """,
    "broken VM is taken offline": """
        { do = "break_vm", target = "D1", fault = "os-corruption", expect = { within_s = 60, unserved = "D1" } },
        { wait_s = 10 },
        { do = "offline", name = "D1", retry = true },
    """,
    "broken VM is removed": """
        { do = "break_vm", target = "D1", fault = "app-corruption", expect = { within_s = 60, unserved = "D1" } },
        { wait_s = 10 },
        { do = "remove_vm", name = "D1", force = true, retry = true },
    """,
    "damaged disk accounts for the outage until its restore": """
        { do = "kill", target = "HyperV-1", wait_s = 40 },
        { do = "take_checkpoint", vm = "D1", name = "good", retry = true },
        { do = "break_vm", target = "D1", fault = "os-corruption", wait_s = 150 },
        { do = "restore_checkpoint", vm = "D1", name = "good", retry = true },
        { do = "online", name = "D1", retry = true, reply = "any" },
    """,
    "step comes before the first write of a new VM": """
        { do = "add_vm", name = "New", retry = true },
        { do = "power_vm", vm = "New", action = "reset", retry = true },
        { do = "kill", target = "HyperV-1" },
    """,
    "repair does not undo a later step": """
        { do = "repair" },
        { do = "pause", name = "HyperV-2", retry = true },
        { expect = { within_s = 20, hold = true, node = "HyperV-2", state = "PAUSED" } },
    """,
    "all means the VMs that run": """
        { do = "add_vm", name = "Off", start = false, retry = true },
        { do = "power_cut", vms = ["all"] },
    """,
    "restore leaves the VM off": """
        { do = "take_checkpoint", vm = "D1", name = "good", retry = true, wait_s = 5 },
        { do = "restore_checkpoint", vm = "D1", name = "good", start = false, retry = true },
        { expect = { within_s = 60, down = "D1" } },
    """,
    "array has the name of its container": """
        { do = "kill", target = "array", wait_s = 2 },
        { do = "start", target = "array" },
    """,
    "names are in lower case": """
        { remember = true, do = "kill", target = "hyperv-1" },
        { expect = { within_s = 90, moved = "d1", node = "hyperv-1", state = "DOWN" } },
    """,
}
CASES = pytest.mark.parametrize("steps", STEPS.values(), ids=STEPS)


def scenario(steps: str) -> Scenario:
    lab = '{ nodes = 3, vms = 1, owners = [1], profile = "ws2012r2" }'
    return parse("test", f'why = "a test"\nlab = {lab}\nstep = [{steps}]')


@CASES
def test_scenario_passes_in_the_simulator(steps: str) -> None:
    verdict = run(scenario(steps), with_verdict=True).verdict
    assert verdict is not None
    assert verdict.problems == []


@CASES
@pytest.mark.system
@pytest.mark.independent
async def test_scenario_passes_on_processes(steps: str, tmp_path: Path) -> None:
    await assert_passes(scenario(steps), tmp_path)


@pytest.mark.search
@pytest.mark.parametrize("step", ['do = "stop", name = "HyperV-1"', 'do = "move", vm = "D1", type = "quick"'])
def test_operation_may_take_as_long_as_saving_a_vm_does(step: str) -> None:
    lab = 'lab = { nodes = 3, vms = 1, owners = [1], vm.D1 = { memory_mb = 65536, default_move_type = "quick" } }'
    verdict = run(parse("large", f'why = "test"\n{lab}\nstep = [{{ {step} }}]'), with_verdict=True).verdict
    assert verdict is not None
    assert verdict.problems == []
    assert verdict.timeline.clients["D1"].gaps[-1].seconds > 1300


def test_fault_that_lasts_is_recorded_once_and_until_its_repair() -> None:
    steps = """
        { do = "mask_lun", lun = 1, wait_s = 20 },
        { do = "unmask_lun", lun = 1 },
        { do = "break_vm", target = "D1", fault = "hang", wait_s = 5 },
    """
    verdict = run(scenario(steps), with_verdict=True).verdict
    assert verdict is not None
    mask, hang = verdict.timeline.root_faults()
    assert (mask.began.kind, hang.began.kind) == ("mask-lun", "break-vm-hang")
    assert mask.repaired_s - mask.began.at_s == pytest.approx(20)


FILES = {
    "VM moves only after the last repair": """
        lab = { nodes = 3, vms = 2, volumes = 1 }
        step = [
            { do = "pause", name = "HyperV-2", retry = true, wait_s = 10 },
            { do = "pause", name = "HyperV-3", retry = true, wait_s = 10 },
            { do = "kill", target = "HyperV-1", wait_s = 200, expect = { within_s = 60, unserved = "D1" } },
        ]
    """,
    "full volume is no slow failover": """
        lab = { nodes = 3, vms = 1, owners = [1], volumes = 1, on_volumes = 1, volume_size = "8 MiB" }
        step = [
            { do = "fill_volume", volume = "Volume1", retry = true, wait_s = 5 },
            { do = "kill", target = "HyperV-1", wait_s = 200 },
        ]
    """,
    "volume may be larger than its disks need": """
        lab = { nodes = 2, vms = 1, volumes = 2, volume_size = "256 MiB" }
        step = [{ do = "add_vm", name = "New", retry = true, expect = { within_s = 60, served = "New" } }]
    """,
    "offline volume is no slow failover": """
        lab = { nodes = 3, vms = 1, owners = [1], volumes = 1, on_volumes = 1, volume_size = "8 MiB" }
        step = [
            { do = "offline_volume", volume = "Volume1", force = true, retry = true, wait_s = 30 },
            { do = "kill", target = "HyperV-1", wait_s = 90 },
        ]
    """,
    "no failover is owed without a majority that can replicate": """
        lab = { nodes = 3, vms = 3 }
        step = [
            { do = "cut", target = "leader", links = "peers", wait_s = 1 },
            { do = "kill", target = "a follower", wait_s = 90 },
        ]
    """,
    "forced drain turns a VM off": """
        lab = { nodes = 3, vms = 2, owners = [1, 2], vm.D1 = { possible = [1] } }
        step = [{ wait_s = 10 }, { do = "pause", name = "HyperV-1", drain = true, force = true, wait_s = 20 }]
    """,
    "offline volume accounts for the whole outage": """
        lab = { nodes = 3, vms = 1, volumes = 1, on_volumes = 1, volume_size = "8 MiB" }
        step = [
            { do = "offline_volume", volume = "Volume1", force = true, retry = true },
            { do = "kill", target = "HyperV-3", wait_s = 250 },
            { do = "online_volume", volume = "Volume1", retry = true },
            { do = "online", name = "D1", retry = true, reply = "any" },
        ]
    """,
    "stopped guest node is started at the end": """
        lab = { nodes = 2, vms = 1, guests = 2, guest_roles = ["Orders"] }
        step = [{ do = "offline", name = "G1", retry = true, expect = { within_s = 60, down = "G1" } }]
    """,
    "slow array is no timeout": """
        verdict = { max_downtime_s = 1.2, time_scale = 0.1 }
        lab = { nodes = 3, vms = 1, owners = [1] }
        step = [{ do = "degrade", target = "HyperV-1", links = "array", delay = "3s", wait_s = 30 }]
    """,
    "recovery may take as long as its limit": """
        verdict = { max_recovery_s = 30 }
        lab = { nodes = 3, vms = 1, vm.D1 = { boot_delay_ms = 20_000 } }
        step = [{ do = "kill", target = "all", wait_s = 20 }]
    """,
    "volume accounts for the gap until the next request": """
        lab = { volumes = 1 }
        step = [{ do = "offline_volume", volume = "Volume1", force = true, retry = true, wait_s = 20 }]
    """,
    "cluster that forms again at once waits for the previous owners": """
        step = [
            { do = "kill", target = "all" },
            { do = "start", target = "HyperV-3", mode = "force-quorum", wait_s = 200 },
            { do = "start", target = "all", wait_s = 40 },
        ]
    """,
    "host belongs to its new site at the next step": """
        lab = { nodes = 5, vms = 1, sites = ["Paris", "Paris", "Rome", "Rome", "Rome"], profile = "ws2022" }
        step = [
            { do = "set_node", name = "HyperV-1", site = "Rome", retry = true },
            { do = "kill", target = "site:Paris", expect = { within_s = 30, hold = true, served = "D1" } },
        ]
    """,
    "guest node stands still while its VM is paused": """
        lab = { nodes = 3, vms = 0, guests = 2, guest_roles = ["Orders"] }
        step = [
            { do = "move", vm = "Orders", to = "G1", retry = true, reply = "any" },
            { remember = true, do = "pause_guests", vms = ["G1"], expect = { within_s = 60, moved = "Orders" } },
        ]
    """,
    "step sees the outage of its power cut": """
        lab = { nodes = 3, vms = 1, vm.D1 = { boot_delay_ms = 40_000 } }
        step = [{ do = "power_cut", vms = ["D1"], expect = { within_s = 10, unserved = "D1" } }]
    """,
    "short pause is a fault": """
        verdict = {}
        lab = { nodes = 3, vms = 1 }
        step = [{ do = "pause_guests", vms = ["D1"] }, { do = "resume_guests", vms = ["D1"] }]
    """,
    "frozen guest node stays frozen when its VM moves or resumes": """
        lab = { nodes = 2, vms = 1, guests = 2, guest_roles = ["Orders"], owners = [1, 1, 2] }
        step = [
            { do = "freeze", target = "G2", expect = { within_s = 60, node = "G2", state = "DOWN" } },
            { do = "move", vm = "G2", to = "HyperV-1", retry = true },
            { expect = { within_s = 20, hold = true, node = "G2", state = "DOWN" } },
            { do = "pause_guests", vms = ["G2"], wait_s = 3 },
            { do = "resume_guests", vms = ["G2"] },
            { expect = { within_s = 20, hold = true, node = "G2", state = "DOWN" } },
            { do = "freeze", target = "HyperV-1", wait_s = 1 },
            { do = "thaw", target = "HyperV-1", expect = { within_s = 60, node = "G1", state = "UP" } },
            { expect = { within_s = 20, hold = true, node = "G2", state = "DOWN" } },
            { do = "thaw", target = "G2", expect = { within_s = 90, node = "G2", state = "UP" } },
        ]
    """,
    "paused guest node stays paused after a thaw": """
        lab = { nodes = 2, vms = 1, guests = 2, guest_roles = ["Orders"], owners = [1, 1, 2] }
        step = [
            { do = "pause_guests", vms = ["G2"], expect = { within_s = 60, node = "G2", state = "DOWN" } },
            { do = "thaw", target = "G2" },
            { expect = { within_s = 20, hold = true, node = "G2", state = "DOWN" } },
            { do = "freeze", target = "HyperV-2", wait_s = 1 },
            { do = "thaw", target = "HyperV-2" },
            { expect = { within_s = 20, hold = true, node = "G2", state = "DOWN" } },
            { do = "resume_guests", vms = ["G2"], expect = { within_s = 90, node = "G2", state = "UP" } },
        ]
    """,
    "all means the present groups of both clusters": """
        lab = { nodes = 3, vms = 2, guests = 2, guest_roles = ["Orders"] }
        step = [
            { expect = { within_s = 10, online = "all", served = "all" } },
            { do = "remove_vm", name = "D1", force = true, retry = true },
            { do = "add_vm", name = "W", retry = true, expect = { within_s = 60, healthy = true } },
            { expect = { within_s = 10, online = "all", served = "all" } },
        ]
    """,
    "VM is removed as soon as it runs": """
        lab = { nodes = 3, vms = 2, owners = [1, 2] }
        step = [
            { do = "add_vm", name = "W", expect = { within_s = 60, answered = true, healthy = true } },
            { do = "remove_vm", name = "W", force = true, expect = { within_s = 60, answered = true } },
        ]
    """,
    "large VM has the time to be saved and restored": """
        lab = { nodes = 3, vms = 1, owners = [1], vm.D1 = { memory_mb = 8192, default_move_type = "quick" } }
        step = [
            { do = "move", vm = "D1", to = "HyperV-2", type = "quick", expect = { within_s = 200, answered = true } },
            { do = "offline", name = "D1", retry = true },
            { do = "online", name = "D1", retry = true, expect = { within_s = 30, served = "D1" } },
            { do = "stop", name = "HyperV-2" },
        ]
    """,
    "limit without a time scale": """
        verdict = { max_downtime_s = 20 }
        lab = { nodes = 3, vms = 1, owners = [1], properties = { same_subnet_threshold = 30 }, profile = "ws2012r2" }
        step = [{ remember = true, do = "kill", target = "HyperV-1", expect = { within_s = 90, moved = "D1" } }]
    """,
}


@pytest.mark.parametrize("text", FILES.values(), ids=FILES)
def test_file_passes_in_the_simulator(text: str) -> None:
    verdict = run(parse("test", f'why = "a test"\n{text}'), with_verdict=True).verdict
    assert verdict is not None
    assert verdict.problems == []


@pytest.mark.parametrize("text", FILES.values(), ids=FILES)
@pytest.mark.system
@pytest.mark.independent
async def test_file_passes_on_processes(text: str, tmp_path: Path) -> None:
    await assert_passes(parse("test", f'why = "a test"\n{text}'), tmp_path)


def test_simulator_applies_the_downtime_limit_to_a_role() -> None:
    text = """
        why = "a test"
        verdict = { max_downtime_s = 2 }
        lab = { nodes = 3, vms = 1 }
        step = [
            { do = "add_group", name = "R", type = "file-server", retry = true, wait_s = 10 },
            { do = "offline", name = "R", retry = true, wait_s = 60 },
            { do = "online", name = "R", retry = true },
        ]
    """
    verdict = run(parse("test", text), with_verdict=True).verdict
    assert verdict is not None
    assert [(check.name, check.client) for check in verdict.problems] == [(DOWNTIME, "R")]


@pytest.mark.parametrize("condition", ["online", "served", "stayed"])
def test_all_includes_the_roles_of_a_guest_cluster_without_a_leader(condition: str) -> None:
    text = f"""
        lab = {{ nodes = 3, vms = 1, guests = 2, guest_roles = ["Orders"] }}
        step = [
            {{ do = "freeze", target = "G1" }},
            {{ do = "freeze", target = "G2", wait_s = 1 }},
            {{ expect = {{ within_s = 1, {condition} = "all" }} }},
        ]
    """
    (problem,) = (check for check in simulated(text).problems if check.outcome == FAILED)
    assert problem.text.startswith("step 3 was not seen")


@pytest.mark.parametrize("do", ["kill", "freeze"])
@pytest.mark.parametrize("then", ["", ', { do = "repair" }'])
def test_fault_that_never_reaches_its_effect_is_no_pass(do: str, then: str) -> None:
    fault = f'{{ do = "{do}", target = "HyperV-1", at_effect = 500, wait_s = 1 }}'
    (problem,) = simulated(f"lab = {{ nodes = 3, vms = 1 }}\nstep = [{fault}{then}]").problems
    assert problem.outcome == INCONCLUSIVE
    assert "the fault of HyperV-1 has not happened" in problem.text


def test_vm_that_the_cluster_leaves_offline_is_no_fault_of_its_own() -> None:
    steps = """
        { do = "set_group", name = "D1", settings = { priority = "no-auto-start" }, retry = true, wait_s = 2 },
        { do = "kill", target = "HyperV-1", wait_s = 60 },
    """
    verdict = run(scenario(steps), with_verdict=True).verdict
    assert verdict is not None
    assert [fault.began.kind for fault in verdict.timeline.root_faults()] == ["set-group", "kill"]
    assert FAILS_OVER in [check.name for check in verdict.problems]


MANUAL = '{ do = "set_group", name = "D1", settings = { priority = "no-auto-start" }, retry = true, wait_s = 2 }'
POWER_CUT = '{ do = "kill", target = "all", wait_s = 5 }, { do = "start", target = "all", wait_s = 60 }'
KILL = '{ do = "kill", target = "HyperV-1", wait_s = 60 }'
ONLINE = '{ do = "online", name = "D1", retry = true, wait_s = 20 }'
OFFLINE = '{ do = "offline", name = "D1", retry = true }'


@pytest.mark.parametrize(
    ("steps", "table", "check", "outcome"),
    [
        ([MANUAL, POWER_CUT], "[verdict]", SERVED, FAILED),
        ([MANUAL, POWER_CUT, POWER_CUT], "[verdict]", SERVED, FAILED),
        ([MANUAL, KILL], "[verdict]", SERVED, FAILED),
        ([MANUAL, POWER_CUT, "{ expect = { healthy = true, within_s = 9 } }"], "", SERVED, NOT_CHECKED),
        ([MANUAL, POWER_CUT, ONLINE], "[verdict]", SERVED, PASSED),
        ([MANUAL, POWER_CUT, ONLINE], "[verdict]\nmax_recovery_s = 30\ntime_scale = 1", RECOVERS, FAILED),
        ([MANUAL, OFFLINE, POWER_CUT], "[verdict]", SERVED, PASSED),
    ],
)
def test_vm_that_a_failure_leaves_offline_is_not_excused_like_one_that_an_operator_stops(
    steps: list[str], table: str, check: str, outcome: JunitOutcome
) -> None:
    verdict = simulated(f"lab = {{ nodes = 3, vms = 2 }}\nstep = [{', '.join(steps)}]\n{table}")
    assert [found.outcome for found in verdict.checks if found.name == check] == [outcome]


@pytest.mark.parametrize("name", ["H2", "all"])
def test_vm_that_is_named_like_a_host_or_a_keyword_can_be_expected_to_serve(name: str) -> None:
    lab = design_text(["", ""], ["", ""], SHARE).replace('"V2"', f'"{name}"')
    tables = re.sub(r"(?m)^(\[+)", r"\1lab.", lab)
    verdict = simulated(f'step = [{{ expect = {{ within_s = 9, served = ["V1", "{name}"] }} }}]\n[lab]\n{tables}')
    assert [check.outcome for check in verdict.checks if check.name == EXPECTED] == [PASSED]


@pytest.mark.search
def test_simulator_waits_for_a_lab_with_slow_heartbeats_to_form() -> None:
    properties = "[properties]\nsame_subnet_threshold = 120\nsame_subnet_delay_ms = 2000"
    assert run(parse("slow", design_text(["", ""], [""], SHARE, properties))).problem == ""


def simulated(text: str) -> RunVerdict:
    verdict = run(parse("test", f'why = "a test"\n{text}'), with_verdict=True).verdict
    assert verdict is not None
    return verdict


@pytest.mark.parametrize(
    "fault",
    [
        '{ do = "fill_volume", volume = "Volume1", retry = true }',
        '{ do = "offline_volume", volume = "Volume1", force = true, retry = true }',
        '{ do = "mask_lun", lun = 4 }',
    ],
)
def test_fault_of_one_lun_does_not_account_for_a_vm_on_another(fault: str) -> None:
    verdict = simulated(f"""
        lab = {{ nodes = 3, vms = 2, volumes = 1, on_volumes = 1, volume_size = "8 MiB" }}
        step = [
            {fault},
            {{ do = "mask_lun", lun = 3, wait_s = 10 }},
            {{ do = "unmask_lun", lun = 3, wait_s = 300 }},
            {{ do = "online", name = "D2", retry = true }},
            {{ do = "repair", wait_s = 10 }},
            {{ do = "online", name = "D1", retry = true, reply = "any" }},
        ]
    """)
    outages = next(check for check in verdict.checks if check.name == ACCOUNTED)
    assert (outages.outcome, outages.client) == (FAILED, "D2")


def test_vm_that_stays_failed_is_reported_with_the_reason_of_the_cluster() -> None:
    verdict = simulated("""
        lab = { nodes = 3, vms = 1 }
        step = [{ do = "mask_lun", lun = 2, wait_s = 10 }, { do = "unmask_lun", lun = 2 }]
    """)
    assert "failover period" in verdict.problems[0].text
    assert "hvc online" in verdict.problems[0].remedy


@pytest.mark.parametrize(("every_s", "outcome"), [(60, INCONCLUSIVE), (1, FAILED)])
def test_gap_fails_the_downtime_limit_only_if_the_requests_show_it(every_s: int, outcome: JunitOutcome) -> None:
    verdict = simulated(f"""
        requests_every_s = {every_s}
        verdict = {{ max_downtime_s = 0.3 }}
        lab = {{ nodes = 3, vms = 2 }}
        step = [{{ wait_s = 5 }}, {{ do = "kill", target = "HyperV-1", wait_s = 30 }}]
    """)
    assert [(check.name, check.outcome) for check in verdict.problems] == [(DOWNTIME, outcome)]


def test_verdict_names_a_stopped_vm_that_is_broken_and_a_renamed_vm() -> None:
    verdict = simulated("""
        lab = { nodes = 3, vms = 2 }
        step = [
            { do = "break_vm", target = "D1", fault = "os-corruption", wait_s = 30 },
            { do = "offline", name = "D1", retry = true },
            { do = "offline", name = "D2", retry = true, wait_s = 10 },
            { do = "rename_vm", vm = "D2", new_name = "Web", retry = true },
            { do = "online", name = "Web", retry = true },
        ]
    """)
    broken, renamed = verdict.timeline.notes
    assert broken.startswith("D1 was left offline")
    assert "broken" in broken
    assert renamed.startswith("D2 was renamed to Web")
    assert [fault.began.kind for fault in verdict.timeline.root_faults()].count("offline") == 2


def test_verdict_says_when_no_failover_was_owed() -> None:
    verdict = simulated("""
        lab = { nodes = 3, vms = 1, owners = [1] }
        step = [
            { do = "cut", target = "HyperV-2", links = "array" },
            { do = "cut", target = "HyperV-3", links = "array", wait_s = 30 },
            { do = "kill", target = "HyperV-1", wait_s = 100 },
        ]
    """)
    failovers = next(check for check in verdict.checks if check.name == FAILS_OVER)
    assert "no failover was owed while no node reaches the array" in failovers.text
    assert "no failover was owed while no node reaches the array, for up to " in verdict.headline


@pytest.mark.parametrize(("last_step", "notes"), [("{ wait_s = 1 }", 1), ('{ do = "repair" }', 0)])
def test_verdict_says_that_the_last_repair_has_waited_for_a_failover(last_step: str, notes: int) -> None:
    verdict = simulated(f"""
        lab = {{ nodes = 3, vms = 1, owners = [1] }}
        step = [{{ do = "freeze", target = "HyperV-1", wait_s = 1 }}, {last_step}]
    """)
    assert sum("The repair waited" in note for note in verdict.timeline.notes) == notes


@pytest.mark.parametrize("later", ['{ do = "kill", target = "san" }', '{ do = "offline", name = "D1", retry = true }'])
def test_later_step_does_not_excuse_a_failover_that_the_cluster_has_refused(later: str) -> None:
    verdict = simulated(f"""
        lab = {{ nodes = 3, vms = 1, owners = [1] }}
        step = [
            {{ do = "pause", name = "HyperV-2", retry = true }},
            {{ do = "pause", name = "HyperV-3", retry = true }},
            {{ do = "kill", target = "HyperV-1", wait_s = 30 }},
            {later},
            {{ wait_s = 2 }},
            {{ do = "repair" }},
        ]
    """)
    assert (verdict.problems[0].name, verdict.problems[0].outcome) == (FAILS_OVER, FAILED)
    assert "paused: HyperV-2 and HyperV-3" in verdict.problems[0].text


def test_expectation_does_not_silently_turn_off_the_check_of_failovers() -> None:
    verdict = simulated("""
        lab = { nodes = 2, vms = 1, owners = [1], vm.D1 = { possible = [1] } }
        step = [
            { do = "kill", target = "HyperV-1", wait_s = 60 },
            { do = "start", target = "HyperV-1", expect = { within_s = 300, healthy = true } },
        ]
    """)
    assert verdict.problems == []
    assert f"not checked: {FAILS_OVER}" in verdict.headline


@pytest.mark.parametrize(
    "steps",
    [
        '{ do = "cut", target = "HyperV-1", links = "bus" }',
        '{ do = "cut", target = "HyperV-1", links = "bus:A" }, { do = "cut", target = "HyperV-1", links = "bus:B" }',
        '{ do = "partition", side = ["HyperV-1"] }',
        '{ do = "degrade", target = "HyperV-1", links = "bus", loss = "100%" }',
        '{ do = "kill", target = "HyperV-2", wait_s = 30 }, { do = "start", target = "HyperV-2", wait_s = 30 }, '
        '{ do = "cut", target = "HyperV-1", links = "bus", wait_s = 1 }',
    ],
)
def test_last_fault_is_not_repaired_before_the_cluster_can_notice_it(steps: str) -> None:
    verdict = simulated(f"""
        lab = {{ nodes = 3, vms = 2, vm.D1 = {{ possible = [1] }} }}
        step = [{steps}]
    """)
    assert (verdict.problems[0].name, verdict.problems[0].outcome) == (FAILS_OVER, FAILED)
    assert verdict.problems[0].client == "D1"


def judge_without_network_cuts(history: Iterable[HistoryRecord]) -> RunVerdict:
    """Return the verdict as if the cuts of the VMs' network had been outages of an unknown cause."""
    hidden = {record.fault for record in history if isinstance(record, FaultBegan) and record.kind == "cut-network"}
    assert hidden
    return judge([record for record in history if getattr(record, "fault", 0) not in hidden])


@pytest.mark.parametrize(
    ("step", "outcome"),
    [
        ('do = "set_description", group = "D1", text = "Orders"', FAILED),
        ('do = "take_checkpoint", vm = "D1", name = "first"', FAILED),
        ('do = "restore_checkpoint", vm = "D1", name = "missing", reply = "unknown-checkpoint"', FAILED),
        ('do = "power_vm", vm = "D2", action = "reset"', FAILED),
        ('do = "power_vm", vm = "D1", action = "reset"', PASSED),
    ],
)
def test_operation_accounts_only_for_the_outages_that_it_can_cause(
    step: str, outcome: JunitOutcome, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("runs.recording.recorder.judge", judge_without_network_cuts)
    verdict = simulated(f"""
        lab = {{ nodes = 3, vms = 2, owners = [1, 2] }}
        verdict = {{ time_scale = 1.0 }}
        step = [
            {{ do = "cut", target = "HyperV-3", links = "bus:A" }},
            {{ {step}, wait_s = 10 }},
            {{ do = "cut", target = "HyperV-1", links = "network", wait_s = 10 }},
            {{ do = "heal", target = "HyperV-1", links = "network", wait_s = 10 }},
        ]
    """)
    assert next(check.outcome for check in verdict.checks if check.name == ACCOUNTED) is outcome


def test_refused_request_is_no_fault_that_took_effect() -> None:
    verdict = simulated("""
        lab = { nodes = 3, vms = 1 }
        step = [{ do = "restore_checkpoint", vm = "D1", name = "missing", reply = "unknown-checkpoint" }]
    """)
    assert verdict.problems == []
    assert [fault.refused for fault in verdict.timeline.root_faults()] == [True]


@pytest.mark.parametrize("repair", ["", '{ do = "repair", wait_s = 200 }'])
@pytest.mark.parametrize(("limit_s", "problems"), [(30, [(RECOVERS, FAILED)]), (100, [])])
def test_slow_recovery_fails_its_limit(repair: str, limit_s: int, problems: list[tuple[str, JunitOutcome]]) -> None:
    verdict = simulated(f"""
        verdict = {{ max_recovery_s = {limit_s}, time_scale = 1.0 }}
        lab = {{ nodes = 3, vms = 1, vm.D1 = {{ boot_delay_ms = 60_000 }} }}
        step = [{{ do = "kill", target = "all", wait_s = 200 }}, {repair}]
    """)
    assert [(check.name, check.outcome) for check in verdict.problems] == problems


@pytest.mark.parametrize(
    "steps",
    [
        '{ do = "fill_volume", volume = "Volume1", expect = { within_s = 20, healthy = true } }',
        '{ do = "cut", target = "HyperV-1", links = "bus", expect = { within_s = 60, healthy = true } }',
        '{ do = "cut", target = "HyperV-1", links = "bus" }, { expect = { within_s = 60, served = "all" } }',
        '{ do = "partition", side = ["HyperV-1"], expect = { within_s = 60, node = "HyperV-1", state = "UP" } }',
        '{ do = "cut", target = "HyperV-1", links = "bus", expect = { within_s = 30, online = "D1", lun = 2 } }',
        '{ remember = true, do = "kill", target = "san", expect = { within_s = 200, stayed = "all" } }',
    ],
)
def test_expectation_is_not_met_before_its_step_has_taken_effect(steps: str) -> None:
    verdict = simulated(f"""
        lab = {{ nodes = 3, vms = 1, volumes = 1, vm.D1 = {{ possible = [1] }} }}
        step = [{steps}]
    """)
    assert [check.name for check in verdict.problems if check.outcome is FAILED] == [EXPECTED]


def test_generous_limit_is_not_waited_for_once_the_fault_has_shown() -> None:
    verdict = simulated("""
        lab = { nodes = 3, vms = 1 }
        step = [
            { do = "kill", target = "HyperV-1", wait_s = 60 },
            { expect = { within_s = 3000, served = "all" } },
            { do = "start", target = "HyperV-1" },
        ]
    """)
    (fault,) = verdict.timeline.faults.values()
    assert not verdict.problems
    assert fault.repaired_s - fault.began.at_s == pytest.approx(120, abs=2)


def test_verdict_names_a_guest_node_that_stays_damaged() -> None:
    verdict = simulated("""
        lab = { nodes = 2, vms = 1, guests = 2, guest_roles = ["Orders"], owners = [1, 1, 2] }
        step = [
            { do = "break_vm", target = "G1", fault = "os-corruption", wait_s = 60 },
            { expect = { within_s = 60, served = "Orders" } },
        ]
    """)
    assert not verdict.problems
    assert any("not fully recovered" in note and "G1 has failed" in note for note in verdict.timeline.notes)


def test_clients_do_not_fill_their_disks_in_a_long_scenario() -> None:
    verdict = simulated("""
        requests_every_s = 0.02
        lab = { nodes = 2, vms = 1 }
        step = [{ wait_s = 60, expect = { within_s = 10, served = "D1" } }]
    """)
    assert not verdict.problems
    assert any("only every 0.08 s" in note for note in verdict.timeline.notes)


def test_gap_lasts_until_the_request_that_was_lost_is_resent() -> None:
    verdict = simulated("""
        verdict = { max_downtime_s = 2 }
        lab = { nodes = 3, vms = 2 }
        [[step]]
        do = "degrade"
        target = "owner of D1"
        links = "network"
        loss = "100%"
        duration = "15s"
        wait_s = 30
    """)
    assert [(check.name, check.outcome) for check in verdict.problems] == [(DOWNTIME, FAILED)]


LIVE = 'expect = { within_s = 60, online = "D1", migration = "live" }'
TO_VOLUME = 'do = "move_storage", vm = "D1", to = "Volume'


@pytest.mark.parametrize(
    "steps",
    [
        f'{{ do = "move", vm = "D1", to = "HyperV-3", {LIVE} }}, {{ do = "move", vm = "D1", type = "quick", {LIVE} }}',
        f'{{ do = "move", vm = "D1", to = "HyperV-3", {LIVE} }}, '
        '{ do = "cut", target = "HyperV-3", links = "peers" }, '
        f'{{ do = "move", vm = "D1", reply = "any", {LIVE} }}',
        f'{{ {TO_VOLUME}2", retry = true }}, '
        f'{{ {TO_VOLUME}1", expect = {{ within_s = 0.01, online = "D1", storage_migration = "completed" }} }}',
    ],
)
def test_earlier_move_does_not_meet_an_expectation_about_the_next(steps: str) -> None:
    verdict = simulated(f"lab = {{ nodes = 3, vms = 1, volumes = 2 }}\nstep = [{steps}]")
    (problem,) = (check for check in verdict.problems if check.outcome is FAILED)
    assert problem.name == EXPECTED
    assert not problem.text.startswith("step 1")


def test_graceful_stop_is_not_called_a_kill() -> None:
    verdict = simulated('step = [{ do = "stop", name = "HyperV-3", wait_s = 30 }]')
    assert not any("kill" in fault.began.text for fault in verdict.timeline.faults.values())


def test_slow_detection_is_waited_for() -> None:
    verdict = simulated("""
        lab = { nodes = 3, vms = 1, properties = { same_subnet_delay_ms = 2000, same_subnet_threshold = 120 } }
        step = [{ do = "partition", side = ["HyperV-1"], expect = { within_s = 900, node = "HyperV-1", state = "UP" } }]
    """)
    assert [check.name for check in verdict.problems if check.outcome is FAILED] == [EXPECTED]


@pytest.mark.parametrize(
    "fault",
    [
        'do = "kill", target = "san"',
        'do = "cut", target = "HyperV-1", links = "network"',
        'do = "mask_lun", lun = 2',
        'do = "pause_guests", vms = ["D1"]',
    ],
)
def test_last_fault_lasts_long_enough_for_a_client_to_notice(fault: str) -> None:
    verdict = simulated(f"""
        verdict = {{ max_downtime_s = 1 }}
        lab = {{ nodes = 3, vms = 1 }}
        step = [{{ {fault} }}]
    """)
    assert (DOWNTIME, FAILED) in [(check.name, check.outcome) for check in verdict.problems]


@pytest.mark.parametrize(
    ("timing", "then", "problems"),
    [
        ('duration = "90s"', "", [DOWNTIME]),
        ('duration = "90s", every = "200s"', "", [DOWNTIME]),
        ('duration = "90s"', '{ do = "repair" }', []),
        ('duration = "90s"', '{ do = "heal", target = "all" }', []),
    ],
)
def test_last_repair_does_not_cut_a_duration_short(timing: str, then: str, problems: list[str]) -> None:
    verdict = simulated(f"""
        verdict = {{ max_downtime_s = 8 }}
        lab = {{ nodes = 3, vms = 1 }}
        step = [{{ do = "degrade", links = ["array"], delay = "100s", {timing}, wait_s = 2 }}, {then}]
    """)
    assert [check.name for check in verdict.problems] == problems


@pytest.mark.parametrize(("time_scale", "limit_s", "problems"), [(0.1, 2.4, [DOWNTIME]), (0.1, 4, []), (1, 24, [])])
def test_limit_covers_the_delays_that_the_time_scale_does_not_shorten(
    time_scale: float, limit_s: float, problems: list[str]
) -> None:
    verdict = simulated(f"""
        verdict = {{ max_downtime_s = {limit_s}, time_scale = {time_scale} }}
        lab = {{ nodes = 3, vms = 1, owners = [1] }}
        step = [{{ do = "cut", target = "HyperV-1", links = "array", wait_s = 90 }}]
    """)
    assert [check.name for check in verdict.problems] == problems


def test_limit_that_cannot_be_confirmed_at_its_own_timing_gets_a_note() -> None:
    verdict = simulated(f"""
        verdict = {{ max_downtime_s = 6 }}
        lab = {{ nodes = 3, vms = 1, owners = [1] }}
        step = [{{ {STALL}, expect = {{ within_s = 30, unserved = "D1" }} }}]
    """)
    assert "not confirmed at a time scale of 0.1, where step 1 was not seen" in verdict.timeline.notes[-1]


@pytest.mark.parametrize("conditions", ['served = "all"', "healthy = true", 'served = "all", healthy = true'])
def test_conditions_that_hold_alone_on_slow_storage_hold_together(conditions: str) -> None:
    verdict = simulated(f"""
        lab = {{ nodes = 3, vms = 2, owners = [1, 2] }}
        step = [
            {{ do = "degrade", links = ["array"], delay = "500ms" }},
            {{ expect = {{ within_s = 30, hold = true, {conditions} }} }},
        ]
    """)
    assert verdict.problems == []


@pytest.mark.parametrize("condition", ['stayed = "D1"', 'node = "HyperV-1", state = "UP"'])
@pytest.mark.parametrize("wait_s", [0, 200])
def test_new_leader_does_not_meet_an_expectation_with_its_old_records(condition: str, wait_s: int) -> None:
    steps = f"""
        {{ remember = true, do = "kill", target = "HyperV-1" }},
        {{ do = "kill", target = "HyperV-3", wait_s = {wait_s} }},
        {{ do = "start", target = "HyperV-3", expect = {{ within_s = 30, {condition} }} }},
    """
    for seed in range(1, 7):
        assert run(scenario(steps), seed).problem.startswith("step 3 was not seen")


@pytest.mark.parametrize(
    ("action", "condition", "reason"),
    [
        ('do = "power_vm", vm = "D1", action = "reset"', 'online = "D1"', "D1 has stopped and started again"),
        ('do = "break_vm", target = "D1"', 'served = "all"', "D1 has stopped and started again"),
        ('do = "move", vm = "D1", to = "HyperV-2", type = "quick"', "healthy = true", "D1 has stopped and started"),
        ('do = "break_vm", target = "G1"', 'node = "G1", state = "UP"', "G1 has left the cluster and joined it again"),
    ],
)
def test_restart_before_the_first_observation_violates_what_must_hold(
    action: str, condition: str, reason: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    inject = SimulatedScenarioLab.inject

    async def inject_slowly(lab: SimulatedScenarioLab, action: Action) -> Injection:
        injection = await inject(lab, action)
        await lab.sleep(90)
        return injection

    monkeypatch.setattr(SimulatedScenarioLab, "inject", inject_slowly)
    text = f"""
        why = "a test"
        lab = {{ nodes = 3, vms = 1, guests = 2 }}
        step = [{{ {action}, expect = {{ within_s = 5, hold = true, {condition} }} }}]
    """
    assert reason in run(parse("test", text)).problem


RESOURCE_RESTART = """
    why = "a test"
    [lab]
    nodes = 2
    vms = 1
    group = [{{ name = "Shop", resource = [{{ name = "Svc", type = "Network Name" }}] }}]
    [[step]]
    do = "fail_resource"
    resource = "Svc"
    expect = {{ within_s = 20, hold = true, {condition} }}
"""


@pytest.mark.parametrize(
    ("condition", "holds"),
    [('online = "Shop"', False), ('stayed = "all"', False), ("healthy = true", False), ('online = "D1"', True)],
)
def test_restart_of_a_resource_between_two_observations_violates_what_must_hold(
    condition: str, holds: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(SimulatedScenarioLab, "poll_s", 10.0)
    problem = run(parse("test", RESOURCE_RESTART.format(condition=condition))).problem
    assert problem == (
        "" if holds else "step 1 did not hold: Shop has not stayed online: its resource Svc has changed its state"
    )


@pytest.mark.system
@pytest.mark.independent
def test_restart_of_a_resource_violates_what_must_hold_on_processes(tmp_path: Path) -> None:
    path = tmp_path / "restart.toml"
    path.write_text(RESOURCE_RESTART.format(condition='online = "Shop"'))
    finished = Hvc(tmp_path)("run", "--json", str(path))
    assert json.loads(finished.stdout)["problem"].startswith("step 1 did not hold: Shop")


@pytest.mark.parametrize(
    "operation", ['do = "move_storage", vm = "D1", to = "new"', 'do = "take_checkpoint", vm = "D1"']
)
def test_work_on_a_disk_does_not_violate_health(operation: str) -> None:
    steps = f"{{ {operation}, expect = {{ within_s = 20, hold = true, healthy = true }} }}"
    assert [run(scenario(steps), seed).problem for seed in range(1, 5)] == [""] * 4


@pytest.mark.parametrize(("delay", "holds"), [("100ms", True), ("250ms", False)])
def test_request_that_a_handover_cuts_off_violates_only_if_the_handover_is_slow(delay: str, holds: bool) -> None:
    steps = f"""
        {{ do = "degrade", links = "bus", delay = "{delay}" }},
        {{ do = "move", vm = "D1", to = "HyperV-3", expect = {{ within_s = 30, hold = true, served = "all" }} }},
    """
    assert [run(scenario(steps), seed).problem == "" for seed in range(1, 10)] == [holds] * 9


@pytest.mark.parametrize(
    ("steps", "problem"),
    [
        ('{ do = "pause_guests", vms = ["all"], expect = { within_s = 5, healthy = true } }', "D1 is paused"),
        ('{ do = "freeze", target = "HyperV-1" }, { do = "break_vm", target = "D1" }', "HyperV-1, is frozen"),
        (
            '{ do = "move", vm = "D1", to = "HyperV-2", type = "quick" }, { do = "power_cut", vms = ["D1"] }',
            "D1 is moving",
        ),
    ],
)
def test_step_fails_in_the_simulator_as_on_processes(steps: str, problem: str) -> None:
    assert problem in run(scenario(steps)).problem


@pytest.mark.parametrize("fault", ["kill", "freeze"])
def test_fault_at_the_first_moment_takes_effect_and_is_the_only_one(fault: str) -> None:
    verdict = simulated(f"""
        lab = {{ nodes = 3, vms = 1 }}
        step = [
            {{ at_s = 0, do = "{fault}", target = "HyperV-1" }},
            {{ at_s = 60, expect = {{ within_s = 5, hold = true, node = "HyperV-1", state = "DOWN" }} }},
        ]
    """)
    assert verdict.problems == []
    assert [found.began.text for found in verdict.timeline.faults.values()] == [f"{fault} HyperV-1"]


@pytest.mark.parametrize(("at_s", "outcome"), [(0, INCONCLUSIVE), (30, FAILED)])
def test_limit_for_downtime_does_not_pass_if_the_fault_precedes_the_first_start(
    at_s: int, outcome: JunitOutcome
) -> None:
    verdict = simulated(f"""
        verdict = {{ max_downtime_s = 1 }}
        lab = {{ nodes = 3, vms = 1 }}
        step = [{{ at_s = {at_s}, do = "kill", target = "all", wait_s = 60 }}]
    """)
    assert verdict.outcome is outcome


def test_expectation_that_begins_after_its_time_gets_a_note() -> None:
    verdict = simulated("""
        lab = { nodes = 3, vms = 1 }
        step = [{ at_s = 30, wait_s = 60 }, { at_s = 33, expect = { within_s = 1, served = "all" } }]
    """)
    assert any(note.startswith("step 2 began later than its `at_s`") for note in verdict.timeline.notes)


def test_live_migration_does_not_hide_the_restart_before_it(monkeypatch: pytest.MonkeyPatch) -> None:
    inject = SimulatedScenarioLab.inject

    async def inject_and_migrate(lab: SimulatedScenarioLab, action: Action) -> Injection:
        injection = await inject(lab, action)
        await lab.sleep(30)
        await inject(lab, Submit(op.Move("D1", "HyperV-2", type="live"), retry=True))
        return injection

    monkeypatch.setattr(SimulatedScenarioLab, "inject", inject_and_migrate)
    expect = '{ within_s = 5, hold = true, online = "D1" }'
    problem = run(scenario(f'{{ do = "power_vm", vm = "D1", action = "reset", expect = {expect} }}')).problem
    assert "D1 has stopped and started again" in problem
    assert "is online on HyperV-2" in problem


@pytest.mark.parametrize(
    ("move", "condition", "holds"),
    [
        ("live", 'served = "D1"', True),
        ("live", 'online = "D1"', True),
        ("live", "healthy = true", True),
        ("quick", "healthy = true", False),
        ("live", 'stayed = "D1"', False),
        ("quick", 'served = "D1"', False),
        ("quick", 'online = "D1"', False),
    ],
)
def test_observed_handover_violates_only_what_a_live_migration_changes(
    move: str, condition: str, holds: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(SimulatedScenarioLab, "poll_s", 0.001)
    expect = f"{{ within_s = 3, hold = true, {condition} }}"
    steps = f'{{ do = "move", vm = "D1", to = "HyperV-2", type = "{move}", expect = {expect} }}'
    problem = run(scenario(steps)).problem
    assert problem.startswith("step 1 did not hold") != holds, problem


def test_isolated_host_stays_so_for_the_resiliency_period() -> None:
    verdict = simulated("""
        lab = { nodes = 3, vms = 1, profile = "ws2019", vm.D1 = { possible = [1] } }
        step = [{ do = "cut", target = "HyperV-1", links = "bus" }]
    """)
    assert (verdict.problems[0].name, verdict.problems[0].outcome) == (FAILS_OVER, FAILED)


def test_fault_after_the_last_expectation_is_not_repaired_at_once() -> None:
    verdict = simulated("""
        lab = { nodes = 3, vms = 1, vm.D1 = { possible = [1] } }
        step = [{ expect = { within_s = 10, healthy = true } }, { do = "kill", target = "HyperV-1" }]
    """)
    assert f"not checked: {FAILS_OVER}" in verdict.headline


@pytest.mark.parametrize(
    "steps",
    [
        '{ do = "cut", target = "HyperV-1", links = "bus", expect = { within_s = 60, off = ["HyperV-2"] } }',
        '{ do = "kill", target = "HyperV-1", expect = { within_s = 60, unserved = "D1", stayed = "D1" } }',
        """{ do = "cut", target = "HyperV-1", links = "bus", expect = { within_s = 1, served = "D1" } },
           { expect = { within_s = 60, stayed = "D1" } }""",
        """{ do = "kill", target = "HyperV-1", wait_s = 90 },
           { remember = true, do = "start", target = "HyperV-1", expect = { within_s = 60, stayed = "D1" } }""",
    ],
)
def test_expectation_that_a_vm_does_not_move_waits_for_the_move(steps: str) -> None:
    verdict = simulated(f"""
        lab = {{ nodes = 3, vms = 1, owners = [1], vm.D1 = {{ preferred = [1], auto_failback = true }} }}
        step = [{{ remember = true }}, {steps}]
    """)
    assert [check.name for check in verdict.problems if check.outcome is FAILED] == [EXPECTED]


@pytest.mark.parametrize(("frozen_s", "problems"), [(2, []), (8, []), (15, [FAILS_OVER])])
def test_vm_without_another_host_fails_only_if_a_freeze_costs_it_its_own(frozen_s: int, problems: list[str]) -> None:
    verdict = simulated(f"""
        lab = {{ nodes = 3, vms = 1, vm.D1 = {{ possible = [1] }} }}
        step = [{{ do = "freeze", target = "HyperV-1", wait_s = {frozen_s} }}, {{ do = "thaw", target = "HyperV-1" }}]
    """)
    assert [check.name for check in verdict.problems] == problems


@pytest.mark.parametrize(
    ("steps", "reason"),
    [
        (
            """{ remember = true, do = "remove_vm", name = "D1", force = true, retry = true },
               { do = "add_vm", name = "D1", node = "HyperV-3", expect = { within_s = 60, moved = "D1" } }""",
            "another VM or role had the name D1",
        ),
        (
            '{ do = "remove_vm", name = "D1", force = true, retry = true, expect = { within_s = 9, down = "D1" } }',
            "no VM or role has the name D1",
        ),
        (
            """{ do = "freeze", target = "HyperV-1", wait_s = 30 },
               { do = "thaw", target = "HyperV-1", expect = { within_s = 30, refused = "HyperV-1" } },
               { wait_s = 30 },
               { remember = true, expect = { within_s = 5, refused = "HyperV-1" } }""",
            "step 4 was not seen",
        ),
    ],
)
def test_expectation_is_not_met_by_another_vm_or_an_earlier_event(steps: str, reason: str) -> None:
    assert reason in run(scenario(steps)).problem


@pytest.mark.parametrize(
    "steps",
    [
        """{ do = "kill", target = "HyperV-3", wait_s = 30 },
           { do = "start", target = "HyperV-3", expect = { within_s = 60, node = "HyperV-3", state = "DOWN" } }""",
        """{ do = "offline", name = "D1", retry = true },
           { do = "online", name = "D1", expect = { within_s = 60, down = "D1" } }""",
        """{ do = "pause", name = "HyperV-3", retry = true },
           { do = "resume", name = "HyperV-3", expect = { within_s = 60, node = "HyperV-3", state = "PAUSED" } }""",
    ],
)
def test_expectation_that_something_stays_down_waits_for_its_return(steps: str) -> None:
    assert "step 2 was not seen" in run(scenario(steps)).problem


def test_unrelated_repair_does_not_end_the_wait_for_a_last_fault() -> None:
    verdict = simulated("""
        lab = { nodes = 5, vms = 1, vm.D1 = { possible = [1] } }
        step = [
            { do = "kill", target = "HyperV-5", expect = { within_s = 30, node = "HyperV-5", state = "DOWN" } },
            { do = "cut", target = "HyperV-1", links = "bus" },
            { do = "start", target = "HyperV-5" },
        ]
    """)
    assert f"not checked: {FAILS_OVER}" in verdict.headline


@pytest.mark.parametrize(("condition", "is_met"), [('down = "Orders"', True), ('not_on = "G1"', False)])
def test_expectation_about_a_guest_cluster_without_a_leader(condition: str, is_met: bool) -> None:
    verdict = simulated(f"""
        lab = {{ nodes = 3, vms = 0, guests = 2, guest_roles = ["Orders"] }}
        step = [
            {{ do = "power_vm", vm = "G1", action = "turn-off", retry = true }},
            {{ do = "power_vm", vm = "G2", action = "turn-off", retry = true }},
            {{ expect = {{ within_s = 60, {condition} }} }},
        ]
    """)
    assert (verdict.problems == []) is is_met


def failover_within(seconds: int) -> str:
    return f"""
        {{ remember = true, do = "freeze", target = "HyperV-1", expect = {{ within_s = {seconds}, moved = "D1" }} }},
        {{ do = "repair" }},
    """


STALL = 'do = "degrade", target = "HyperV-1", links = "array", loss = "100%", duration = "8s"'
DELAY = 'do = "degrade", target = "HyperV-1", links = "array", delay = "3s", wait_s = 10'
SLOW_ARRAY = '{ do = "degrade", links = "array", delay = "500ms" }'
MIGRATE = 'do = "move", vm = "D1", to = "HyperV-2", type = "live"'
FROZEN_ARRAY = '{ do = "freeze", target = "san", wait_s = 10 }, { do = "thaw", target = "san" }'
FROZEN_BROKER = '{ do = "freeze", target = "bus-A" }, { do = "thaw", target = "bus-A" },'


@pytest.mark.parametrize(
    ("steps", "late", "failed", "outcome"),
    [
        (failover_within(2), [1], 0, FAILED),
        (failover_within(60), [1], 0, None),
        (FROZEN_BROKER + failover_within(2), [3], 0, FAILED),
        (FROZEN_BROKER + failover_within(60), [3], 0, None),
        ('{ do = "freeze", target = "switch", expect = { within_s = 1, unserved = "D1" } }', [1], 0, INCONCLUSIVE),
        (f'{{ {STALL}, expect = {{ within_s = 30, hold = true, served = "D1" }} }}', [], 0, FAILED),
        (f'{{ {STALL}, expect = {{ within_s = 30, unserved = "D1" }} }}', [], 1, INCONCLUSIVE),
        (f'{{ {DELAY}, expect = {{ within_s = 10, served = "D1" }} }}', [], 0, FAILED),
        (f'{SLOW_ARRAY}, {{ {MIGRATE}, expect = {{ within_s = 40, hold = true, online = "D1" }} }}', [], 0, FAILED),
        (f'{SLOW_ARRAY}, {{ expect = {{ within_s = 40, hold = true, online = "D1" }} }}', [], 0, None),
        ('{ expect = { within_s = 30, unserved = "D1" } }', [], 1, None),
        (f'{FROZEN_ARRAY}, {{ expect = {{ within_s = 20, hold = true, served = "D1" }} }}', [], 0, INCONCLUSIVE),
        (f'{FROZEN_ARRAY}, {{ expect = {{ within_s = 1, served = "D1" }} }}', [3], 0, INCONCLUSIVE),
    ],
)
def test_real_result_is_replaced_only_if_the_timing_has_decided_it(
    steps: str, late: list[int], failed: int, outcome: JunitOutcome | None
) -> None:
    corrected = corrected_result(scenario(steps), RealSteps(0.1, SLACK_S, late, failed))
    assert (corrected and corrected.outcome) == outcome


@pytest.mark.parametrize(("leader", "outcome"), [("HyperV-1", FAILED), ("HyperV-2", None), ("HyperV-3", None)])
def test_timing_is_checked_on_the_node_that_a_role_has_meant(leader: str, outcome: JunitOutcome | None) -> None:
    steps = '{ do = "freeze", target = "leader", expect = { within_s = 3, served = "D1" } }'
    real = RealSteps(0.1, SLACK_S, late=[1], performed=[FreezeProcess(leader)], first_leader=leader)
    corrected = corrected_result(scenario(steps), real)
    assert (corrected and corrected.outcome) == outcome


@pytest.mark.parametrize(("leader", "outcome"), [("HyperV-2", None), ("HyperV-3", FAILED)])
def test_timing_is_checked_with_the_leader_of_the_real_lab(leader: str, outcome: JunitOutcome | None) -> None:
    steps = """
        { do = "kill", target = "HyperV-3" },
        { do = "break_vm", target = "D1", expect = { within_s = 6, restarted = "D1" } },
    """
    corrected = corrected_result(scenario(steps), RealSteps(0.1, SLACK_S, late=[2], first_leader=leader))
    assert (corrected and corrected.outcome) == outcome


def test_timing_is_not_checked_with_another_leader() -> None:
    steps = '{ do = "kill", target = "HyperV-3", expect = { within_s = 3, online = "D1" } }'
    corrected = corrected_result(scenario(steps), RealSteps(0.1, SLACK_S, late=[1], first_leader="HyperV-9"))
    assert (corrected and corrected.outcome) == INCONCLUSIVE


@pytest.mark.system
@pytest.mark.independent
def test_extra_time_on_processes_does_not_hide_timers_that_are_too_slow(tmp_path: Path) -> None:
    file = tmp_path / "short.toml"
    file.write_text(f'why = "a test"\nlab = {{ nodes = 3, vms = 1 }}\nstep = [{failover_within(2)}]')
    finished = Hvc(tmp_path)("run", "--json", str(file))
    assert finished.returncode == Exit.FAILED
    assert json.loads(finished.stdout)["problem"].startswith("step 1 was not seen within 2 s")


PLANNED_MOVES = pytest.mark.parametrize(
    "steps",
    [
        '{ do = "move", vm = "D1", to = "HyperV-3", retry = true }, { do = "kill", target = "HyperV-1" }',
        '{ do = "shutdown", name = "HyperV-1", wait_s = 30 }',
    ],
    ids=["move and kill", "shutdown"],
)
NEEDS_FAILOVER = "verdict = { require_failover = true }\nlab = { nodes = 3, vms = 1, owners = [1] }"


@PLANNED_MOVES
def test_planned_move_is_no_failover_in_the_simulator(steps: str) -> None:
    problems = simulated(f"{NEEDS_FAILOVER}\nstep = [{steps}]").problems
    assert [(check.name, check.outcome) for check in problems] == [(FAILS_OVER, INCONCLUSIVE)]


@PLANNED_MOVES
@pytest.mark.system
@pytest.mark.independent
def test_planned_move_is_no_failover_on_processes(steps: str, tmp_path: Path) -> None:
    (tmp_path / "move.toml").write_text(f'why = "a test"\n{NEEDS_FAILOVER}\nstep = [{steps}]')
    assert Hvc(tmp_path)("run", "move.toml").returncode == Exit.INCONCLUSIVE


def test_limit_below_the_shortest_gap_is_inconclusive() -> None:
    verdict = simulated("""
        requests_every_s = 0.1
        verdict = { max_downtime_s = 0.2, time_scale = 1.0 }
        lab = { nodes = 3, vms = 1, owners = [1] }
        step = [{ do = "freeze", target = "HyperV-1", wait_s = 0.4 }, { do = "thaw", target = "HyperV-1" }]
    """)
    assert [(check.name, check.outcome) for check in verdict.problems] == [(DOWNTIME, INCONCLUSIVE)]


@pytest.mark.system
@pytest.mark.independent
def test_repair_of_a_running_lab_keeps_what_an_operator_did_before(tmp_path: Path) -> None:
    hvc = Hvc(tmp_path)
    (tmp_path / "kill.toml").write_text(
        'why = "a test"\nstep = [{ do = "kill", target = "leader", expect = { within_s = 60, served = "all" } }]'
    )
    try:
        for command in ("new lab lab.toml", "up", "add volume", "volume redirect Volume1", "run --running kill.toml"):
            done = hvc(*command.split())
            assert done.returncode == Exit.OK, done.stdout + done.stderr
        assert "FileSystemRedirected" in hvc("get", "volume", "--per-node").stdout
    finally:
        hvc("down", "--purge")


@pytest.mark.system
@pytest.mark.independent
def test_scenario_damages_a_vm_of_a_running_lab_only_if_that_has_a_checkpoint(tmp_path: Path) -> None:
    hvc = Hvc(tmp_path)
    (tmp_path / "damage.toml").write_text("""
        why = "a test"
        step = [
            { do = "break_vm", target = "D1", fault = "app-corruption", expect = { within_s = 60, unserved = "D1" } },
            { do = "restore_checkpoint", vm = "D1", name = "good", retry = true },
        ]
    """)
    try:
        for command, status in [
            ("new lab lab.toml", Exit.OK),
            ("up", Exit.OK),
            ("run --running damage.toml", Exit.REFUSED),
            ("status --check", Exit.OK),
            ("add checkpoint D1 --name good", Exit.OK),
            ("run --running damage.toml", Exit.OK),
        ]:
            done = hvc(*command.split())
            assert done.returncode == status, done.stdout + done.stderr
    finally:
        hvc("down", "--purge")


@pytest.mark.parametrize("target", ["HyperV-1", "all"])
@pytest.mark.parametrize("condition", ['stayed = "all"', 'online = "all"', 'online = "D1"'])
def test_loss_during_an_election_violates_what_must_hold(target: str, condition: str) -> None:
    seconds = 11 if (target, condition) == ("HyperV-1", 'stayed = "all"') else 1  # the others must miss the leader
    expect = f"{{ within_s = {seconds}, hold = true, {condition} }}"
    steps = f"""
        {{ do = "move", vm = "Cluster Group", to = "HyperV-1", retry = true, reply = "any", wait_s = 10 }},
        {{ remember = true, do = "kill", target = "{target}", expect = {expect} }},
    """
    assert run(scenario(steps)).problem.startswith("step 2 did not hold")
