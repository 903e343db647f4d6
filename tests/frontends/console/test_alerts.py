"""The alerts of compose/watch, with a real Prometheus and lab. Each scenario fires exactly one alert."""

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
from model.errors import Exit
from model.storage.scsi import PersistentReserveOut, ReserveOut, Status
from orchestrator.driver.driver import Address
from orchestrator.driver.initiator import ArraySession
from runtime.process import ports
from runtime.security.access import AccessRole
from runtime.security.credentials import Credentials
from tests.frontends.console.conftest import Console, link_of, start_console, stop_console
from tests.frontends.console.prometheus import WATCH, Prometheus, until
from tests.support.hvc import Hvc
from tests.support.timing import patient

pytestmark = [pytest.mark.system, pytest.mark.needs("prometheus", "promtool")]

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
[[lun]]
id = 4
size = "16 MiB"
[[volume]]
name = "Volume1"
lun = 4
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
    """A lab whose console is scraped by Prometheus."""

    console: Console
    prometheus: Prometheus

    @contextlib.contextmanager
    def fires_only(self, alert: str, name: str, *, perhaps: str = "") -> Iterator[None]:
        """After the block, wait for this alert and check that no other alert fired, except `perhaps` for `name`."""
        before, seen = self.prometheus.firing(), set[tuple[str, str]]()
        yield

        def fires() -> bool:
            seen.update(self.prometheus.firing())
            return (alert, name) in seen

        until(fires, SOON_S, f"{alert} for {name}")
        assert seen - before - {(perhaps, name)} == {(alert, name)}

    def clears(self, alert: str) -> None:
        """Wait until the cause of an alert is gone."""
        until(lambda: self.prometheus.is_clear(alert), SOON_S, f"{alert} to clear")

    @contextlib.contextmanager
    def fires_until(self, alert: str, name: str, repair: tuple[str, ...], *, perhaps: str = "") -> Iterator[None]:
        """Like `fires_only`, then clear the alert with an `hvc` command. A failed check leaves no fault behind."""
        try:
            with self.fires_only(alert, name, perhaps=perhaps):
                yield
        finally:
            self.done(*repair)
            self.clears(alert)

    def array(self) -> Address:
        """Return the array's gRPC address, with the owner's credentials."""
        portals = json.loads(self.done("get", "target", "-o", "json"))
        host, _, port = next(row["portal"] for row in portals if row["transport"] == "gRPC").rpartition(":")
        folder = Path(json.loads(self.done("security", "show", "--json"))["credentials"])
        return Address(host, int(port), Credentials(folder), AccessRole.ARRAY)

    def done(self, *arguments: str) -> str:
        """Run an `hvc` command that must succeed, and return its output."""
        done = self.console.hvc(*arguments)
        assert done.returncode == Exit.OK, done.stderr
        return done.stdout


@pytest.fixture
def watched(tmp_path: Path) -> Iterator[Watched]:
    """A healthy lab with three hosts and two VMs, its console, and Prometheus."""
    hvc = Hvc(tmp_path)
    (tmp_path / "lab.toml").write_text(patient(LAB.format(port=ports.free(1)[0])))
    done = hvc("up")
    assert done.returncode == Exit.OK, done.stderr
    process = start_console(hvc)
    try:
        console = Console(link_of(process), hvc, process)
        prometheus = Prometheus(tmp_path, console.address)
        try:
            until(prometheus.ready, SOON_S, "a first scrape")
            yield Watched(console, prometheus)
        finally:
            prometheus.stop()
    finally:
        stop_console(process)
        hvc("down", "--purge")


def test_all_series_in_rules_and_panels_exist_and_no_alert_fires(watched: Watched) -> None:
    rules = watched.prometheus.rules()
    assert [rule["health"] for rule in rules if rule["health"] not in ("ok", "unknown")] == []
    dashboard = json.loads((WATCH / "dashboard.json").read_text())
    queries = [target["expr"] for panel in dashboard["panels"] for target in panel.get("targets", ())]
    names = {name for text in (*(rule["query"] for rule in rules), *queries) for name in SERIES.findall(text)}
    assert len(names) > len(rules)
    assert [name for name in sorted(names) if not watched.prometheus.values(f"count({name})")] == []
    for query in queries:
        watched.prometheus.get("query", query=query.replace("$__rate_interval", "1m").replace("$__range", "1h"))
    assert watched.prometheus.firing() == set()


def test_array_and_console_report_the_same_conflict_count(watched: Watched) -> None:
    port = re.search(r"metrics_port = (\d+)", (watched.console.hvc.folder / "lab.toml").read_text())
    assert port is not None
    with urllib.request.urlopen(f"http://127.0.0.1:{port[1]}/metrics") as response:
        match = re.search(r'hvcluster_san_lun_reservation_conflicts_total\{lun="1"\} (\d+)', response.read().decode())
    assert match is not None
    assert watched.prometheus.values('hvcluster_reservation_conflicts_total{lun="1"}') == [float(match[1])]


def test_killed_node_fires_node_down(watched: Watched) -> None:
    with watched.fires_until("ClusterNodeDown", "HyperV-3", ("start", "HyperV-3")):
        watched.done("kill", "HyperV-3")


def test_killed_heartbeat_network_fires_network_down(watched: Watched) -> None:
    with watched.fires_until("ClusterNetworkDown", "Cluster Network A", ("start", "bus-A")):
        watched.done("kill", "bus-A")


def test_unbootable_vm_fires_group_not_online_until_restored(watched: Watched) -> None:
    """The VM's failovers also count as flapping, if the scrapes happen to see enough of them."""
    watched.done("vhd", "export", "D2", "kept.vhd")
    with watched.fires_until(
        "ClusterGroupNotOnline", "D2", ("vm", "restore", "D2", "kept.vhd"), perhaps="ClusterGroupFlapping"
    ):
        watched.done("break", "vm", "D2", "--os-corruption")


def test_foreign_preempt_fires_disk_lost(watched: Watched) -> None:
    """The foreign initiator leaves immediately, so the VM recovers before another alert fires."""
    rows = json.loads(watched.done("get", "reservation", "-o", "json"))
    holder = int(next(row["key"] for row in rows if row["lun"] == 1 and row["reservation_type"]), 16)
    with watched.fires_only("ClusterDiskLost", "D1"):
        asyncio.run(preempt_and_unregister(watched.array(), LunId(1), holder))


async def preempt_and_unregister(array: Address, lun: LunId, holder: int) -> None:
    """Preempt a reservation from a foreign initiator, then unregister."""
    mine = 7
    async with ArraySession(array, "iqn.2026-01.example:foreign", "A") as session:
        for command in (
            PersistentReserveOut(ReserveOut.REGISTER_AND_IGNORE_EXISTING_KEY, service_key=mine),
            PersistentReserveOut(ReserveOut.PREEMPT, mine, holder),
            PersistentReserveOut(ReserveOut.REGISTER, mine, 0),
        ):
            assert (await session.do(lun, command)).status is Status.GOOD


def test_repeated_host_failures_fire_repeated_failovers(watched: Watched) -> None:
    """The alert outlasts those of the hosts. D2 is offline so that it does not fail over too."""
    watched.done("offline", "D2")
    with watched.fires_only("ClusterGroupFlapping", "D1"):
        for _ in range(3):
            owner = json.loads(watched.done("status", "--json", "--wait", "30"))["groups"][0]["owner"]
            watched.done("kill", owner)
            until(functools.partial(owned_elsewhere, watched, owner), SOON_S, f"D1 online away from {owner}")
            watched.done("start", owner)
        watched.done("status", "--wait", "30")
        watched.clears("ClusterNodeDown")


def owned_elsewhere(watched: Watched, owner: str) -> bool:
    """Return True if D1 is online on a node other than `owner`."""
    group = json.loads(watched.console.hvc("status", "--json").stdout)["groups"][0]
    return bool(group["state"] == "ONLINE" and group["owner"] != owner)


async def hide(array: Address, lun: LunId) -> None:
    """Mask a LUN from all nodes, as a storage administrator might by mistake."""
    async with array.channel() as channel:
        for name in ("HyperV-1", "HyperV-2", "HyperV-3"):
            mask = san_pb2.LunMaskRequest(lun=lun, initiator=initiator_name(name))
            assert (await san_pb2_grpc.SanAdminStub(channel).MaskLun(mask, timeout=20)).ok


def test_masked_witness_and_then_lost_quorum_each_fire_only_their_alert(watched: Watched) -> None:
    """Without a witness, dynamic quorum leaves one of the last two nodes with a vote."""

    def voters() -> list[str]:
        nodes = json.loads(watched.console.hvc("status", "--json").stdout)["nodes"]
        return [node["name"] for node in nodes if node["vote"]]

    with watched.fires_only("ClusterWitnessUnavailable", "Cluster Disk 3"):
        asyncio.run(hide(watched.array(), LunId(3)))
    with watched.fires_only("ClusterNodeDown", "HyperV-3"):
        watched.done("kill", "HyperV-3")
    until(lambda: len(voters()) == 1, SOON_S, "dynamic quorum to leave one voter")
    with watched.fires_only("ClusterQuorumLost", "ALERTS"):
        watched.done("kill", *voters())


def test_stopped_lab_fires_not_watched(watched: Watched) -> None:
    with watched.fires_only("ClusterNotWatched", ""):
        watched.done("down")
