"""Two hosts with memory for one VM each, on real processes: moves, a failover that finds no memory, and the reports."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from model.errors import Exit
from tests.support.hvc import Hvc
from tests.support.lab import Lab, running

pytestmark = pytest.mark.system

TIGHT = """
node = [{ name = "HV-1", memory_mb = 1500 }, { name = "HV-2", memory_mb = 1500 }]
lun = [
    { id = 1, size = "16 MiB" }, { id = 2, size = "16 MiB" }, { id = 3, size = "16 MiB" }, { id = 4, size = "16 MiB" },
]
vm = [
    { name = "D1", lun = 2, owner = "HV-1", offline_action = "turn-off" },
    { name = "D2", lun = 3, owner = "HV-2", offline_action = "turn-off" },
    { name = "Spare", lun = 4, priority = "no-auto-start" },
]
[cluster]
memory_reserve_mb = 0
name = "TIGHT"
timing = "lab"
[witness]
lun = 1
"""


@pytest.fixture
def lab(tmp_path: Path) -> Iterator[Lab]:
    with running(Lab(Hvc(tmp_path), "TIGHT", TIGHT)) as made:
        yield made


def errors_about_d1(lab: Lab) -> list[int]:
    """Return the ids of the error events that name D1, in ascending order."""
    rows = map(json.loads, lab.ok("get", "event", "--json").splitlines())
    return sorted(row["id"] for row in rows if row["level"] == "Error" and "'D1'" in row["message"])


def test_full_host_takes_offline_vms_only_and_every_command_reports_why(lab: Lab, tmp_path: Path) -> None:
    never_started = json.loads(lab.ok("why", "Spare", "--json"))
    assert (never_started["fencing_token"], never_started["steps"]) == (0, [])
    assert never_started["current_state"].startswith("Spare is offline")

    refused = lab.run("move", "D1", "--to", "HV-2")
    assert (refused.returncode, "0x8007000E" in refused.stderr) == (Exit.REFUSED, True)
    assert (lab.d1()["owner"], lab.d1()["state"]) == ("HV-1", "ONLINE")
    assert errors_about_d1(lab) == [21502]

    lab.ok("offline", "D1")
    lab.ok("move", "D1", "--to", "HV-2", "--type", "offline-action")
    assert lab.ok("why", "D1").startswith("D1 is offline on HV-2, fencing token 1: it was left offline")
    lab.ok("online", "D1")
    assert lab.d1()["owner"] == "HV-1", "HV-2 has no memory to start it"

    lab.ok("kill", "HV-1")
    lab.until(lambda d1: d1["state"] == "FAILED")
    assert errors_about_d1(lab) == [1069, 1205, 21502, 21502]
    assert "insufficient resources: no node has 1024 MB" in lab.ok("why", "D1").splitlines()[0]
    refused = lab.run("online", "D1")
    assert (refused.returncode, "476 MB" in refused.stderr) == (Exit.REFUSED, True)
    lab.ok("get", "log", "--destination", str(tmp_path / "logs"))
    assert "D1 stayed down: insufficient resources" in lab.hvc("explain", str(tmp_path / "logs")).stdout

    lab.ok("offline", "D2")
    assert lab.until(lambda d1: d1["state"] == "ONLINE")["owner"] == "HV-2"
