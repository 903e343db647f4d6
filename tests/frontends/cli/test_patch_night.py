"""Maintenance commands on a real lab, including those that return before completion."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from model.errors import Exit
from tests.support.hvc import Hvc
from tests.support.lab import LAB, Lab, running

LARGE = 'memory_mb = 4096\ndefault_move_type = "quick"\n'
"""Saving this VM takes 4 s, long enough for a test to see it still on its node."""

pytestmark = pytest.mark.system


@pytest.fixture
def lab(tmp_path: Path) -> Iterator[Lab]:
    """A healthy three-node lab with one large VM."""
    with running(Lab(Hvc(tmp_path), "PATCHES", LAB.format(name="PATCHES") + LARGE)) as made:
        yield made


def node(lab: Lab, name: str) -> dict[str, Any]:
    """Return a node's row from `hvc get node`."""
    (row,) = json.loads(lab.ok("get", "node", name, "-o", "json"))
    assert isinstance(row, dict)
    return row


@pytest.mark.conforms("drain")
def test_drain_returns_when_the_node_is_empty_unless_wait_is_0(lab: Lab) -> None:
    owner = lab.healthy()["owner"]
    lab.ok("drain", owner, "--wait", "0")
    begun = node(lab, owner)
    assert (begun["effective_state"], begun["drain"], begun["vms"]) == ("PAUSED", "IN_PROGRESS", ["D1"])
    lab.until(lambda _: node(lab, owner)["drain"] == "COMPLETED")
    lab.ok("resume", owner, "--failback", "immediate")
    lab.ok("drain", owner)
    drained = node(lab, owner)
    assert (drained["drain"], drained["vms"]) == ("COMPLETED", [])
    assert lab.d1()["owner"] != owner
    lab.ok("resume", owner, "--failback", "immediate", "--wait", "0")
    lab.until(lambda d1: d1["owner"] == owner and d1["state"] == "ONLINE")


def test_wait_0_returns_before_a_move_or_stop_completes(lab: Lab) -> None:
    def after(*command: str) -> Any:
        lab.ok(*command)
        return json.loads(lab.ok("get", "group", "D1", "-o", "json"))[0]

    owner = lab.healthy()["owner"]
    moving = after("move", "D1", "--type", "offline-action", "--wait", "0")
    assert (moving["owner"], moving["moving_to"]) == (owner, next(n for n in ("HyperV-1", "HyperV-2") if n != owner))
    d1 = lab.until(lambda d1: d1["owner"] != owner and d1["state"] == "ONLINE")
    assert d1["owner"] == moving["moving_to"]
    assert after("offline", "D1", "--wait", "0")["effective_state"] != "OFFLINE"
    assert after("offline", "D1")["effective_state"] == "OFFLINE"
    assert after("online", "D1")["effective_state"] == "ONLINE"


def test_drain_honours_its_target_and_resume_does_not_fail_back(lab: Lab) -> None:
    owner = lab.healthy()["owner"]
    target = "HyperV-3" if owner != "HyperV-3" else "HyperV-2"
    assert lab.run("drain", "HyperV-9").returncode == Exit.NOT_FOUND
    lab.ok("drain", owner, "--to", target)
    assert lab.d1()["owner"] == target
    lab.ok("resume", owner)
    assert lab.healthy()["owner"] == target


@pytest.mark.parametrize(
    ("settings", "state", "warning"),
    [("", "ONLINE", "was turned off and has booted"), ('possible_owners = ["HyperV-1"]', "OFFLINE", "`hvc online D1`")],
    ids=["boots elsewhere", "stays off"],
)
def test_forced_drain_names_the_vm_that_it_turns_off(tmp_path: Path, settings: str, state: str, warning: str) -> None:
    with running(Lab(Hvc(tmp_path), "FORCED", LAB.format(name="FORCED") + settings)) as lab:
        lab.healthy()
        lab.ok("break", "migration", "HyperV-1")
        (printed,) = json.loads(lab.ok("drain", "HyperV-1", "--force", "--json"))["warnings"]
        assert (printed.startswith("D1 "), warning in printed, lab.d1()["state"]) == (True, True, state)


def test_long_drain_names_the_vm_that_it_waits_for(lab: Lab) -> None:
    """The save and the restore of D1 take 8 s together."""
    done = lab.run("drain", lab.healthy()["owner"], "--json")
    assert (done.returncode, json.loads(done.stdout)["warnings"]) == (Exit.OK, [])
    assert "waiting for D1" in done.stderr


def test_drain_warns_that_a_paused_vm_runs_after_its_quick_migration(lab: Lab) -> None:
    owner = lab.healthy()["owner"]
    lab.ok("power", "D1", "pause")
    (warning,) = json.loads(lab.ok("drain", owner, "--json"))["warnings"]
    assert warning.startswith("D1 was paused")


def test_vm_that_starts_only_by_hand_does_not_prevent_advice(tmp_path: Path) -> None:
    with running(Lab(Hvc(tmp_path), "MANUAL", LAB.format(name="MANUAL") + 'priority = "no-auto-start"')) as lab:
        for command in ("online", "offline"):
            lab.ok(command, "D1")
            assert "advice" in json.loads(lab.run("assess", "--json").stdout)


def test_heal_all_wait_and_why_after_a_node_is_cut_off(lab: Lab) -> None:
    owner = lab.healthy()["owner"]
    lab.ok("cut", owner, "bus", "peers")
    lab.until(lambda d1: d1["owner"] != owner)
    assert lab.ok("wait", "d1").startswith("D1 is online on ")
    assert lab.run("wait", "--timeout", "0.1").returncode == Exit.TIMEOUT
    explained = json.loads(lab.ok("why", owner, "--json"))
    assert explained["current_state"] in [
        f"{owner} is {state}; its process is running." for state in ("down", "joining")
    ]
    assert "NODE_DOWN" in [step["fact"] for step in explained["steps"]]
    lab.ok("heal", "--all")
    assert lab.ok("wait") == "PATCHES is healthy\n"
    assert lab.ok("get", "vm", "-o", "name") == "D1\n"


def test_why_distinguishes_a_resume_from_a_pause(lab: Lab) -> None:
    """Both are NODE_PAUSED facts."""
    node_name = lab.healthy()["owner"]
    assert lab.ok("resume", node_name) == f"{node_name} was not paused\n"
    lab.ok("drain", node_name, "--pause-only")
    lab.ok("resume", node_name)
    steps = json.loads(lab.ok("why", node_name, "--json"))["steps"]
    assert [step["change"] for step in steps if step["fact"] == "NODE_PAUSED"][-2:] == ["paused", "resumed"]
