"""What a new user types on the example with a guest cluster, without --lab."""

import json
import subprocess
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from model.errors import Exit
from tests.frontends.cli.preloaded import PROGRAM
from tests.repo.tree import ROOT
from tests.support.hvc import Hvc
from tests.support.timing import patient
from tests.support.waiting import until

pytestmark = pytest.mark.system


def ok(hvc: Hvc, line: str) -> str:
    done = hvc(*line.split())
    assert done.returncode == Exit.OK, done.stderr
    return done.stdout


@pytest.fixture
def hvc(tmp_path: Path) -> Iterator[Hvc]:
    hvc = Hvc(tmp_path)
    (tmp_path / "lab.toml").write_text(patient((ROOT / "examples/labs/guest-cluster.toml").read_text()))
    try:
        ok(hvc, "up")
        yield hvc
    finally:
        hvc("down", "--purge")


@pytest.fixture
def followed(hvc: Hvc) -> Iterator[Callable[[], str]]:
    """Reads what the command of the service `orchestrator` has printed."""
    file = hvc.folder / "followed.log"
    command = [PROGRAM, "log", "--follow"]
    with file.open("w") as output, subprocess.Popen(command, cwd=hvc.folder, env=hvc.environment, stdout=output) as log:
        try:
            until(lambda: "Orders is online" in file.read_text())
            yield file.read_text
        finally:
            log.terminate()


def test_role_of_a_guest_cluster_is_visible_from_its_hosts(hvc: Hvc, followed: Callable[[], str]) -> None:
    assert "Orders" in ok(hvc, "ps").partition("Guest cluster APP is healthy")[2]
    first = json.loads(ok(hvc, "wait APP-1 orders --json"))["owners"]["Orders"]
    (role,) = json.loads(ok(hvc, "get group Orders --lab APP --json"))
    for line in ("status --json", "status --json --wait 1m"):
        (guests,) = json.loads(ok(hvc, line))["guest_clusters"]
        assert (guests["cluster"], guests["healthy"]) == ("APP", True)
        assert (first, role["address"]) in [(group["owner"], group["address"]) for group in guests["groups"]]
    ok(hvc, "freeze switch-app --lab APP")
    ok(hvc, "thaw switch-app")
    ok(hvc, f"power {first} turn-off")
    second = json.loads(ok(hvc, "wait Orders --json"))["owners"]["Orders"]
    failover = f"failed over from {first} to {second}"
    assert failover in ok(hvc, "describe role Orders")
    assert f"Orders {failover}" in ok(hvc, "logs Orders")
    until(lambda: f"in APP: Orders {failover}" in followed())
    until(lambda: "in APP: Orders is served again" in followed())
    ok(hvc, "offline Orders --lab APP")
    assert "`hvc online Orders --lab HOSTS/APP`" in hvc("wait", "Orders").stderr


def test_role_is_served_and_its_cluster_degraded_without_the_switch_of_the_hosts(hvc: Hvc) -> None:
    ok(hvc, "kill switch")
    assert "Orders is online" in ok(hvc, "wait Orders")
    assert hvc("wait", "APP-1", "--timeout=2").returncode != Exit.OK
    assert "APP is degraded" in hvc("status", "--lab", "APP").stdout
    ok(hvc, "start host-switch --lab APP")
    ok(hvc, "wait")


def test_name_that_two_clusters_use_needs_the_cluster(hvc: Hvc) -> None:
    ok(hvc, "add vm orders --node HV-1")
    for verb in ("wait", "why"):
        refused = hvc(verb, "Orders")
        assert refused.returncode == Exit.USAGE
        assert "app/orders" in refused.stderr.lower()
    assert "on HV-1" in ok(hvc, "wait hosts/Orders")
    assert "on APP-" in ok(hvc, "wait APP/Orders")
    assert "APP-" in ok(hvc, "why APP/Orders")


def test_log_follows_a_new_vm_and_a_dead_array_does_not_flood_it(hvc: Hvc, followed: Callable[[], str]) -> None:
    ok(hvc, "add vm Web --node HV-1")
    ok(hvc, "move Web HV-2")
    until(lambda: "Web moved from HV-1 to HV-2" in followed())
    assert hvc("kill", "array", "swtich").returncode == Exit.NOT_FOUND
    assert len(ok(hvc, "kill array switch").splitlines()) == 2
    until(lambda: "(10 times" in followed())
    assert "Web is no longer served" in followed()
    retries = Counter(line.partition(" ")[2] for line in followed().splitlines() if "did not get the witness" in line)
    assert max(retries.values()) <= 2
    assert len(ok(hvc, "start array switch").splitlines()) == 2


def test_log_and_why_take_the_name_of_a_service(hvc: Hvc) -> None:
    ok(hvc, "kill bus-b")
    assert ok(hvc, "why bus-b").startswith("bus-b is dead")
    assert ok(hvc, "why array").startswith("array is running")
    until(lambda: "Cluster Network B is down" in ok(hvc, "logs bus-b"))
    about_array = ok(hvc, "logs array")
    assert "to the array is up" in about_array
    assert "Cluster Network" not in about_array
    assert "bus-B is dead" in hvc("log").stderr


def test_watch_passes_when_a_guest_cluster_has_just_formed_again_and_saves_a_valid_scenario(hvc: Hvc) -> None:
    restart = f"{PROGRAM} kill HV-1 HV-2 && sleep 2 && {PROGRAM} start HV-1 HV-2"  # a fault must last to be seen
    done = hvc("chaos", "--watch", "--save", "watched.toml", "--workload", restart)
    assert done.returncode == Exit.OK, done.stdout + done.stderr
    ok(hvc, "check watched.toml")
