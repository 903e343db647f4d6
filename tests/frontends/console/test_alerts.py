"""The alerts of compose/watch in a real Prometheus on a real lab: each fires in its own scenario, and no other one."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import json
import re
import urllib.request
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from hvcluster.v1 import san_pb2, san_pb2_grpc
from model.cluster.definition import initiator_name
from model.cluster.vocabulary import LunId
from model.storage.scsi import PersistentReserveOut, ReserveOut, Status
from orchestrator.driver.driver import Address
from orchestrator.driver.initiator import Session
from orchestrator.errors import Exit
from runtime.process import ports
from runtime.rpc import channels
from tests.frontends.cli.test_cli import Hvc
from tests.frontends.console.conftest import Console, address_of, ended, started
from tests.frontends.console.prometheus import MISSING, WATCH, Prometheus, until

pytestmark = pytest.mark.skipif(bool(MISSING), reason=f"not installed: {', '.join(MISSING)}")

LAB = """[cluster]
name = "ALERTS"
timing = "lab"
[witness]
lun = 3
[[node]]
name = "HyperV-1"
[[node]]
name = "HyperV-2"
[[node]]
name = "HyperV-3"
[[lun]]
id = 1
size = "16 MiB"
[[lun]]
id = 2
size = "16 MiB"
[[lun]]
id = 3
size = "16 MiB"
[san]
metrics_port = {port}
[iscsi]
luns = [1]
[[vm]]
name = "D1"
lun = 1
owner = "HyperV-1"
boot_delay_ms = 200
[[vm]]
name = "D2"
lun = 2
owner = "HyperV-2"
boot_delay_ms = 200
"""
SOON_S = 60.0
SERIES = re.compile(r"\b(?:windows_mscluster|hvcluster)_[a-z0-9_]+")


@dataclass(frozen=True, slots=True)
class Watched:
    """A lab whose console is read by Prometheus."""

    console: Console
    prometheus: Prometheus

    @contextlib.contextmanager
    def alone(self, alert: str, name: str) -> Iterator[None]:
        """What is done here makes this alert fire, which is waited for, and no other one until then."""
        before, seen = self.prometheus.firing(), set[tuple[str, str]]()
        yield

        def fires() -> bool:
            seen.update(self.prometheus.firing())
            return (alert, name) in seen

        until(fires, SOON_S, f"{alert} for {name}")
        assert seen - before == {(alert, name)}

    def clears(self, alert: str) -> None:
        """Wait until an alert fires no more."""
        until(lambda: alert not in dict(self.prometheus.firing()), SOON_S, f"an end of {alert}")

    def array(self) -> Address:
        """Where the array is reached over gRPC."""
        portals = json.loads(self.done("san", "targets", "-o", "json"))
        host, _, port = next(row["Portal"] for row in portals if row["Transport"] == "gRPC").rpartition(":")
        return Address(host, int(port))

    def done(self, *arguments: str) -> str:
        """What a command printed that has to succeed."""
        done = self.console.hvc(*arguments)
        assert done.returncode == Exit.OK, done.stderr
        return done.stdout


@pytest.fixture(scope="module")
def watched(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Watched]:
    """A healthy lab of three hosts and two VMs, its console, and a Prometheus that reads it."""
    folder: Path = tmp_path_factory.mktemp("alerts")
    hvc = Hvc(folder)
    (folder / "lab.toml").write_text(LAB.format(port=ports.free(1)[0]))
    done = hvc("up")
    assert done.returncode == Exit.OK, done.stderr
    process = started(hvc)
    try:
        console = Console(address_of(process), hvc, process)
        prometheus = Prometheus(folder, console.address)
        try:
            until(prometheus.ready, SOON_S, "a first scrape")
            yield Watched(console, prometheus)
        finally:
            prometheus.stop()
    finally:
        ended(process)
        hvc("down", "--purge")


def test_every_series_that_a_rule_or_a_panel_names_is_there(watched: Watched) -> None:
    """A: no alert is silent and no panel is empty because a name is wrong. Nothing fires on a healthy lab."""
    rules = [rule for group in watched.prometheus.ask("rules")["groups"] for rule in group["rules"]]
    assert [rule["health"] for rule in rules if rule["health"] not in ("ok", "unknown")] == []
    dashboard = json.loads((WATCH / "dashboard.json").read_text())
    queries = [target["expr"] for panel in dashboard["panels"] for target in panel.get("targets", ())]
    names = {name for text in (*(rule["query"] for rule in rules), *queries) for name in SERIES.findall(text)}
    assert len(names) > len(rules)
    assert [name for name in sorted(names) if not watched.prometheus.values(f"count({name})")] == []
    for query in queries:
        watched.prometheus.ask("query", query=query.replace("$__rate_interval", "1m").replace("$__range", "1h"))
    assert watched.prometheus.firing() == set()


def test_the_array_tells_its_own_numbers(watched: Watched) -> None:
    """A: the array's metrics are switched on in the lab file; the console counts the same conflicts."""
    port = re.search(r"metrics_port = (\d+)", (watched.console.hvc.folder / "lab.toml").read_text())
    assert port is not None
    with urllib.request.urlopen(f"http://127.0.0.1:{port[1]}/metrics") as response:
        told = re.search(r'hvcluster_san_lun_reservation_conflicts_total\{lun="1"\} (\d+)', response.read().decode())
    assert told is not None
    assert watched.prometheus.values('hvcluster_reservation_conflicts_total{lun="1"}') == [float(told[1])]


def test_a_dead_node(watched: Watched) -> None:
    """A: node down."""
    with watched.alone("ClusterNodeDown", "HyperV-3"):
        watched.done("kill", "HyperV-3")
    watched.done("start", "HyperV-3")
    watched.clears("ClusterNodeDown")


def test_a_dead_heartbeat_network(watched: Watched) -> None:
    """A: one heartbeat network down; no node is down for that."""
    with watched.alone("ClusterNetworkDown", "Cluster Network A"):
        watched.done("bus", "kill", "A")
    watched.done("bus", "start", "A")
    watched.clears("ClusterNetworkDown")


def test_a_vm_that_boots_nowhere(watched: Watched) -> None:
    """A: a group that failed on every node, until its disk is restored."""
    watched.done("checkpoint", "vm", "D2", "kept")
    with watched.alone("ClusterGroupNotOnline", "D2"):
        watched.done("break", "vm", "D2", "--os-corruption")
    watched.done("restore", "vm", "D2", "kept")
    watched.clears("ClusterGroupNotOnline")


def test_a_disk_that_a_stranger_takes(watched: Watched) -> None:
    """A: disk or reservation lost. The stranger leaves at once, so that the VM is back before it is missed."""
    rows = json.loads(watched.done("san", "reservations", "-o", "json"))
    holder = int(next(row["Key"] for row in rows if row["LUN"] == 1 and row["Holds"]), 16)
    with watched.alone("ClusterDiskLost", "D1"):
        asyncio.run(take_and_leave(watched.array(), LunId(1), holder))


async def take_and_leave(array: Address, lun: LunId, holder: int) -> None:
    """A host outside the cluster takes the reservation from who has it, and gives it up."""
    mine = 7
    async with Session(array, "iqn.2026-01.example:stranger", "A") as session:
        for command in (
            PersistentReserveOut(ReserveOut.REGISTER_AND_IGNORE_EXISTING_KEY, service_key=mine),
            PersistentReserveOut(ReserveOut.PREEMPT, mine, holder),
            PersistentReserveOut(ReserveOut.REGISTER, mine, 0),
        ):
            assert (await session.do(lun, command)).status is Status.GOOD


def test_a_vm_whose_hosts_die_one_after_the_other(watched: Watched) -> None:
    """A: repeated failovers of one group. Each host is back before it is missed; D2 does not share its fate."""
    watched.done("offline", "D2")
    with watched.alone("ClusterGroupFailsOverAgainAndAgain", "D1"):
        for _ in range(3):
            owner = json.loads(watched.done("status", "--json", "--wait", "30"))["groups"][0]["owner"]
            watched.done("kill", owner)
            until(functools.partial(owned_elsewhere, watched, owner), SOON_S, f"D1 online away from {owner}")
            watched.done("start", owner)


def owned_elsewhere(watched: Watched, owner: str) -> bool:
    """Whether D1 is online on another node."""
    group = json.loads(watched.console.hvc("status", "--json").stdout)["groups"][0]
    return bool(group["state"] == "ONLINE" and group["owner"] != owner)


def test_a_witness_that_no_node_sees(watched: Watched) -> None:
    """A: witness unavailable. Three nodes have quorum without it."""
    with watched.alone("ClusterWitnessUnavailable", "Cluster Disk 3"):
        asyncio.run(hide(watched.array(), LunId(3)))


async def hide(array: Address, lun: LunId) -> None:
    """Take a LUN away from all nodes, as an administrator of the array may do by mistake."""
    async with channels.channel(array.host, array.port) as channel:
        for name in ("HyperV-1", "HyperV-2", "HyperV-3"):
            mask = san_pb2.LunMaskRequest(lun=lun, initiator=initiator_name(name))
            assert (await san_pb2_grpc.SanAdminStub(channel).MaskLun(mask, timeout=20)).ok


def test_too_few_votes(watched: Watched) -> None:
    """A: no quorum; that says nothing of the nodes and groups that went with it. The witness is away already."""

    def voters() -> list[str]:
        nodes = json.loads(watched.console.hvc("status", "--json").stdout)["nodes"]
        return [node["name"] for node in nodes if node["vote"]]

    with watched.alone("ClusterQuorumLost", "ALERTS"):
        watched.done("kill", "HyperV-3")
        until(lambda: len(voters()) == 1, SOON_S, "one vote, as two nodes without a witness have it")
        watched.done("kill", *voters())


def test_no_lab(watched: Watched) -> None:
    """A: a console that has no lab says so, and Prometheus says that nobody watches."""
    with watched.alone("ClusterNotWatched", ""):
        watched.done("down")
