"""`hvc kill`, `start`, `cut` and `heal` of a site or rack, against a driver that records its calls."""

from typing import cast

import pytest

from model.errors import Exit, Failure
from model.scenario.faults import DegradeLinks
from orchestrator.driver.driver import Driver, StartMode
from orchestrator.operate.faults import injection
from tests.orchestrator.driver.recording_driver import RecordingDriver


@pytest.fixture
def lab(monkeypatch: pytest.MonkeyPatch) -> RecordingDriver:
    return RecordingDriver(monkeypatch)


async def test_site_is_killed_with_its_witness_and_array(lab: RecordingDriver) -> None:
    """Case is ignored, and the suggested command is quoted."""
    done = await injection.kill(cast("Driver", lab), "SITE:new york")
    assert (lab.dead, done.command) == ({"A1", "A2", "san", "witness"}, "hvc start 'site:New York'")
    with pytest.raises(Failure, match="nothing is running in"):
        await injection.kill(cast("Driver", lab), "site:New York")
    await injection.start(cast("Driver", lab), "site:New York")
    assert lab.dead == set()


async def test_heal_undoes_the_cut_of_a_site_and_keeps_other_cuts(lab: RecordingDriver) -> None:
    """A dead node is cut off when it starts."""
    driver = cast("Driver", lab)
    lab.dead = {"A2"}
    await injection.cut(driver, "B", ["network"])
    await injection.cut(driver, "site:New York")
    await injection.start(driver, "site:New York")
    assert lab.faults_at("A1") == lab.faults_at("A2") == {"route:B cut"}
    assert lab.faults_at("B") == {"witness cut", "array cut", "network cut"}
    await injection.heal(driver, "site:New York")
    assert [lab.faults_at(name) for name in ("A1", "A2", "B")] == [set(), set(), {"network cut"}]


async def test_link_between_sites_carries_storage_and_the_witness(lab: RecordingDriver) -> None:
    await injection.inject(DegradeLinks("site:rome", ("site:new york",), delay="5ms"), cast("Driver", lab))
    assert lab.faults_at("B") == {f"{link} delay 5 ms (each way)" for link in ("route", "array", "witness")}
    assert not lab.faults_at("A1")


@pytest.mark.parametrize(
    ("name", "links", "status"),
    [
        ("site:Paris", (), Exit.NOT_FOUND),
        ("site:Rome", ("site:Rome",), Exit.NOT_FOUND),
        ("site:Rome", ("bus",), Exit.USAGE),
        ("rack:R", ("site:New York",), Exit.USAGE),
        ("B", (), Exit.USAGE),
    ],
)
async def test_invalid_cut_changes_nothing(
    lab: RecordingDriver, name: str, links: tuple[str, ...], status: Exit
) -> None:
    """Only a site has a link to another site, and a node needs the names of its links."""
    with pytest.raises(Failure) as raised:
        await injection.cut(cast("Driver", lab), name, links)
    assert (raised.value.status, lab.link_store.read().rules) == (status, ())


async def test_quorum_cannot_be_forced_on_a_site(lab: RecordingDriver) -> None:
    """Forced quorum makes one node's database authoritative, so the operator must choose the node."""
    with pytest.raises(Failure, match="one of its nodes"):
        await injection.start(cast("Driver", lab), "site:Rome", StartMode.FORCE_QUORUM)


@pytest.mark.parametrize(("name", "links"), [("site:Rome", ()), ("B", ("bus", "array"))])
async def test_second_cut_or_heal_says_that_nothing_changed(
    lab: RecordingDriver, name: str, links: tuple[str, ...]
) -> None:
    driver = cast("Driver", lab)
    for action in (injection.cut, injection.heal):
        assert "nothing changed" not in (await action(driver, name, links)).text
        assert "nothing changed" in (await action(driver, name, links)).text
