"""`hvc chaos` and `hvc run --running` on a lab of real processes: the verdict passes, and fails for true reasons."""

import json
import os
import re
import signal
import subprocess
import tomllib
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.request import urlopen
from xml.etree import ElementTree

import pytest

from model.errors import Exit
from model.lab.scenario_file import parse
from model.scenario.criteria import Criteria
from model.scenario.faults import BreakVm, CutLinks, DegradeLinks
from orchestrator.clients.write_budget import SHARED_DISK
from orchestrator.driver.local import Local
from orchestrator.driver.state import LabDir
from orchestrator.observe.observer import Observer
from orchestrator.recording.judged_run import judged_run
from orchestrator.recording.recorder import RunRecorder
from runs.recording.recorder import RecorderOptions
from runs.verdict.availability import DOWNTIME, FAILS_OVER, SERVED
from runs.verdict.history import read_history
from runs.verdict.records import CommandsExecuted
from runs.verdict.timeline import RunTimeline
from runs.verdict.writers import ONE_WRITER
from runs.verdict.writes import NO_LOSS
from runtime.process.process_table import session
from tests.analysis.assess.designs import DISK, SHARE, design_text
from tests.echo_guest import ECHO_IMAGE
from tests.frontends.cli.preloaded import PROGRAM
from tests.repo.tree import ROOT
from tests.support.hvc import Hvc
from tests.support.lab import Lab
from tests.support.timing import TIMEOUT_S, patient

pytestmark = [pytest.mark.system, pytest.mark.independent]

ONE_ROUND = ("--minutes=0.001", "--seed=2")
IMAGE_AND_ROLE = """
cluster = { name = "MIXED", timing = "lab" }
properties = { same_subnet_threshold = 20 }
node = [{ name = "HV-1", transport = "iscsi" }, { name = "HV-2", transport = "iscsi" }]
lun = [{ id = 1, size = "16 MiB" }, { id = 2, size = "1 GiB" }, { id = 3, size = "64 MiB" }]
witness = { lun = 1 }
volume = [{ name = "Volume1", lun = 2 }]
group = [{ name = "Orders", lun = 3, owner = "HV-1", resource = [{ name = "Orders database", type = "Database" }] }]

[[vm]]
name = "Guest"
volume = "Volume1"
owner = "HV-1"
memory = "32 MiB"
image = "echo.raw"
ports = [7]
readiness = { send = "hello", expect = "hello" }
"""
SLOW_MIGRATION = """
cluster = { name = "SLOW", timing = "lab" }
properties = { same_subnet_threshold = 20 }
node = [{ name = "HV-1" }, { name = "HV-2" }]
lun = [{ id = 1, size = "16 MiB" }, { id = 2, size = "1 GiB" }]
witness = { lun = 1 }
adapter = [{ name = "Slow", speed = "1Mbit" }]
cluster_network = [{ name = "Migration", adapter = "Slow" }, { name = "Other", live_migration = false }]
vm = [{ name = "Large", lun = 2, owner = "HV-1", active_mb = 200, dirty_mb_per_s = 0 }]
"""


@pytest.fixture
def lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    started = Lab(Hvc(tmp_path_factory.mktemp("chaos")), "CHAOS")
    try:
        started.up()
        yield started
    finally:
        started.run("down", "--purge")


def failures(lab: Lab, *options: str) -> dict[str, str]:
    """Run `hvc chaos`, which must fail. Return "outcome: text" by the name of each check that made it fail."""
    done = lab.run("chaos", "--json", "--junit=out.xml", *options)
    assert done.returncode == Exit.FAILED, done.stderr + done.stdout
    checks = [check for check in json.loads(done.stdout)["checks"] if check["outcome"] in ("failed", "inconclusive")]
    junit = ElementTree.parse(lab.hvc.folder / "out.xml")
    assert len([*junit.iter("failure"), *junit.iter("error")]) == len(checks)
    return {check["name"]: f"{check['outcome']}: {check['text']}" for check in checks}


def test_run_passes_and_its_schedule_replays_everywhere(lab: Lab) -> None:
    commands = ("--workload=sleep 600", f'--verify=test -n "$HVC_ADDRESS_D1" && test "$HVC_LAB" = {lab.name}')
    lab.ok("chaos", *ONE_ROUND, "--kind=kill", "--target=HyperV-1", "--html=out.html", *commands)
    assert "kill HyperV-1" in (lab.hvc.folder / "out.html").read_text()
    assert 'do = "kill"' in (lab.hvc.folder / "chaos-2.toml").read_text()
    for untrusted in [("run",), ("run", "--running")]:
        assert lab.hvc(*untrusted, "chaos-2.toml").returncode == Exit.REFUSED
    for number, command in enumerate(
        [("sim", "run"), ("run", "--trust"), ("run", "--trust", "--running", "--lab=CHAOS")]
    ):
        done = lab.hvc(*command, "chaos-2.toml", f"--junit={number}.xml")
        assert done.returncode == Exit.OK, done.stderr + done.stdout
        assert ElementTree.parse(lab.hvc.folder / f"{number}.xml").getroot().get("tests") == "1"


def test_users_script_imports_a_module_from_its_own_folder(lab: Lab) -> None:
    (lab.hvc.folder / "check_helper.py").write_text("")
    (lab.hvc.folder / "check.py").write_text("import check_helper")
    lab.ok("chaos", *ONE_ROUND, "--kind=kill", "--target=HyperV-1", "--verify=python3 check.py")


def test_vm_at_its_failover_threshold_recovers_and_the_threshold_is_restored(lab: Lab) -> None:
    lab.ok("set", "cluster", "failover_threshold=0")
    for _ in range(2):  # the first crash causes only a restart
        done = lab.run("chaos", *ONE_ROUND, "--kind=crash-vm", "--risky")
        assert done.returncode == Exit.OK, done.stdout
        assert "it had failover_threshold=0" in done.stderr


def test_long_downtime_and_failing_commands_each_fail_the_run_and_its_replay(lab: Lab) -> None:
    """A freeze takes seconds to detect. The failover after a kill can pass between two requests, or during a stall."""
    commands = ("--workload=exit 4", "--verify=echo 3 rows are missing; exit 3")
    found = failures(lab, *ONE_ROUND, "--kind=freeze", "--target=HyperV-1", "--max-downtime=0.5", *commands)
    assert "freeze HyperV-1" in found.pop(DOWNTIME)
    assert found == {
        "--workload succeeds": "failed: it exited with status 4",
        "--verify succeeds": "failed: it exited with status 3: 3 rows are missing",
    }
    replay = json.loads(lab.hvc("run", "--trust", "--json", "chaos-2.toml").stdout)
    assert {check["name"] for check in replay["checks"] if check["outcome"] == "failed"} == {DOWNTIME, *found}


def test_client_does_not_fill_a_small_disk_and_earlier_commands_are_not_read(lab: Lab) -> None:
    lab.ok("add", "vm", "Small", "--storage", "LUN 9", "--size", "1 MiB")
    earlier = lab.probe(seconds=1)["acknowledged"]
    lab.ok("offline", "D1")
    result = json.loads(lab.ok("chaos", "--minutes=0.1", "--seed=2", "--kind=move", "--interval-ms=10", "--json"))
    client = result["clients"]["Small"]
    assert client["acknowledged"] < min(client["replies"], 2048 * SHARED_DISK)
    parts = [part for part in read_history(lab.hvc.folder / "chaos-2.jsonl") if isinstance(part, CommandsExecuted)]
    luns = {command.lun for part in parts for command in part.commands}
    assert (earlier > 0, 2 in luns, 9 in luns) == (True, False, True)


def test_run_ends_before_the_starts_of_a_vm_fill_its_disk(tmp_path: Path) -> None:
    hvc = Hvc(tmp_path)
    text = design_text(["", ""], ['size = "128 KiB"'], 'timing = "lab"', DISK, "[san]\npaths = 2")
    (tmp_path / "lab.toml").write_text(patient(text))
    try:
        assert hvc("up").returncode == Exit.OK
        address = re.findall(r"127\.0\.0\.1:\d+", hvc("get", "group", "V1", "-o", "wide").stdout)[0]
        for _ in range(150):  # of 168 records
            urlopen(f"http://{address}/append", b"x", timeout=TIMEOUT_S).close()
        done = hvc("chaos", "--minutes=3", "--kind=kill", "--seed=2", timeout=600)
        afterwards = hvc("status", "--check")
    finally:
        hvc("down", "--purge")
    assert (done.returncode, afterwards.returncode) == (Exit.INCONCLUSIVE, Exit.OK), done.stdout
    assert "too little disk space is left for V1" in done.stdout


def test_watch_records_link_faults_and_saves_them_as_steps(lab: Lab) -> None:
    script = f"""set -e
        hvc() {{ "{PROGRAM}" "$@"; }}
        hvc cut HyperV-2 bus:A; hvc degrade HyperV-3 array --delay 2ms --loss 1% --rate 100Mbit
    """
    result = json.loads(lab.ok("chaos", "--watch", f"--workload={script}", "--json"))
    assert [fault["kind"] for fault in result["faults"]] == ["cut-bus", "degrade"]
    steps = parse("watch.toml", (lab.hvc.folder / "chaos-watch.toml").read_text()).steps
    assert [type(step.action) for step in steps if step.action] == [CutLinks, DegradeLinks]


def test_watch_records_faults_of_vms_and_saves_them_as_steps(lab: Lab) -> None:
    script = f"""set -e
        hvc() {{ "{PROGRAM}" "$@"; }}
        hvc break vm D1; hvc wait; hvc break vm D1 --application; sleep 7; hvc power D1 reset
    """
    result = json.loads(lab.ok("chaos", "--watch", f"--workload={script}", "--json"))
    assert [fault["kind"] for fault in result["faults"]] == ["break-vm", "break-vm-application", "power-cut"]
    steps = parse("watch.toml", (lab.hvc.folder / "chaos-watch.toml").read_text()).steps
    assert [step.action for step in steps if step.action][:2] == [BreakVm("D1"), BreakVm("D1", "application")]


def test_watch_takes_a_quick_migration_as_the_cause_of_its_gap(lab: Lab) -> None:
    lab.ok("add", "vm", "Big", "--memory", "4GiB")
    result = json.loads(lab.ok("chaos", "--watch", f'--workload="{PROGRAM}" move Big --type quick', "--json"))
    assert [fault["kind"] for fault in result["faults"]] == ["move"]


def test_last_line_of_a_watch_mentions_a_drain_that_has_failed(lab: Lab) -> None:
    lab.ok("set", "group", "D1", "possible=HyperV-1")
    script = f'hvc() {{ "{PROGRAM}" "$@"; }}; hvc drain HyperV-1; hvc resume HyperV-1'
    assert "a drain has failed" in " ".join(lab.ok("chaos", "--watch", f"--workload={script}").split())
    later = lab.ok("chaos", "--watch", f'--workload="{PROGRAM}" drain HyperV-2')
    assert "a drain has failed" not in " ".join(later.split())


def test_replay_of_a_watch_without_a_workload_names_what_no_watch_records(lab: Lab) -> None:
    lab.run("chaos", "--watch", "--minutes=0.001")
    criteria = parse("watch.toml", (lab.hvc.folder / "chaos-watch.toml").read_text()).criteria
    assert criteria is not None
    assert any("wipe" in omitted for omitted in criteria.omits)


def test_replay_of_a_watch_starts_a_vm_without_auto_start_and_does_not_stop_it(lab: Lab) -> None:
    lab.ok("set", "group", "D1", "priority=no-auto-start")
    lab.run("chaos", "--watch", f'--workload="{PROGRAM}" kill HyperV-1; sleep 5')
    steps = parse("watch.toml", (lab.hvc.folder / "chaos-watch.toml").read_text()).steps
    assert [step.action.kind.NAME for step in steps if step.action] == ["online", "kill"]


def test_watch_fails_if_a_power_cut_leaves_a_vm_offline(lab: Lab) -> None:
    lab.ok("set", "group", "D1", "priority=no-auto-start")
    script = f'hvc() {{ "{PROGRAM}" "$@"; }}; hvc kill all; sleep 2; hvc start all; hvc wait'
    result = json.loads(lab.run("chaos", "--watch", f"--workload={script}", "--json").stdout)
    assert {fault["kind"] for fault in result["faults"]} == {"kill"}
    assert [check["outcome"] for check in result["checks"] if check["name"] == SERVED] == ["failed"]


def test_watch_tells_a_graceful_stop_from_a_later_kill_of_the_same_host(lab: Lab) -> None:
    script = f"""set -e
        hvc() {{ "{PROGRAM}" "$@"; }}
        hvc stop HyperV-1; sleep 2; hvc start HyperV-1; hvc wait; hvc kill HyperV-1; sleep 2; hvc start HyperV-1
    """
    result = json.loads(lab.ok("chaos", "--watch", f"--workload={script}", "--json"))
    assert [fault["text"] for fault in result["faults"]] == ["stop HyperV-1", "kill HyperV-1"]
    steps = parse("watch.toml", (lab.hvc.folder / "chaos-watch.toml").read_text()).steps
    assert [step.action.kind.NAME for step in steps if step.action] == ["stop", "start", "kill", "start"]


async def test_watch_records_a_fault_while_it_waits_for_the_first_replies(
    lab: Lab, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def freeze_a_host(limit_s: float) -> list[str]:
        await observer.driver.freeze("HyperV-3")
        await recorder.probe.until(lambda: bool(recorder.timeline.faults), limit_s)
        await observer.driver.thaw("HyperV-3")
        return []

    async with Observer(Local(LabDir(lab.folder))) as observer:
        recorder = RunRecorder([observer], RecorderOptions("watched", Criteria(watch=True)))
        monkeypatch.setattr(recorder, "until_served", freeze_a_host)
        async with judged_run(recorder, TIMEOUT_S, watch_faults=True):
            assert [fault.began.text for fault in recorder.timeline.faults.values()] == ["freeze HyperV-3"]


def test_array_that_drops_acknowledged_writes_fails_the_run(lab: Lab) -> None:
    blocks = lab.folder / "data" / "array" / "lun-2.blocks"
    script = f"""set -e
        hvc() {{ "{PROGRAM}" "$@"; }}
        hvc freeze san; cp "{blocks}" earlier; hvc thaw san
        hvc probe D1 --seconds 1
        hvc offline D1
        hvc kill san; cp earlier "{blocks}"; hvc start san
        hvc status --wait 60 >/dev/null
        hvc online D1
    """
    found = failures(lab, "--watch", f"--workload={script}")
    assert list(found) == [NO_LOSS]
    assert found[NO_LOSS].startswith("failed: D1: ")


def test_data_that_cannot_be_read_back_is_inconclusive_and_the_unserved_vm_fails(lab: Lab) -> None:
    found = failures(lab, "--watch", f'--workload="{PROGRAM}" kill san', "--max-recovery=1")
    outcomes = {name: text.partition(":")[0] for name, text in found.items()}
    assert outcomes == {NO_LOSS: "inconclusive", ONE_WRITER: "inconclusive", SERVED: "failed"}


def test_watch_selects_its_lab_for_commands_and_notes_earlier_faults_and_an_unfinished_workload(lab: Lab) -> None:
    lab.ok("degrade", "HyperV-1", "array", "--delay=1ms")
    commands = ("--workload=sleep 600", '--verify=test "$HVC_LAB" = CHAOS')
    done = lab.run("chaos", "--watch", "--minutes=0.001", "--json", *commands)
    result = json.loads(done.stdout)
    assert any("HyperV-1 to array" in note for note in result["notes"])
    unfinished = [check["name"] for check in result["checks"] if check["outcome"] == "inconclusive"]
    assert (done.returncode, unfinished) == (Exit.INCONCLUSIVE, ["the lab was put to a test", "--workload succeeds"])


def test_watch_waits_until_its_last_fault_has_taken_effect(lab: Lab) -> None:
    script = f'"{PROGRAM}" freeze HyperV-2 & "{PROGRAM}" freeze HyperV-3; wait'
    assert failures(lab, "--watch", f"--workload={script}", "--max-recovery=1")[SERVED].startswith("failed")


def test_watch_passes_if_its_last_step_restores_quorum(lab: Lab) -> None:
    steps = ("kill all", "start all")
    done = lab.run("chaos", "--watch", "--workload=" + "; ".join(f'"{PROGRAM}" {step}' for step in steps))
    assert done.returncode == Exit.OK, done.stderr + done.stdout


def test_watch_charges_no_gap_to_a_fault_that_was_over_in_a_lab_that_is_still_degraded(lab: Lab) -> None:
    script = "hvc kill bus-B; hvc kill HyperV-3; sleep 2; hvc start HyperV-3; sleep 10; "
    script += "hvc kill switch; sleep 6; hvc start switch; hvc start bus-B; hvc wait"
    done = lab.run("chaos", "--watch", "--history=run.jsonl", "--workload=" + script.replace("hvc ", f'"{PROGRAM}" '))
    assert done.returncode == Exit.OK, done.stderr + done.stdout
    rows = RunTimeline(read_history(lab.hvc.folder / "run.jsonl")).downtime_by_kind()
    longest_s = {row.kind: row.longest_s for row in rows}
    assert longest_s["kill"] < longest_s["kill-switch"]


def test_run_does_not_pass_while_the_lab_file_has_an_edit_with_a_weakness(tmp_path: Path) -> None:
    hvc = Hvc(tmp_path)
    text = patient((ROOT / "examples/labs/two-nodes.toml").read_text())
    (tmp_path / "lab.toml").write_text(text)
    try:
        assert hvc("up").returncode == Exit.OK
        (tmp_path / "lab.toml").write_text(text.replace("paths = 2", "paths = 1"))
        done = hvc("chaos", *ONE_ROUND)
    finally:
        hvc("down", "--purge")
    assert (done.returncode, "not applied" in done.stdout) == (Exit.INCONCLUSIVE, True), done.stdout


def test_weakness_that_is_added_during_the_run_makes_it_inconclusive(tmp_path: Path) -> None:
    hvc = Hvc(tmp_path)
    (tmp_path / "lab.toml").write_text(patient((ROOT / "examples/labs/two-nodes.toml").read_text()))
    try:
        assert hvc("up").returncode == Exit.OK
        done = hvc("chaos", *ONE_ROUND, "--verify=sed -i.old 's/paths = 2/paths = 1/' lab.toml")
    finally:
        hvc("down", "--purge")
    assert (done.returncode, "changed during the run" in done.stdout) == (Exit.INCONCLUSIVE, True), done.stdout


def test_run_notices_a_withdrawn_acceptance_and_an_invalid_lab_file(tmp_path: Path) -> None:
    hvc = Hvc(tmp_path)
    text = patient((ROOT / "examples/labs/two-nodes.toml").read_text()).replace("paths = 2", "paths = 1")
    accepting = text.replace("[cluster]\n", '[cluster]\naccepted_failures = ["path A"]\n')
    (tmp_path / "lab.toml").write_text(accepting)
    try:
        assert hvc("up").returncode == Exit.OK
        (tmp_path / "lab.toml").write_text(text)
        withdrawn = hvc("chaos", *ONE_ROUND)
        (tmp_path / "lab.toml").write_text(f"{accepting}\n[unfinished")
        invalid = hvc("chaos", *ONE_ROUND)
    finally:
        hvc("down", "--purge")
    assert (withdrawn.returncode, "not applied" in withdrawn.stdout) == (Exit.INCONCLUSIVE, True), withdrawn.stdout
    assert (invalid.returncode, "is invalid" in invalid.stdout) == (Exit.INCONCLUSIVE, True), invalid.stdout


@pytest.mark.parametrize("edit", ["memory_mb = 8192", 'memory_mb = 4096, restart_action = "dont-restart"'])
def test_run_does_not_pass_an_edit_that_is_harmless_only_in_the_lab_file(tmp_path: Path, edit: str) -> None:
    """More memory overflows a host together with the added VM, and the policy needs a fault that the run lacks."""
    hvc = Hvc(tmp_path)
    vms = ['owner = "H1", memory_mb = 4096', 'owner = "H2", memory_mb = 8192']
    text = design_text(["memory_mb = 20480"] * 2, vms, 'timing = "lab"', DISK, "[san]\npaths = 2")
    (tmp_path / "lab.toml").write_text(text)
    try:
        assert hvc("up").returncode == Exit.OK
        assert hvc("add", "vm", "V3", "--node=H2", "--memory=4GiB", "--size=1MiB").returncode == Exit.OK
        (tmp_path / "lab.toml").write_text(text.replace("memory_mb = 4096", edit))
        done = hvc("chaos", *ONE_ROUND)
    finally:
        hvc("down", "--purge")
    assert (done.returncode, "not applied" in done.stdout) == (Exit.INCONCLUSIVE, True), done.stdout


@pytest.mark.parametrize("kind", ["drain", "move"])
def test_migration_that_outlasts_its_request_has_not_failed(tmp_path: Path, kind: str) -> None:
    hvc = Hvc(tmp_path)
    (tmp_path / "lab.toml").write_text(SLOW_MIGRATION)
    command = [PROGRAM, "chaos", f"--kind={kind}", *ONE_ROUND]
    try:
        assert hvc("up").returncode == Exit.OK
        done = subprocess.run(command, cwd=tmp_path, env=hvc.environment, capture_output=True, text=True, timeout=600)
    finally:
        hvc("down", "--purge")
    assert done.returncode == Exit.OK, done.stderr + done.stdout
    assert "waiting for Large to move" in done.stderr + done.stdout


def test_ctrl_c_waits_for_a_vm_that_a_drain_is_saving(tmp_path: Path) -> None:
    """The drain and the failback take 33 s each. The limit allows for the failback, but not for both."""
    hvc = Hvc(tmp_path)
    vm = 'owner = "H1", memory_mb = 16384, priority = "low"'
    text = design_text(["", ""], [vm], 'timing = "lab"', DISK, "[san]\npaths = 2", profile="ws2012")
    (tmp_path / "lab.toml").write_text(patient(text))
    command = [str(PROGRAM), "chaos", "--kind=drain", "--target=H1", "--max-recovery=55"]
    try:
        assert hvc("up").returncode == Exit.OK
        with subprocess.Popen(command, cwd=tmp_path, env=hvc.environment, stderr=subprocess.PIPE, text=True) as process:
            assert process.stderr is not None
            next(line for line in process.stderr if "drain H1" in line)
            process.send_signal(signal.SIGINT)
            process.communicate(timeout=300)
    finally:
        hvc("down", "--purge")
    assert process.returncode == 128 + signal.SIGINT


@pytest.mark.parametrize(("accepted", "weak"), [("H1", "H2"), ("H2", "H1")])
def test_run_gives_the_only_vote_to_the_host_that_it_kills(tmp_path: Path, accepted: str, weak: str) -> None:
    hvc = Hvc(tmp_path)
    keys = ('timing = "lab"', f'accepted_failures = ["host {accepted}"]', "[san]\npaths = 2")
    (tmp_path / "lab.toml").write_text(patient(design_text(["", ""], ['owner = "H1"', 'owner = "H2"'], *keys)))
    try:
        assert hvc("up").returncode == Exit.OK
        done = hvc("chaos", *ONE_ROUND, timeout=300)
    finally:
        hvc("down", "--purge")
    assert done.returncode == Exit.FAILED, done.stdout
    assert f"host {weak}: V1 and V2 were still down" in done.stdout


def test_watch_waits_for_a_vm_whose_only_host_has_just_returned(lab: Lab) -> None:
    lab.ok("move", "D1", "HyperV-2")
    lab.ok("set", "group", "D1", "preferred=HyperV-2", "possible=HyperV-2")
    found = failures(lab, "--watch", f"--workload={PROGRAM} kill HyperV-2; sleep 30; {PROGRAM} start HyperV-2")
    assert list(found) == [FAILS_OVER]


@pytest.mark.parametrize(
    ("edit", "command"),
    [("\npath = '\\\\V1\\share'", "up"), ("", "set quorum --file-share-witness //v1.example.com/share")],
    ids=["by an edit", "by a command"],
)
def test_witness_share_that_is_moved_to_a_vm_fails_with_its_host(tmp_path: Path, edit: str, command: str) -> None:
    def write_lab(witness: str) -> None:
        text = design_text(["", ""], ['owner = "H1"', 'owner = "H2"'], 'timing = "lab"', witness, "[san]\npaths = 2")
        (tmp_path / "lab.toml").write_text(patient(text))

    hvc = Hvc(tmp_path)
    write_lab(SHARE)
    try:
        assert hvc("up").returncode == Exit.OK
        write_lab(SHARE + edit)
        assert hvc(*command.split()).returncode == Exit.OK
        done = hvc("chaos", *ONE_ROUND)
    finally:
        hvc("down", "--purge")
    assert (done.returncode, "host H1: V1 and V2 were still down" in done.stdout) == (Exit.FAILED, True), done.stdout


def test_witness_share_stays_on_its_vm_after_a_rename_and_is_unknown_after_a_removal(tmp_path: Path) -> None:
    hvc = Hvc(tmp_path)
    vms = ['owner = "H1"', 'owner = "H2"']
    text = design_text(["", ""], vms, 'timing = "lab"', SHARE + '\nruns_on = "V1"', "[san]\npaths = 2")
    (tmp_path / "lab.toml").write_text(patient(text))
    try:
        for command in ("up", "power V1 shut-down", "vm rename V1 Files", "online Files"):
            assert hvc(*command.split()).returncode == Exit.OK
        renamed = hvc("assess", "--require=hosts")
        for command in ("power Files shut-down", "remove vm Files"):
            assert hvc(*command.split()).returncode == Exit.OK
        assessed = hvc("assess", "--require=hosts")
        removed = hvc("chaos", *ONE_ROUND)
    finally:
        hvc("down", "--purge")
    assert (renamed.returncode, "share is on Files" in renamed.stdout) == (Exit.FAILED, True), renamed.stdout
    assert (assessed.returncode, "no longer has" in " ".join(assessed.stdout.split())) == (Exit.FAILED, True), assessed
    assert (removed.returncode, "no longer has" in removed.stdout) == (Exit.INCONCLUSIVE, True), removed.stdout


@pytest.mark.parametrize("option", ["--save", "--history", "--junit", "--html"])
def test_lab_file_is_not_replaced_by_a_result(tmp_path: Path, option: str) -> None:
    assert Lab(Hvc(tmp_path), "KEPT").run("chaos", f"{option}=KEPT.toml").returncode == Exit.USAGE


def test_schedule_is_replaced_only_until_it_is_edited(lab: Lab) -> None:
    command = ("chaos", "--watch", "--workload=true", "--save=again.toml")
    schedule = lab.hvc.folder / "again.toml"
    assert [lab.run(*command).returncode for _ in range(2)] == [Exit.INCONCLUSIVE] * 2
    for edited in (schedule.read_text() + "# mine\n", "# mine\n" + schedule.read_text()):
        schedule.write_text(edited)
        assert (lab.run(*command).returncode, schedule.read_text()) == (Exit.USAGE, edited)


def test_schedule_that_is_edited_during_a_run_is_kept(lab: Lab) -> None:
    done = lab.run("chaos", "--watch", "--json", "--workload=echo '# mine' >chaos-watch.toml")
    assert (lab.hvc.folder / "chaos-watch.toml").read_text() == "# mine\n"
    assert "Checksum" in (lab.hvc.folder / json.loads(done.stdout)["schedule"]).read_text()


def test_two_watches_in_one_folder_keep_their_own_files(lab: Lab) -> None:
    second = f'"{PROGRAM}" chaos --watch --workload=true'
    workload = f"{second} --json >second.json; {second} --save chaos-watch.toml; echo $? >status"
    first = json.loads(lab.run("chaos", "--watch", "--json", f"--workload={workload}").stdout)
    assert int((lab.hvc.folder / "status").read_text()) == Exit.USAGE
    for result, command in ((first, workload), (json.loads((lab.hvc.folder / "second.json").read_text()), "true")):
        criteria = RunTimeline(read_history(lab.hvc.folder / result["history"])).began.criteria
        assert criteria is not None
        assert criteria.workload == command
        assert tomllib.loads((lab.hvc.folder / result["schedule"]).read_text())["verdict"]["workload"] == command


def test_run_that_cannot_begin_leaves_no_file(tmp_path: Path) -> None:
    assert Hvc(tmp_path)("chaos", "--lab=ABSENT").returncode != Exit.OK
    assert not list(tmp_path.glob("chaos-*"))


def test_replay_stops_a_lab_that_its_workload_has_started_again(lab: Lab) -> None:
    restart = f'"{PROGRAM}" down && "{PROGRAM}" up CHAOS.toml && "{PROGRAM}" status --json >restarted.json'
    lab.run("chaos", "--watch", f"--workload=test ! -e replaying || {{ {restart}; }}")
    (lab.hvc.folder / "replaying").touch()
    lab.hvc("run", "--trust", "chaos-watch.toml")
    pids = re.findall(r'"pid": ([1-9]\d*)', (lab.hvc.folder / "restarted.json").read_text())
    assert pids
    assert not [pid for pid in pids if session(int(pid))]


def test_closing_the_terminal_repairs_the_fault_and_saves_the_schedule(lab: Lab) -> None:
    before = lab.ok("get", "cluster", "--json")
    terminal, device = os.openpty()
    in_terminal = ["setsid", "--ctty", "--wait", "env", "--default-signal=HUP"]  # the tests may run under nohup
    command = [*in_terminal, str(PROGRAM), "chaos", "--kind=freeze", "--hold=600", "--seed=2"]
    streams: dict[str, Any] = {"stdin": device, "stdout": device, "stderr": device}
    with subprocess.Popen(command, cwd=lab.hvc.folder, env=lab.hvc.environment, **streams) as process:
        os.close(device)
        with os.fdopen(terminal) as screen:
            next(line for line in screen if "freeze HyperV" in line)
        process.wait(timeout=120)
    assert 'do = "thaw"' in (lab.hvc.folder / "chaos-2.toml").read_text()
    assert json.loads(lab.ok("status", "--check", "--json"))["attack"] is None
    threshold = re.compile(r'"failover_threshold": .*')
    assert threshold.findall(lab.ok("get", "cluster", "--json")) == threshold.findall(before) != []


def test_ctrl_c_repairs_the_fault_and_gives_a_verdict(lab: Lab) -> None:
    command = [str(PROGRAM), "chaos", "--kind=freeze", "--seed=2", "--json"]
    with subprocess.Popen(
        command, cwd=lab.hvc.folder, env=lab.hvc.environment, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    ) as process:
        assert process.stderr is not None
        next(line for line in process.stderr if "freeze HyperV" in line)
        process.send_signal(signal.SIGINT)
        result = json.loads(process.communicate(timeout=120)[0])
    assert (process.returncode, result["ok"], result["interrupted"]) == (130, True, True)
    lab.healthy()


def test_failed_scenario_leaves_the_running_lab_repaired(lab: Lab) -> None:
    step = 'do = "kill"\ntarget = "HyperV-3"\nexpect = { within_s = 5, hold = true, healthy = true }'
    (lab.hvc.folder / "wrong.toml").write_text(f'why = "x"\n[[step]]\n{step}\n')
    done = lab.hvc("run", "--running", "--lab=CHAOS", "wrong.toml")
    assert done.returncode == Exit.FAILED
    assert "HyperV-3 is dead" in done.stdout
    lab.healthy()


@pytest.mark.parametrize(
    "step", ['do = "kill", target = "HyperV-3"', 'do = "degrade", target = "HyperV-2", links = "bus", delay = "9ms"']
)
def test_scenario_leaves_the_link_faults_from_before_it(lab: Lab, step: str) -> None:
    expect = 'expect = { within_s = 60, served = "all" }'
    (lab.hvc.folder / "other.toml").write_text(f'why = "x"\nstep = [{{ {step}, {expect} }}]\n')
    lab.ok("degrade", "HyperV-2", "bus:A", "--delay=5ms")
    try:
        lab.ok("run", "--running", "other.toml")
        status = lab.ok("status")
    finally:
        lab.ok("heal", "--all")
    assert "5 ms" in status
    assert "9 ms" not in status


@pytest.mark.needs("qemu-system-x86_64")
def test_default_run_crashes_a_vm_with_an_image_that_is_not_on_the_hardest_host(tmp_path: Path) -> None:
    lab = Lab(Hvc(tmp_path), "MIXED")
    text = IMAGE_AND_ROLE.replace('owner = "HV-1"\n', 'owner = "HV-2"\n')
    text += '[[vm]]\nname = "Large"\nvolume = "Volume1"\nowner = "HV-1"\nsize = "16 MiB"\n[san]\npaths = 2\n'
    (tmp_path / "MIXED.toml").write_text(text)
    (tmp_path / "echo.raw").write_bytes(ECHO_IMAGE)
    try:
        started = lab.hvc("up", "--trust", "MIXED.toml")
        assert started.returncode == Exit.OK, started.stderr
        done = lab.run("chaos", *ONE_ROUND, "--json")
    finally:
        lab.run("down", "--purge", "--turn-off")
    assert done.returncode == Exit.OK, done.stdout
    assert re.findall(r"UTC  kill (\S+)", done.stderr)[:2] == ["HV-1", "HV-2"]


@pytest.mark.needs("qemu-system-x86_64")
def test_role_and_vm_with_an_image_are_measured_but_only_the_role_is_read_back(tmp_path: Path) -> None:
    lab = Lab(Hvc(tmp_path), "MIXED")
    (tmp_path / "MIXED.toml").write_text(IMAGE_AND_ROLE)
    (tmp_path / "echo.raw").write_bytes(ECHO_IMAGE)
    try:
        started = lab.hvc("up", "--trust", "MIXED.toml")
        assert started.returncode == Exit.OK, started.stderr
        verify = '--verify=test -n "$HVC_ADDRESS_GUEST_7"'
        result = json.loads(lab.ok("chaos", *ONE_ROUND, "--kind=kill", "--target=HV-1", verify, "--json"))
    finally:
        lab.run("down", "--purge", "--turn-off")
    assert {name for name, client in result["clients"].items() if client["gaps_s"]} == {"Guest", "Orders"}
    assert result["checks"][0]["text"].endswith("from Orders")
    assert any("Guest" in note and "--verify" in note for note in result["notes"])
    replay = json.loads(lab.hvc("run", "--trust", "--json", "chaos-2.toml").stdout)
    assert (replay["outcome"], "Orders" in replay["checks"][0]["text"]) == ("passed", True), replay
    assert "the image of Guest" in replay["checks"][-1]["text"]
