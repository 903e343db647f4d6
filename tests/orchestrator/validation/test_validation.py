"""Tests for cluster validation: what passes, warns and fails, and that the cluster's own disks are left alone."""

import html.parser
from collections.abc import AsyncIterator
from pathlib import Path
from signal import SIGKILL

import pytest

from hvcluster.v1 import san_pb2
from model.cluster.definition import initiator_name
from model.cluster.networks import DEFAULT_NETWORKS, Adapter
from model.cluster.properties import Properties
from model.cluster.settings import ClusterSettings
from model.cluster.vocabulary import GroupState, NodeId, NodeState, PathName
from model.errors import Failure
from model.lab import lab_file
from model.lab.template import render
from model.storage.scsi import GOOD, PersistentReserveOut, ReservationType, ReserveOut
from model.values import replace
from orchestrator.driver.driver import Address
from orchestrator.driver.initiator import ArraySession
from orchestrator.driver.state import ProcessState
from orchestrator.observe.snapshot import Snapshot
from orchestrator.validation import configuration, html_report, hyper_v, run, storage
from orchestrator.validation.report import (
    Category,
    CheckStatus,
    ReportLine,
    ValidationResult,
    ValidationRun,
    as_json,
    failed,
    ok,
    skipped,
    warning,
)
from orchestrator.validation.scratch_disks import PREFIX, Scratch, is_left_over, scratch
from tests.orchestrator.observe.routed_snapshots import HEALTHY, with_routes
from tests.san.san_process import SanProcess, array
from tests.support.snapshots import with_node

DEFINITION = lab_file.parse(render("HVCLUSTER", "x")).definition("c0ffee")
ON_DISKS = [test for test in run.TESTS if test.disks is not None]


def outcome(lines: list[ReportLine]) -> CheckStatus:
    """Return the status of a test with these lines."""
    return ValidationResult(Category.SYSTEM, "a test", tuple(lines)).outcome


@pytest.fixture
async def san(tmp_path: Path) -> AsyncIterator[SanProcess]:
    """A private array process."""
    async with array(tmp_path) as made:
        yield made


def where(san: SanProcess) -> Address:
    """Return the array's address."""
    return Address("127.0.0.1", san.port)


async def luns(san: SanProcess) -> list[int]:
    """Return the numbers of all LUNs."""
    return [row.lun for row in (await san.admin().ListLuns(san_pb2.LunListRequest(), timeout=20)).luns]


@pytest.mark.system
@pytest.mark.conforms("validation")
@pytest.mark.parametrize("paths", [(PathName("A"),), (PathName("A"), PathName("B"))])
async def test_conforming_array_passes_every_storage_test(san: SanProcess, paths: tuple[PathName, ...]) -> None:
    definition = replace(DEFINITION, paths=paths)
    before = await luns(san)
    async with scratch(san.admin(), where(san), definition) as disks:
        assert disks.luns == (255, 254), "the highest numbers stay clear of a lab file's LUNs"
        assert len(await luns(san)) == len(before) + len(disks.luns)
        for test in ON_DISKS:
            assert test.disks is not None
            lines = await test.disks(disks)
            assert outcome(lines) is not CheckStatus.FAILED, [
                line for line in lines if line.outcome is CheckStatus.FAILED
            ]
            assert len(lines) >= len(disks.hosts)
    assert await luns(san) == before, "the scratch disks are deleted"


@pytest.mark.system
@pytest.mark.conforms("validation")
async def test_foreign_reservation_fails_the_storage_tests(san: SanProcess) -> None:
    foreign = "iqn.2026-01.example:foreign"
    async with scratch(san.admin(), where(san), DEFINITION) as disks:
        lun = disks.luns[0]
        mask = san_pb2.LunMaskRequest(lun=lun, initiator=foreign)
        assert (await san.admin().UnmaskLun(mask, timeout=20)).ok
        async with ArraySession(where(san), foreign, "A") as session:
            register = PersistentReserveOut(ReserveOut.REGISTER_AND_IGNORE_EXISTING_KEY, service_key=7)
            exclusive = ReservationType.EXCLUSIVE_ACCESS
            assert await session.do(lun, register) == GOOD
            assert await session.do(lun, PersistentReserveOut(ReserveOut.RESERVE, 7, type=exclusive)) == GOOD
            for test in (storage.reservation, storage.arbitration, storage.latency):
                assert await session.do(lun, register) == GOOD
                await session.do(lun, PersistentReserveOut(ReserveOut.RESERVE, 7, type=exclusive))
                lines = await test(disks)
                assert outcome(lines) is CheckStatus.FAILED
                assert any("RESERVATION CONFLICT" in line.text for line in lines if line.outcome is CheckStatus.FAILED)


@pytest.mark.system
async def test_dead_array_fails_the_storage_tests_without_hanging(san: SanProcess) -> None:
    async with scratch(san.admin(), where(san), DEFINITION) as disks:
        await san.end(SIGKILL)
        lines = await storage.failover(disks)
    assert outcome(lines) is CheckStatus.FAILED
    assert all("no response" in line.text for line in lines if line.outcome is CheckStatus.FAILED)


@pytest.mark.system
async def test_luns_of_an_interrupted_validation_are_removed(san: SanProcess) -> None:
    admin = san.admin()
    assert (await admin.CreateLun(san_pb2.LunCreateRequest(lun=200, blocks=8), timeout=20)).ok
    assert (await admin.UnmaskLun(san_pb2.LunMaskRequest(lun=200, initiator=f"{PREFIX}x"), timeout=20)).ok
    assert (await admin.CreateLun(san_pb2.LunCreateRequest(lun=201, blocks=8), timeout=20)).ok
    async with scratch(admin, where(san), DEFINITION):
        assert 200 not in await luns(san)
    assert await luns(san) == [2, 201], "a LUN without initiators is not a leftover"
    assert not is_left_over(san_pb2.LunRow(lun=1, initiators=[initiator_name("HyperV-1"), f"{PREFIX}x"]), ())
    assert not is_left_over(san_pb2.LunRow(lun=1), ())


@pytest.mark.system
async def test_two_validations_at_once_keep_their_own_scratch_disks(san: SanProcess) -> None:
    async with scratch(san.admin(), where(san), DEFINITION) as first:
        async with scratch(san.admin(), where(san), DEFINITION) as second:
            assert set(first.luns).isdisjoint(second.luns)
            assert outcome(await storage.simultaneous(second)) is CheckStatus.SUCCESS
        assert outcome(await storage.simultaneous(first)) is CheckStatus.SUCCESS
    assert await luns(san) == [2]


@pytest.mark.system
async def test_single_node_is_tested_against_a_second_host(san: SanProcess) -> None:
    alone = replace(DEFINITION, nodes=DEFINITION.nodes[:1])
    async with scratch(san.admin(), where(san), alone) as disks:
        assert isinstance(disks, Scratch)
        assert [host.name for host in disks.hosts] == ["HyperV-1", "a-second-host"]
        assert outcome(await storage.multiple(disks)) is CheckStatus.SUCCESS


@pytest.mark.system
async def test_rejected_login_reports_the_reason(san: SanProcess) -> None:
    with pytest.raises(Failure, match="cannot log in"):
        await ArraySession(where(san), " no good name ", "A").__aenter__()


def test_healthy_lab_passes_the_snapshot_tests() -> None:
    for test in (
        configuration.networks,
        configuration.communication,
        configuration.system,
        configuration.settings,
        configuration.same_database,
    ):
        assert outcome(test(HEALTHY)) is CheckStatus.SUCCESS, test
    assert outcome(configuration.quorum(HEALTHY)) is CheckStatus.WARNING, "no node holds the witness"


@pytest.mark.conforms("validation")
def test_missing_route_warns_and_unreachable_pair_fails() -> None:
    half = configuration.communication(with_routes(("B",), ("A", "B"), ("A", "B")))
    assert outcome(half) is CheckStatus.WARNING
    assert "HyperV-1 receives no heartbeats from HyperV-2 on Cluster Network A" in [line.text for line in half]
    one_way = with_routes((), ("A", "B"), ("A", "B"))
    assert outcome(configuration.communication(one_way)) is CheckStatus.WARNING, (
        "the other nodes still receive its heartbeats"
    )
    unresponsive = replace(HEALTHY, replies={n: a for n, a in HEALTHY.replies.items() if n != 3})
    assert outcome(configuration.communication(unresponsive)) is CheckStatus.FAILED
    assert any("HyperV-3 is not responding" in line.text for line in configuration.services(unresponsive))
    none = with_routes((), (), ())
    assert "HyperV-1 and HyperV-2 cannot communicate on any network" in [
        line.text for line in configuration.communication(none)
    ]
    assert outcome(configuration.networks(none)) is CheckStatus.FAILED
    alone = replace(HEALTHY, replies={NodeId(1): HEALTHY.replies[NodeId(1)]})
    assert configuration.communication(alone)[0].outcome is CheckStatus.NOT_APPLICABLE


def test_evicted_node_is_not_tested() -> None:
    seen = with_routes(("A", "B"), ("A", "B"), ())
    replies = {node: with_node(view, 3, outside=True, state=NodeState.DOWN) for node, view in seen.replies.items()}
    seen = replace(seen, replies=replies | {NodeId(3): replace(replies[NodeId(3)], term=1)})
    gone = replace(
        seen,
        replies={n: a for n, a in seen.replies.items() if n != 3},
        members=tuple(replace(m, state=ProcessState.DEAD) if m.node == 3 else m for m in seen.members),
    )
    for test in (
        configuration.processes,
        configuration.networks,
        configuration.communication,
        configuration.services,
        configuration.same_database,
    ):
        assert outcome(test(seen)) is CheckStatus.SUCCESS, test
        assert outcome(test(gone)) is CheckStatus.SUCCESS, test


def test_disks_in_use_are_skipped_and_masked_disks_fail() -> None:
    group, everyone = HEALTHY.replies[NodeId(2)].groups[0], [initiator_name(f"HyperV-{n}") for n in (1, 2, 3)]
    assert group.state is GroupState.ONLINE
    rows = (
        san_pb2.LunRow(lun=1, initiators=everyone),
        san_pb2.LunRow(lun=2, initiators=everyone),
        san_pb2.LunRow(lun=9),
    )
    lines = configuration.potential_disks(replace(HEALTHY, luns=rows))
    assert outcome(lines) is CheckStatus.SUCCESS
    left_alone = [line.text for line in lines if line.outcome is CheckStatus.NOT_APPLICABLE]
    assert left_alone == [
        "LUN 1 is not tested: it is the cluster's witness",
        "LUN 2 is not tested: the online role D1 is using it",
    ]
    masked = (rows[0], san_pb2.LunRow(lun=2, initiators=everyone[:2]))
    lines = configuration.potential_disks(replace(HEALTHY, luns=masked))
    assert [line.text for line in lines if line.outcome is CheckStatus.FAILED] == ["LUN 2 (D1) is masked from HyperV-3"]
    assert outcome(configuration.disks(replace(HEALTHY, luns=None))) is CheckStatus.FAILED


def test_inconsistent_properties_fail() -> None:
    broken = replace(DEFINITION, properties=Properties(dynamic_quorum=False, guest_disk_timeout_ms=1000))
    lines = configuration.settings(replace(HEALTHY, definition=broken))
    assert len([line for line in lines if line.outcome is CheckStatus.FAILED]) == 2


def test_unresponsive_lab_passes_no_test_that_needs_a_reply() -> None:
    empty = Snapshot(DEFINITION, {})
    for test in run.TESTS:
        if test.snapshot is not None and test.snapshot not in (
            configuration.system,
            configuration.processes,
            configuration.settings,
        ):
            worst = outcome(test.snapshot(empty))
            assert worst in (CheckStatus.FAILED, CheckStatus.WARNING, CheckStatus.NOT_APPLICABLE), test.name


def test_select_filters_by_category_or_name() -> None:
    assert run.select((), ()) == run.TESTS
    assert {test.category for test in run.select(("storage",), ())} == {Category.STORAGE}
    only = run.select(("Storage",), ("validate disk failover",))
    assert "Validate Disk Failover" not in [test.name for test in only]
    assert len({test.name for test in run.TESTS}) == len(run.TESTS)
    for test in run.TESTS:
        assert (test.snapshot is None) + (test.disks is None) + (not test.reason) == 2, test.name


class _Page(html.parser.HTMLParser):
    """Collects the tags, links and text of a page."""

    def __init__(self) -> None:
        super().__init__()
        self.tags: list[str] = []
        self.links: list[str] = []
        self.text = ""

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.tags.append(tag)
        self.links += [value or "" for name, value in attrs if name in ("src", "href")]

    def handle_data(self, data: str) -> None:
        self.text += data


@pytest.mark.conforms("validation")
def test_html_report_is_self_contained_and_escaped() -> None:
    lines = (ok("fine"), warning("<b>odd</b>"), failed("bad & worse"), skipped("not here"))
    found = ValidationRun(
        "HV<1>", "ws2012r2", "2026-05-31 14:00:00", (ValidationResult(Category.STORAGE, "Validate X", lines),)
    )
    text = html_report.render(found)
    read = _Page()
    read.feed(text)
    assert not {"script", "link", "img", "b"} & set(read.tags)
    assert all(link.startswith("#") for link in read.links)
    for word in ("HV<1>", "<b>odd</b>", "bad & worse", "The cluster has failed validation."):
        assert word in read.text
    assert not found.passed
    assert as_json(found)["counts"] == {"Success": 0, "Warning": 0, "Failed": 1, "Not applicable": 0}


@pytest.mark.parametrize(
    ("lines", "expected"),
    [
        ((), CheckStatus.SUCCESS),
        ((skipped("x"),), CheckStatus.NOT_APPLICABLE),
        ((skipped("x"), ok("y")), CheckStatus.SUCCESS),
        ((ok("y"), warning("z")), CheckStatus.WARNING),
        ((failed("w"), warning("z")), CheckStatus.FAILED),
    ],
)
def test_status_of_a_test_is_that_of_its_worst_line(lines: tuple[ReportLine, ...], expected: CheckStatus) -> None:
    finding = ValidationResult(Category.STORAGE, "x", lines)
    assert finding.outcome is expected
    assert ValidationRun("C", "p", "t", (finding,)).passed == (expected is not CheckStatus.FAILED)


def test_hosts_that_differ_get_warnings_with_remedies() -> None:
    """The first host has the newest processor, and the second lacks the VMs' switch."""
    first, second, *others = DEFINITION.nodes
    nodes = (replace(first, processor_generation=1), replace(second, missing_switches=("LAN",)), *others)
    vm = replace(DEFINITION.groups[0], vm=replace(DEFINITION.groups[0].vm, network="LAN"))
    snapshot = replace(HEALTHY, definition=replace(DEFINITION, nodes=nodes, groups=(vm,)))
    assert outcome(hyper_v.virtual_machines(HEALTHY)) is CheckStatus.SUCCESS
    assert outcome(hyper_v.processors(snapshot)) is CheckStatus.WARNING
    switch, processor = (line.text for line in hyper_v.virtual_machines(snapshot))
    assert "New-VMSwitch" in switch
    assert "Set-VMProcessor" in processor


@pytest.mark.parametrize(
    ("adapter", "limit", "flaws"),
    [
        (Adapter("NIC"), 0, ["share the one cable of NIC", "with unlimited live migrations"]),
        (Adapter("NIC", cables=2), 0, ["with unlimited live migrations"]),
        (Adapter("NIC", cables=2), 10**8, []),
    ],
)
def test_heartbeats_on_one_adapter_get_a_warning(adapter: Adapter, limit: int, flaws: list[str]) -> None:
    networks = tuple(replace(network, adapter=adapter, migration_bytes_per_s=limit) for network in DEFAULT_NETWORKS)
    converged = replace(HEALTHY.definition, settings=ClusterSettings(networks=networks, declared_networks=networks))
    lines = configuration.networks(replace(HEALTHY, definition=converged))
    warnings = [line.text for line in lines if line.outcome is CheckStatus.WARNING]
    assert all(flaw in text for flaw, text in zip(flaws, warnings, strict=True))
