"""Tests for the order, the limits and the record of a rolling update, and for its failures on real processes."""

import json
import shlex
import subprocess
import textwrap
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from hvcluster_client import Lab, LabError, RefusedError, lab_file
from hvcluster_client.process import find_hvc
from model.cluster.vocabulary import NodeState
from model.errors import Exit, Failure
from model.values import replace
from orchestrator.driver.host_data import HostData
from orchestrator.operate.procedures import update_runs
from orchestrator.operate.procedures.rolling_update import UpdateLimits, can_spare, order
from orchestrator.operate.procedures.update_runs import UpdateStatus
from tests.support.client_lab import client_lab
from tests.support.patch_night import allow_live_migration, assert_at_rest, incarnations, patch_lab, restarted_since
from tests.support.snapshots import answer, snapshot, with_node
from tests.support.timing import TIMEOUT_S
from tests.support.waiting import until


def test_update_order_skips_evicted_nodes_and_ends_with_the_leader() -> None:
    """Node 2 is the leader and owns the only VM."""
    reply = answer(2, [])
    assert [node.id for node in order(snapshot(reply))] == [1, 3, 2]
    reply = with_node(reply, 3, outside=True)
    assert [node.id for node in order(snapshot(reply))] == [1, 2]


@pytest.mark.parametrize(("nodes", "tolerated"), [(2, 0), (3, 1), (5, 1), (6, 2)])
def test_a_third_of_the_nodes_may_fail_by_default(nodes: int, tolerated: int) -> None:
    assert UpdateLimits().tolerated_failures(nodes) == tolerated


@pytest.mark.parametrize("limits", [UpdateLimits(65), UpdateLimits(-1), UpdateLimits(3, 3), UpdateLimits(3, -1)])
def test_limit_out_of_range_is_a_usage_error(limits: UpdateLimits) -> None:
    with pytest.raises(Failure) as caught:
        limits.tolerated_failures(3)
    assert caught.value.status is Exit.USAGE


def test_node_cannot_be_spared_if_another_of_three_is_down_or_no_other_has_a_vote() -> None:
    def spares_first(**others: Any) -> bool:
        reply = with_node(with_node(answer(2, []), 2, weight=others.get("weight", 1)), 3, **others)
        found = snapshot(*(replace(reply, node=node.id, witness_lun=None) for node in reply.nodes))
        return can_spare(found, found.node_name(1))

    assert spares_first()
    assert not spares_first(state=NodeState.DOWN)
    assert not spares_first(weight=0)


def test_run_excludes_others_until_it_ends_and_only_the_latest_are_kept(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(update_runs, "MAX_RUNS", 2)
    ids = []
    for _ in range(3):
        run = update_runs.begin(HostData.stored(tmp_path), ["HV1"])
        with pytest.raises(Failure) as caught:
            update_runs.begin(HostData.stored(tmp_path), ["HV2"])
        assert caught.value.code == "busy"
        update_runs.store(HostData.stored(tmp_path), run.ended(UpdateStatus.FAILED))
        ids.append(run.id)
    assert [run.id for run in update_runs.read(HostData.stored(tmp_path))] == ids[1:]


@pytest.fixture
def lab() -> Iterator[Lab]:
    with patch_lab() as started:
        yield started


def command(lab: Lab, *arguments: str) -> list[str]:
    return [find_hvc(), "update", "--state", str(lab.state_dir), "--json", *arguments]


def update(lab: Lab, *arguments: str) -> tuple[int, str, list[tuple[str, str, int]]]:
    """Return the exit status of `hvc update`, the status of the run, and each node with its status and attempts."""
    done = subprocess.run(command(lab, *arguments), capture_output=True, text=True, timeout=240, check=False)
    assert done.stdout, done.stderr
    run = json.loads(done.stdout)
    return done.returncode, run["status"], [(node["name"], node["status"], node["attempts"]) for node in run["nodes"]]


@pytest.mark.system
def test_node_whose_drain_fails_is_retried_and_resumed_but_not_restarted(lab: Lab) -> None:
    """HV3 has no VM, so it needs no migration. One node of three may fail by default."""
    before = incarnations(lab)
    allow_live_migration(lab, allowed=False)
    failed = [("HV1", "Failed", 4), ("HV2", "Failed", 4), ("HV3", "Canceled", 0)]
    assert update(lab, "HV1", "HV2", "HV3") == (Exit.FAILED, "Failed", failed)
    assert restarted_since(lab, before) == set()
    assert_at_rest(lab)

    partly = [("HV1", "Failed", 2), ("HV3", "Succeeded", 1)]
    assert update(lab, "HV1", "HV3", "--max-retries-per-node", "1") == (Exit.FAILED, "PartiallyFailed", partly)
    assert restarted_since(lab, before) == {"HV3"}

    with pytest.raises(LabError) as caught:
        lab.update(["HV1", "HV3"], max_retries_per_node=0, max_failed_nodes=0)
    assert caught.value.code == "too-many-failed-nodes"
    assert "paused" not in str(caught.value)
    assert_at_rest(lab)


@pytest.mark.system
def test_node_that_is_down_has_failed_and_no_restart_endangers_quorum(lab: Lab) -> None:
    before = incarnations(lab)
    lab.kill("HV3")
    untouched = [("HV1", "Canceled", 0), ("HV3", "Canceled", 0)]
    assert update(lab, "HV1", "HV3", "--require-all-nodes-online") == (Exit.REFUSED, "Failed", untouched)
    one_down = [("HV1", "Canceled", 0), ("HV3", "Failed", 0)]
    assert update(lab, "HV1", "HV3", "--max-failed-nodes", "0") == (Exit.FAILED, "Failed", one_down)
    with pytest.raises(RefusedError) as caught:
        lab.update()
    assert caught.value.code == "quorum"
    assert restarted_since(lab, before) <= {"HV3"}


@pytest.mark.system
def test_update_continues_without_one_node_of_five() -> None:
    with patch_lab(nodes=5) as lab:
        lab.kill("HV5")
        nodes = [("HV5", "Failed", 0), ("HV1", "Succeeded", 1)]
        assert update(lab, "HV5", "HV1") == (Exit.FAILED, "PartiallyFailed", nodes)
        assert lab.vm("Web").owner == "HV1"


@pytest.mark.system
def test_update_restarts_no_host_if_another_node_was_paused_during_its_drain(lab: Lab) -> None:
    before = incarnations(lab)
    lab.hang_migrations("HV1")
    with subprocess.Popen(command(lab, "HV1"), stdout=subprocess.PIPE, text=True) as process:
        lab.wait_until(lambda _: lab.vm("Web").moving_to, "the migration of Web")
        other = {"HV2": "HV3", "HV3": "HV2"}[str(lab.vm("Web").moving_to)]
        lab.pause(other)
        lab.hang_migrations("HV1", hang=False)
        run = json.loads(process.communicate(timeout=TIMEOUT_S)[0])
    assert (process.returncode, run["status"]) == (Exit.REFUSED, "Failed")
    assert restarted_since(lab, before) == set()
    assert [node.name for node in lab.nodes() if node.state == "PAUSED"] == [other]


@pytest.mark.system
def test_commands_report_no_success_while_a_migration_hangs_or_a_coordinator_is_stalled(lab: Lab) -> None:
    def status_of(*arguments: str) -> int:
        words = [find_hvc(), *arguments, "--state", str(lab.state_dir)]
        return subprocess.run(words, capture_output=True, timeout=240, check=False).returncode

    def assess(kind: str) -> int:
        return status_of("assess", "--no-advice", "--require", kind)

    assert (assess("drains"), assess("hosts")) == (Exit.OK, Exit.OK)
    lab.stall_coordinator("Volume1")
    assert assess("hosts") != Exit.OK
    lab.stall_coordinator("Volume1", stall=False)
    lab.wait_until_healthy()
    lab.hang_migrations("HV1")
    assert (assess("drains") == Exit.OK, assess("hosts")) == (False, Exit.OK)
    assert status_of("chaos", "--kind", "drain", "--target", "HV2", "--minutes", "0.1") == Exit.REFUSED
    assert status_of("move", "Web", "--wait", "1s") == Exit.TIMEOUT
    assert status_of("drain", "HV1", "--wait", "1s") == Exit.TIMEOUT
    assert status_of("resume", "HV1") == Exit.OK
    assert status_of("drain", "HV1", "--wait", "0") == Exit.OK


@pytest.mark.system
def test_drain_warns_of_a_vm_whose_volume_is_stalled(lab: Lab) -> None:
    lab.move_csv("Volume1", to="HV2")
    lab.stall_coordinator("Volume1")
    words = [find_hvc(), "drain", "HV1", "--to", "HV3", "--json", "--state", str(lab.state_dir)]
    done = subprocess.run(words, capture_output=True, text=True, timeout=240, check=False)
    (warning,) = json.loads(done.stdout)["warnings"]
    assert (warning.startswith("Web "), "Volume1" in warning) == (True, True)


@pytest.mark.system
def test_assess_does_not_suggest_accepting_the_effects_of_a_stalled_coordinator(lab: Lab) -> None:
    lab.stall_coordinator("Volume1")
    words = [find_hvc(), "assess", "--state", str(lab.state_dir)]
    done = subprocess.run(words, capture_output=True, text=True, timeout=240, check=False)
    assert "hvc break coordinator Volume1 --off" in " ".join(done.stdout.split())
    assert "accepted_failures" not in done.stdout


@pytest.mark.system
def test_update_that_is_refused_for_a_failed_witness_gives_a_remedy_that_works() -> None:
    text = lab_file.render(nodes=2, vms=0, witness="file-share", profile="ws2016")
    text += "[properties]\narbitration_delay_ms = 30000\n"  # load must not fail the witness
    with client_lab(text) as lab:
        lab.kill("witness")
        lab.wait_until(lambda _: lab.facts(kind=["WITNESS_OFFLINE"]), "the witness to fail")
        lab.start("witness")
        with pytest.raises(RefusedError) as caught:
            lab.update()
        _, *arguments = shlex.split(caught.value.remedy.split("`")[1])
        subprocess.run([find_hvc(), *arguments, "--state", str(lab.state_dir)], timeout=240, check=True)
        assert update(lab)[:2] == (Exit.OK, "Succeeded")


@pytest.mark.system
def test_update_is_refused_while_no_client_reaches_a_host_that_has_no_vm(lab: Lab) -> None:
    before = incarnations(lab)
    lab.cut("HV3", links=["network"])
    assert update(lab, "HV1") == (Exit.REFUSED, "Failed", [("HV1", "Canceled", 0)])
    assert restarted_since(lab, before) == set()
    assert_at_rest(lab)


@pytest.mark.system
def test_update_restarts_no_host_if_a_link_is_cut_during_its_drain(lab: Lab) -> None:
    before = incarnations(lab)
    lab.hang_migrations("HV1")
    limits = ("--max-retries-per-node=0", "--max-failed-nodes=0")
    with subprocess.Popen(command(lab, "HV1", *limits), stdout=subprocess.PIPE) as process:
        lab.wait_until(lambda _: lab.vm("Web").moving_to, "the migration of Web")
        lab.cut("HV3", links=["network"])
        lab.hang_migrations("HV1", hang=False)
        output, _ = process.communicate(timeout=240)
    [node] = json.loads(output)["nodes"]
    assert (process.returncode != 0, node["status"], "HV3" in node["error"]) == (True, "Failed", True), node
    assert restarted_since(lab, before) == set()


@pytest.mark.system
def test_update_neither_retries_nor_restarts_if_a_vm_fails_on_its_target() -> None:
    text = """
    cluster = { name = "ARRIVAL", profile = "ws2022", timing = "lab" }
    node = [{ name = "N1" }, { name = "N2" }]
    lun = [{ id = 2, size = "64 MiB" }]
    vm = [{ name = "Own", lun = 2, owner = "N2" }]
    witness = { kind = "file-share" }
    """
    with client_lab(textwrap.dedent(text)) as lab:
        before = incarnations(lab)
        lab.degrade("N1", links=["array"], delay="3s")
        assert update(lab, "N2") == (Exit.FAILED, "Failed", [("N2", "Failed", 1)])
        assert restarted_since(lab, before) == set()


@pytest.mark.system
def test_drain_of_the_only_host_with_a_path_fails_as_assess_predicts(lab: Lab) -> None:
    """HV3 has no VM, but the VMs of the other hosts reach their volume through it."""

    def hvc(*arguments: str) -> subprocess.CompletedProcess[str]:
        words = [find_hvc(), *arguments, "--state", str(lab.state_dir)]
        return subprocess.run(words, capture_output=True, text=True, timeout=240, check=False)

    lab.move_csv("Volume1", to="HV3")
    for host in ("HV1", "HV2"):
        lab.cut(host, links=["array"])
    until(lambda: hvc("status").stdout.count("has no path to the array") >= 2)
    [predicted] = json.loads(hvc("assess", "--only", "drain:HV3", "--json").stdout)["failures"]
    assert predicted["verdict"] == "fails"
    drain = hvc("drain", "HV3")
    assert (drain.returncode, "Volume1 could not move" in drain.stderr) == (Exit.REFUSED, True), drain.stderr


@pytest.mark.system
def test_failback_succeeds_if_a_vm_still_waits_for_its_group_set(lab: Lab) -> None:
    def hvc(*arguments: str) -> str:
        words = [find_hvc(), *arguments, "--state", str(lab.state_dir)]
        return subprocess.run(words, stdout=subprocess.PIPE, text=True, timeout=240, check=True).stdout

    hvc("set", "groupset", "database", "--add", "SQL")
    hvc("set", "groupset", "front", "--add", "Web", "--after", "database")
    lab.offline("SQL")
    lab.offline("Web")
    hvc("online", "Web", "--wait", "0")
    lab.drain("HV1")
    assert lab.vm("Web").owner != "HV1"
    assert "Web is offline on HV1" in hvc("resume", "HV1", "--failback", "immediate")


@pytest.mark.system
def test_move_warns_if_the_volume_keeps_the_vm_from_serving(lab: Lab) -> None:
    assert not lab.move("Web", to="HV2").warning
    lab.move_csv("Volume1", to="HV3")
    lab.stall_coordinator("Volume1")
    assert "Volume1" in str(lab.move("Web", to="HV1").warning)


@pytest.mark.system
@pytest.mark.parametrize("life_s", [0, 5])
def test_update_fails_if_a_drained_role_keeps_crashing(tmp_path: Path, life_s: int) -> None:
    broken = tmp_path / "broken"
    script = tmp_path / "service.sh"
    script.write_text(f"[ -e {broken} ] && sleep {life_s} && exit 1\nexec sleep 400\n")
    text = f"""
    cluster = {{ name = "CRASH", profile = "ws2022", timing = "lab" }}
    node = [{{ name = "HV1" }}, {{ name = "HV2" }}, {{ name = "HV3" }}]

    [[group]]
    name = "Agent"
    lun = []
    owner = "HV2"
    resource = [{{ name = "Service", type = "Generic Application", properties = {{ command_line = "sh {script}" }} }}]
    """
    with client_lab(textwrap.dedent(text), trust=True) as lab:
        assert update(lab, "HV2")[:2] == (Exit.OK, "Succeeded")
        broken.touch()
        status, result, _ = update(lab, "HV2")
    assert (status != Exit.OK, result) == (True, "Failed")


def script_lab(tmp_path: Path, script: str) -> str:
    """Return a lab whose role on HV2 is a script that is never restarted. `broken()` is true once that file exists."""
    path = tmp_path / "agent.py"
    path.write_text(f"import os, time\ndef broken(): return os.path.exists('{tmp_path}/broken')\n{script}\n")
    text = f"""
    cluster = {{ name = "SCRIPT", profile = "ws2022", timing = "lab" }}
    node = [{{ name = "HV1" }}, {{ name = "HV2" }}, {{ name = "HV3" }}]

    [[group]]
    name = "Agent"
    lun = []
    owner = "HV2"

    [[group.resource]]
    name = "Script"
    type = "Generic Script"
    restart_action = "dont-restart"
    deadlock_timeout_ms = 3600000
    properties = {{ script_file = "{path}" }}
    """
    return textwrap.dedent(text)


@pytest.mark.system
def test_role_that_stays_failed_on_its_target_fails_a_drain_and_is_named_by_a_stop(tmp_path: Path) -> None:
    broken = tmp_path / "broken"
    with client_lab(script_lab(tmp_path, "def online(properties): return not broken()"), trust=True) as lab:
        broken.touch()
        with pytest.raises(LabError) as caught:
            lab.drain("HV2")
        assert caught.value.code == "arrival-failed"
        with pytest.raises(LabError, match="hvc online Agent"):
            lab.resume("HV2", failback="immediate")
        broken.unlink()
        lab.online("Agent")
        broken.touch()
        assert "Agent is failed" in lab.stop("HV2").warning


@pytest.mark.system
def test_update_fails_if_a_health_check_never_answers(tmp_path: Path) -> None:
    script = "def online(properties): return True\ndef is_alive(properties): return time.sleep(400 * broken()) is None"
    with client_lab(script_lab(tmp_path, script), trust=True) as lab:
        (tmp_path / "broken").touch()
        assert update(lab, "HV2") == (Exit.FAILED, "Failed", [("HV2", "Failed", 1)])


@pytest.mark.system
def test_failback_succeeds_if_a_vm_follows_its_volume_before_the_last_one_is_back() -> None:
    """App follows its volume 6 s after its return. The migration of Big takes longer."""
    text = """
    cluster = { name = "SITES", profile = "ws2022", timing = "lab" }
    node = [{ name = "E1", site = "East" }, { name = "W1", site = "West" }, { name = "E2", site = "East" }]
    lun = [{ id = 1, size = "64 MiB" }, { id = 2, size = "8 MiB" }]
    volume = [{ name = "V1", lun = 1, site = "East" }]
    vm = [
      { name = "App", priority = "high", volume = "V1", owner = "E1" },
      { name = "Big", lun = 2, owner = "W1", memory_mb = 16384, active_mb = 2500 },
    ]
    """
    with client_lab(textwrap.dedent(text)) as lab:
        lab.move("App", to="W1")
        lab.drain("W1")
        lab.resume("W1", failback="immediate")
        assert lab.vm("Big").owner == "W1"


@pytest.mark.system
def test_update_names_a_vm_without_a_role_and_fails_if_that_stays_off(lab: Lab) -> None:
    def hvc(*arguments: str) -> None:
        subprocess.run([find_hvc(), *arguments, "--state", str(lab.state_dir)], timeout=TIMEOUT_S, check=True)

    hvc("add", "vm", "Solo", "--no-role", "--node", "HV3", "--set", "Memory.Startup=64MB")
    assert "Solo" in str(lab.update(["HV3"]).warning)
    hvc("set", "vm", "Solo", "AutomaticStartAction=Nothing")
    assert update(lab, "HV3") == (Exit.FAILED, "Failed", [("HV3", "Failed", 1)])


@pytest.mark.system
def test_second_update_is_refused_and_retry_succeeds_once_the_fault_has_ended(lab: Lab) -> None:
    lab.hang_migrations("HV1")
    with subprocess.Popen(command(lab, "HV1"), stdout=subprocess.PIPE, text=True) as first:
        lab.wait_until(lambda _: lab.vm("Web").moving_to, "the migration of Web")
        with pytest.raises(RefusedError) as caught:
            lab.update(["HV3"])
        assert caught.value.code == "busy"
        lab.cancel_move("Web")
        lab.hang_migrations("HV1", hang=False)
        run = json.loads(first.communicate(timeout=TIMEOUT_S)[0])
    assert (first.returncode, run["status"], run["nodes"][0]["attempts"]) == (Exit.OK, "Succeeded", 2)
    assert_at_rest(lab)
