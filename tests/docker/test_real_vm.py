"""A real VM in containers, through a live migration and `docker kill`."""

import asyncio
import contextlib
from collections.abc import Iterator
from pathlib import Path

import pytest

from frontends.cli import run as hvc
from model import operations as op
from orchestrator.driver.compose import Compose, docker, remove
from orchestrator.observe.observer import Observer
from orchestrator.operate.faults import injection
from orchestrator.operate.operations import perform
from tests.docker import engine
from tests.echo_guest import ECHO_IMAGE

PROJECT = f"{engine.PREFIX}-real"
WAIT_S = 120.0
REAL_VM = """
[[lun]]
id = 3
size = "64 MiB"

[[vm]]
name = "DB"
lun = 3
image = "echo.raw"
memory_mb = 32
ports = [7]
"""

pytestmark = [pytest.mark.system, pytest.mark.needs("docker")]


@pytest.fixture
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Run the project with the echo guest, from an image of its own, and with a detection time of 6 s."""
    image = tmp_path / "echo.raw"
    image.write_bytes(ECHO_IMAGE)
    image.chmod(0o644)
    lab = engine.patient_lab(tmp_path)
    lab.write_text(lab.read_text().replace("threshold = 40", "threshold = 60") + REAL_VM)
    monkeypatch.delenv("HVC_IMAGE", raising=False)
    monkeypatch.chdir(tmp_path)
    for name, value in engine.FREE_PORTS.items():
        monkeypatch.setenv(name, value)
    try:
        assert hvc(["up", "--compose", "--trust", "--project", PROJECT]) == 0
        yield
    finally:
        asyncio.run(remove(PROJECT))


async def echo(connection: tuple[asyncio.StreamReader, asyncio.StreamWriter], data: bytes) -> bytes:
    connection[1].write(data)
    return await asyncio.wait_for(connection[0].readexactly(len(data)), WAIT_S)


async def test_real_vm_keeps_its_connection_in_a_move_and_its_address_after_a_kill(
    project: None, capsys: pytest.CaptureFixture[str]
) -> None:
    driver = Compose(PROJECT)
    published = int(engine.compose(PROJECT, "port", "switch", "18081").rpartition(":")[2])
    async with Observer(driver) as observer:
        snapshot = await observer.until_healthy(WAIT_S)
        vm = snapshot.group("DB")
        assert vm is not None
        assert (await driver.addresses()).ports["DB"][7].port == 18081
        target = next(node.name for node in driver.definition.nodes if node.id != vm.owner)

        connection = await asyncio.open_connection("127.0.0.1", published)
        with contextlib.closing(connection[1]):
            assert await echo(connection, b"before") == b"before"
            await perform(observer, op.Move("DB", target))
            assert await echo(connection, b"moved") == b"moved"

            await injection.kill(driver, target)
            with contextlib.suppress(ConnectionResetError):  # Docker's proxy may turn the reset into an end of file
                assert await asyncio.wait_for(connection[0].read(), WAIT_S) == b""

        connection = await asyncio.open_connection("127.0.0.1", published)
        with contextlib.closing(connection[1]):
            assert await echo(connection, b"booted") == b"booted"

            # A cable that is plugged in again loses no TCP connection.
            vm = (await observer.snapshot()).group("DB")
            assert vm is not None
            cable = (f"{PROJECT}_clients", f"{PROJECT}-{driver.definition.node_name(vm.owner).lower()}-1")
            await docker("network", "disconnect", *cable)
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(echo(connection, b"late"), 3)
            await docker("network", "connect", *cable)
            assert await asyncio.wait_for(connection[0].readexactly(4), WAIT_S) == b"late"

    assert await asyncio.to_thread(hvc, ["down", "--compose", "--project", PROJECT]) == 0
    assert "DB was turned off, not shut down" in capsys.readouterr().err  # the echo guest ignores the power button
