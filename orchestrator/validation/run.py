"""List, select and run the validation tests.

Tests are listed in report order. A test that cannot run fails and reports why, and the other tests still run.
"""

import time
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass, field
from typing import Final

from model.errors import Failure
from orchestrator.driver.driver import Driver
from orchestrator.observe.observer import Observer
from orchestrator.observe.snapshot import Snapshot

from . import configuration, hyper_v, sites, storage
from .report import Category, ReportLine, ValidationResult, ValidationRun, failed, skipped
from .scratch_disks import Scratch, scratch

OnSnapshot = Callable[[Snapshot], list[ReportLine]]
OnDisks = Callable[[Scratch], Awaitable[list[ReportLine]]]


@dataclass(frozen=True, slots=True)
class Test:
    """A validation test. Exactly one of `snapshot`, `disks` and `reason` (why the test does not apply) is set."""

    __test__ = False  # keep pytest from collecting this class

    category: Category
    name: str
    snapshot: OnSnapshot | None = None
    disks: OnDisks | None = None
    reason: str = field(default="")

    @property
    def needs_cluster(self) -> bool:
        """Whether the test does not apply to bare hosts."""
        return self.category is Category.CONFIGURATION or self.snapshot is configuration.same_database


_S: Final = Category.STORAGE
TESTS: Final[tuple[Test, ...]] = (
    Test(Category.INVENTORY, "List Running Processes", configuration.processes),
    Test(Category.INVENTORY, "List System Information", configuration.system),
    Test(Category.INVENTORY, "List Host Bus Adapters", configuration.paths),
    Test(Category.CONFIGURATION, "List Clustered Roles", configuration.roles),
    Test(Category.CONFIGURATION, "Validate Resource Status", configuration.resources),
    Test(Category.CONFIGURATION, "Validate Quorum Configuration", configuration.quorum),
    Test(Category.CONFIGURATION, "Validate Site Failure", sites.site_loss),
    Test(Category.HYPER_V, "Validate Matching Processor Manufacturers", hyper_v.processors),
    Test(Category.HYPER_V, "Validate Virtual Machine Compatibility", hyper_v.virtual_machines),
    Test(Category.NETWORK, "Validate Cluster Network Configuration", configuration.networks),
    Test(Category.NETWORK, "Validate Network Communication", configuration.communication),
    Test(_S, "List All Disks", configuration.disks),
    Test(_S, "List Potential Cluster Disks", configuration.potential_disks),
    Test(_S, "Validate CSV Network Bindings", reason="CSV networks and settings are not emulated"),
    Test(_S, "Validate CSV Settings", reason="CSV networks and settings are not emulated"),
    Test(_S, "Validate Disk Access Latency", disks=storage.latency),
    Test(_S, "Validate Disk Arbitration", disks=storage.arbitration),
    Test(_S, "Validate Disk Failover", disks=storage.failover),
    Test(_S, "Validate File System", reason="a LUN holds a VHD directly, without a file system"),
    Test(_S, "Validate Microsoft MPIO-based disks", reason="nodes manage their paths without MPIO"),
    Test(_S, "Validate Multiple Arbitration", disks=storage.multiple),
    Test(_S, "Validate SCSI device Vital Product Data (VPD)", reason="this test is not emulated"),
    Test(_S, "Validate SCSI-3 Persistent Reservation", disks=storage.reservation),
    Test(_S, "Validate Simultaneous Failover", disks=storage.simultaneous),
    Test(_S, "Validate Storage Spaces Persistent Reservation", reason="storage pools are not emulated"),
    Test(Category.SYSTEM, "Validate Required Services", configuration.services),
    Test(Category.SYSTEM, "Validate Cluster Database Agreement", configuration.same_database),
    Test(Category.SYSTEM, "Validate Cluster Service and Driver Settings", configuration.settings),
)


def select(include: Iterable[str], ignore: Iterable[str]) -> tuple[Test, ...]:
    """Return the tests in `include` (all, if it is empty) but not in `ignore`. Both hold test or category names."""
    only, without = {name.lower() for name in include}, {name.lower() for name in ignore}
    return tuple(test for test in TESTS if (not only or _names_of(test) & only) and not _names_of(test) & without)


def _names_of(test: Test) -> set[str]:
    return {test.category.value.lower(), test.name.lower()}


def names() -> list[str]:
    """Return the category and test names that `select` accepts."""
    return [*(category.value for category in Category), *(test.name for test in TESTS)]


async def validate(
    driver: Driver, tests: Iterable[Test], on_result: Callable[[ValidationResult], None]
) -> ValidationRun:
    """Run tests on a lab and call `on_result` for each result. A problem in the lab fails a test but never raises."""
    chosen = tuple(tests)
    findings: list[ValidationResult] = []
    when = time.strftime("%Y-%m-%d %H:%M:%S", time.gmtime())
    async with Observer(driver) as observer:
        snapshot = await observer.poll_all()
        on_disks = await _on_disks(observer, [test for test in chosen if test.disks is not None])
        for test in chosen:
            if snapshot.definition.bare and test.needs_cluster:
                lines = [skipped("the hosts are not in a cluster")]
            elif test.snapshot is not None:
                lines = test.snapshot(snapshot)
            elif test.disks is not None:
                lines = on_disks[test.name]
            else:
                lines = [skipped(test.reason)]
            findings.append(ValidationResult(test.category, test.name, tuple(lines)))
            on_result(findings[-1])
    definition = driver.definition
    return ValidationRun(definition.name, definition.properties.profile, when, tuple(findings))


async def _on_disks(observer: Observer, tests: list[Test]) -> dict[str, list[ReportLine]]:
    """Run the storage tests on one set of scratch disks. Return the lines of each test by name."""
    found: dict[str, list[ReportLine]] = {}
    if not tests:
        return found
    try:
        address = await observer.san_address()
        async with scratch(observer.san_stub(address), address, observer.driver.definition) as disks:
            for test in tests:
                assert test.disks is not None, "the caller passes only storage tests"
                found[test.name] = await test.disks(disks)
    except Failure as error:
        found |= {test.name: [failed(error.text)] for test in tests if test.name not in found}
    return found
