"""A generated project with a fourth node, and a second VM that is only in the lab file."""

import asyncio
import filecmp
from collections.abc import Iterator
from pathlib import Path

import aiohttp
import pytest

from frontends.cli import run as hvc
from orchestrator.clients.probe import Probe
from orchestrator.driver.compose import Compose, remove
from orchestrator.observe.observer import Observer
from tests.docker import engine

PROJECT = f"{engine.PREFIX}-four"
WAIT_S = 40.0
VOLUME_AND_VM = """
[[lun]]
id = 3
size = "16 GiB"

[[volume]]
name = "Volume1"
lun = 3

[[vm]]
name = "D2"
volume = "Volume1"
size = "1 GiB"
owner = "HyperV-4"
"""

pytestmark = [pytest.mark.system, pytest.mark.needs("docker")]


@pytest.fixture
def project(image: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Write the project's files, and remove the project afterwards."""
    lab = engine.patient_lab(tmp_path)
    lab.write_text(lab.read_text() + '[[node]]\nname = "HyperV-4"\n')
    assert hvc(["new", "compose", str(lab), "--destination", str(tmp_path / "compose.yaml")]) == 0
    lab.write_text(lab.read_text() + VOLUME_AND_VM)
    monkeypatch.setenv("COMPOSE_FILE", str(tmp_path / "compose.yaml"))
    yield
    asyncio.run(remove(PROJECT))


def up() -> None:
    """Start the project and wait until its VMs are served."""
    engine.compose(PROJECT, "up", "-d", "--no-build", "--wait", "--wait-timeout", "120")


async def written() -> tuple[int, int]:
    """Write to D2 briefly, and return its record count and its owner."""
    driver = Compose(PROJECT)
    async with Observer(driver) as observer:
        snapshot = await observer.snapshot(retry=True)
        assert not snapshot.unhealthy()
        group = snapshot.group("D2")
        assert group is not None
        async with Probe({"D2": (await driver.addresses()).vms["D2"]}) as probe:
            assert await probe.until_acknowledged("D2", 0.0, WAIT_S)
            await probe.pause()
            assert (await probe.verify("D2")).problems == ()
        there = (await driver.addresses()).vms["D2"]
        async with aiohttp.ClientSession() as session, session.get(f"http://{there}/") as response:
            return (await response.json())["sequence"], group.owner


def test_four_node_project_keeps_data_after_compose_down(project: None) -> None:
    """Nodes also run as a non-root user, with a read-only root file system."""
    up()
    before, owner = asyncio.run(written())
    if owner != 4:  # HyperV-4 may have started too late to get its VM
        engine.compose(PROJECT, "exec", "-T", "orchestrator", "hvc", "move", "D2", "--to", "HyperV-4")
        before, owner = asyncio.run(written())
    assert owner == 4
    assert engine.compose(PROJECT, "exec", "-T", "hyperv-4", "id", "-u").strip() != "0"
    engine.compose(PROJECT, "exec", "-T", "hyperv-4", "touch", "/written", status=1)
    engine.compose(PROJECT, "down")
    up()
    after, _ = asyncio.run(written())
    assert after > before > 0


def test_exported_volume_is_imported_beside_its_original(project: None, tmp_path: Path) -> None:
    """The copy has this lab's id, like one from any other project whose lab has the same name."""
    up()
    asyncio.run(written())
    file = str(tmp_path / "volume1.lun")
    for command in (
        ("offline", "D2"),
        ("lun", "export", "Volume1", file),
        ("lun", "import", file, "--lun", "7"),
        ("add", "volume", "7"),
        ("vhd", "export", "D2", str(tmp_path / "original.raw")),
        ("vhd", "export", "C:/ClusterStorage/Volume2/D2/D2.vhd", str(tmp_path / "copy.raw")),
        ("remove", "volume", "Volume2"),
        ("lun", "format", "7", "--force"),
    ):
        assert hvc([*command, "--compose", "--project", PROJECT]) == 0
    assert filecmp.cmp(tmp_path / "original.raw", tmp_path / "copy.raw", shallow=False)
