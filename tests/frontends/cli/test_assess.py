"""`hvc assess` on a lab file and on a running lab."""

import json
from pathlib import Path

import pytest

from model.errors import Exit
from tests.analysis.assess.designs import SHARE, design_text
from tests.repo.tree import ROOT
from tests.support.hvc import Hvc
from tests.support.lab import Lab, running

pytestmark = pytest.mark.system


def test_lab_file_gives_json_an_exit_status_and_scenarios(tmp_path: Path) -> None:
    """Site A has the witness, and site B is too large for site A to take over."""
    hosts = [
        f'site = "{site}", memory_mb = {size}' for site, size in zip("AABB", (1024, 1024, 4096, 4096), strict=True)
    ]
    text = design_text(hosts, [""] * 3, SHARE + '\nsite = "A"', profile="ws2022")
    (tmp_path / "lab.toml").write_text(text)
    hvc = Hvc(tmp_path)
    only = ("assess", "lab.toml", "--only", "sites", "--only", "host:h1")

    done = hvc(*only, "--json", "--require", "hosts,sites", "--scenarios", "cases")
    rows = [(row["kind"], row["target"], row["quorum"], row["vms_down"]) for row in json.loads(done.stdout)["failures"]]
    assert rows == [("host", "H1", True, []), ("site", "A", False, ["V1", "V2", "V3"]), ("site", "B", True, ["V3"])]
    assert (done.returncode, "does not survive site B" in done.stderr) == (Exit.FAILED, True)
    assert hvc("sim", "run", "cases/site-B.toml").returncode == Exit.OK

    done = hvc(*only, "--require", "hosts")
    assert (done.returncode, "Down (no memory): V3" in done.stdout) == (Exit.OK, True)
    done = hvc(*only, "--require", "drains")
    assert (done.returncode, "add --only drain" in done.stderr) == (Exit.USAGE, True)
    assert "did you mean" in hvc("assess", "lab.toml", "--require", "hots").stderr.lower()
    assert "name a lab file" in hvc("assess").stderr


def test_every_requirement_counts_and_needs_a_failure_of_its_kind(tmp_path: Path) -> None:
    (tmp_path / "lab.toml").write_text(design_text([""] * 3, ['possible = ["H1"]'], SHARE))
    hvc = Hvc(tmp_path)
    command = ("assess", "lab.toml", "--no-advice")
    assert hvc(*command, "--require=witness").returncode == Exit.OK
    assert hvc(*command, "--require=hosts", "--require=witness").returncode == Exit.FAILED
    assert hvc(*command, "--require=witness,sites").returncode == Exit.INCONCLUSIVE
    assert hvc(*command, "--depth=2", "--depth=1").returncode == Exit.USAGE
    assert hvc("chaos", "--verify=false", "--verify=true").returncode == Exit.USAGE


def test_scenario_is_replaced_only_until_it_is_edited(tmp_path: Path) -> None:
    (tmp_path / "lab.toml").write_text(design_text([""] * 3, [""], SHARE))
    hvc = Hvc(tmp_path)
    command = ("assess", "lab.toml", "--only=host:H1", "--scenarios=cases")
    assert [hvc(*command).returncode for _ in range(2)] == [Exit.OK] * 2
    scenario = tmp_path / "cases/host-H1.toml"
    edited = scenario.read_text() + "# mine\n"
    scenario.write_text(edited)
    assert (hvc(*command).returncode, scenario.read_text()) == (Exit.REFUSED, edited)


@pytest.mark.parametrize(
    ("link", "fault"), [("network", "--loss=100%"), ("witness", "--loss=100%"), ("array", "--mtu=500")]
)
def test_link_that_loses_everything_counts_as_cut(tmp_path: Path, link: str, fault: str) -> None:
    with running(Lab(Hvc(tmp_path), "DESIGN", design_text(["", ""], ['owner = "H1"'], 'timing = "lab"', SHARE))) as lab:
        command = ("assess", "--only=host:H1", "--require=hosts")
        lab.ok(*command)
        lab.ok("degrade", "H2", link, fault)
        assert lab.run("status", "--check").returncode == 1
        assessed = lab.run(*command)
        assert assessed.returncode == Exit.FAILED
        assert f"H2 to {link}" in " ".join(assessed.stdout.split())


def test_vm_that_the_cluster_has_given_up_on_is_down_before_any_failure(tmp_path: Path) -> None:
    text = design_text(["", ""], ['restart_action = "dont-restart"'], 'timing = "lab"', SHARE)
    with running(Lab(Hvc(tmp_path), "DESIGN", text)) as lab:
        command = ("assess", "--only=hosts", "--require=hosts", "--json")
        lab.ok("break", "vm", "V1")
        assert lab.run("wait", "V1").returncode == Exit.REFUSED
        assessed = lab.run(*command)
        assert assessed.returncode == Exit.FAILED
        assert [vm["name"] for vm in json.loads(assessed.stdout)["already_down"]] == ["V1"]
        assert "apart from 1 VM down before any failure" in lab.ok("assess", "--only=hosts")
        lab.ok("online", "V1")
        lab.ok(*command)
        lab.ok("cut", "H1", "bus:A")
        assert lab.run("status", "--check").returncode == Exit.FAILED, "even before a node has noticed the cut"


def _small_volume(dynamic: str) -> str:
    """Return a lab whose volume has 8 MiB more than its two VMs can need."""
    return f"""
cluster = {{ name = "DESIGN", timing = "lab" }}
node = [{{ name = "H1" }}, {{ name = "H2" }}]
san = {{ paths = 2 }}
witness = {{ lun = 1 }}
lun = [{{ id = 1, size = "16 MiB" }}, {{ id = 2, size = "40 MiB" }}]
volume = [{{ name = "CSV1", lun = 2 }}]
vm = [
    {{ name = "V1", volume = "CSV1", size = "16 MiB" }},
    {{ name = "V2", volume = "CSV1", size = "16 MiB", dynamic_disk = {dynamic} }},
]
"""


def test_checkpoint_that_can_fill_its_volume_fails_assess_and_chaos(tmp_path: Path) -> None:
    with running(Lab(Hvc(tmp_path), "DESIGN", _small_volume(dynamic="false"))) as lab:
        lab.ok("add", "checkpoint", "V1")
        assert lab.run("assess", "--require=growth").returncode == Exit.FAILED
        attacked = lab.run("chaos", "--minutes=0.05", f"--save={tmp_path / 'run.toml'}")
        assert attacked.returncode == Exit.FAILED
        assert "grow CSV1 to the maximum size of the disks and their checkpoints" in " ".join(attacked.stdout.split())
        lab.ok("volume", "grow", "CSV1", "49MiB")
        lab.ok("assess", "--require=growth")


def test_detached_disk_counts_with_the_space_that_it_takes_now(tmp_path: Path) -> None:
    with running(Lab(Hvc(tmp_path), "DESIGN", _small_volume(dynamic="true"))) as lab:
        lab.ok("add", "vhd", "CSV1", "--file-name=thin.vhdx", "--size=12MiB", "--dynamic")
        lab.ok("assess", "--require=growth")
        lab.ok("add", "vhd", "CSV1", "--file-name=thick.vhdx", "--size=12MiB")
        assert lab.run("assess", "--require=growth").returncode == Exit.FAILED


def test_running_lab_is_assessed_from_its_current_state(tmp_path: Path) -> None:
    """A VM was moved, another is offline, and a host is paused. The lab file alone gives other results."""
    (tmp_path / "lab.toml").write_text(design_text(["", "", ""], ["", ""], 'timing = "lab"'))
    hvc = Hvc(tmp_path)
    try:
        for command in ("up lab.toml", "offline V2", "drain H1", "move V1 --to H3"):
            done = hvc(*command.split())
            assert done.returncode == Exit.OK, done.stderr
        done = hvc("assess", "--only", "hosts", "--json")
    finally:
        hvc("down", "--purge")
    assert done.returncode == Exit.OK, done.stderr
    found = {}
    for row in json.loads(done.stdout)["failures"]:
        # V1 also pauses, and stays on H3, when its volume's coordinator fails. That is H2 or H3 after the drain.
        found[row["target"]] = [(vm["name"], vm["to"]) for vm in row["vms"] if vm["to"] != "H3"]
    assert found == {"H1": [], "H2": [], "H3": [("V1", "H2")]}


def test_running_lab_is_assessed_with_the_processors_on_which_its_vms_booted(tmp_path: Path) -> None:
    text = design_text(["", "processor_generation = 2"], ['owner = "H1"'], 'timing = "lab"')
    (tmp_path / "lab.toml").write_text(text)
    hvc = Hvc(tmp_path)
    statuses = []
    try:
        assert hvc("up").returncode == Exit.OK
        for kind in ("live", "turn-off"):
            assert hvc("move", "V1", "--to", "H2", "--type", kind).returncode == Exit.OK
            predicted = hvc("assess", "--only=drains", "--require=drains")
            statuses.append((predicted.returncode, hvc("drain", "H2").returncode))
            assert hvc("resume", "H2").returncode == Exit.OK
    finally:
        hvc("down", "--purge")
    assert statuses == [(Exit.OK, Exit.OK), (Exit.FAILED, Exit.REFUSED)]


def test_running_lab_is_assessed_with_its_vms_where_they_are_and_knows_its_guest_nodes(tmp_path: Path) -> None:
    text = (ROOT / "examples/labs/guest-cluster.toml").read_text()
    (tmp_path / "lab.toml").write_text(text.replace("[cluster]", '[cluster]\naccepted_failures = ["host APP-1"]'))
    hvc = Hvc(tmp_path)
    rule = "set affinityrule apart --kind=different-node --soft --add=APP-1 --add=APP-2"
    try:
        for command in ("up", "move APP-2 HV-1", rule):
            assert hvc(*command.split()).returncode == Exit.OK
        done = hvc("assess", "--only=hosts", "--json")
    finally:
        hvc("down", "--purge")
    assert "warning" not in done.stderr
    restarted = {}
    for row in json.loads(done.stdout)["failures"]:
        restarted[row["target"]] = {vm["name"] for vm in row["vms"] if vm["fate"] == "restarted"}
    assert restarted == {"HV-1": {"APP-1", "APP-2"}, "HV-2": set()}


def test_share_that_an_operator_puts_on_a_guest_role_is_no_outside_witness(tmp_path: Path) -> None:
    (tmp_path / "lab.toml").write_text((ROOT / "examples/labs/guest-cluster.toml").read_text())
    hvc = Hvc(tmp_path)
    statuses = {}
    try:
        assert hvc("up").returncode == Exit.OK
        for server in ("nas", "Orders"):
            assert hvc("set", "quorum", f"--file-share-witness=//{server}/witness").returncode == Exit.OK
            statuses[server] = hvc("assess", "--only=hosts", "--require=hosts").returncode
        chaos = hvc("chaos", "--minutes=0.01")
    finally:
        hvc("down", "--purge")
    assert statuses == {"nas": Exit.OK, "Orders": Exit.FAILED}
    assert (chaos.returncode, "Orders serves the witness" in chaos.stdout) == (Exit.INCONCLUSIVE, True), chaos.stdout
