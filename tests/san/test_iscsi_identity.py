"""The addresses and serial numbers that the array gives to initiators."""

import asyncio
import contextlib
from pathlib import Path

import pytest

from runtime.process import logs
from runtime.process.config import TARGET_NAME
from san.iscsi.portal import Portals
from san.target.backing_store import Media
from san.target.command_journal import CommandJournal
from san.target.driver import Target
from tests.san.san_process import LUN, array
from tests.support.programs import run

pytestmark = pytest.mark.system


async def identifiers(folder: Path) -> list[str]:
    """Start the folder's array, and return its LUN's serial number page."""
    await asyncio.to_thread(folder.mkdir, exist_ok=True)
    async with array(folder, iscsi=True) as san:
        url = f"iscsi://127.0.0.1:{san.iscsi_port}/{TARGET_NAME}/{LUN}"
        return (await run("iscsi-inq", "-i", "a", "-e", "1", "-c", "128", url)).splitlines()


@pytest.mark.needs("iscsi-inq")
async def test_serial_number_differs_between_arrays_and_survives_a_restart(tmp_path: Path) -> None:
    first = await identifiers(tmp_path / "first")
    assert await identifiers(tmp_path / "second") != first
    assert await identifiers(tmp_path / "first") == first


@pytest.mark.needs("iscsi-ls")
async def test_discovery_on_a_wildcard_address_names_the_address_that_was_reached(tmp_path: Path) -> None:
    async with contextlib.AsyncExitStack() as cleanup:
        media = cleanup.enter_context(contextlib.closing(Media(tmp_path, power_loss_safe=False)))
        target = Target(media, cleanup.enter_context(contextlib.closing(CommandJournal(tmp_path))))
        portals = Portals(target, TARGET_NAME, None, bool, logs.OncePerSender(logs.get()), unit_id=media.unit_id)
        cleanup.push_async_callback(portals.close, "the test has ended")
        port = await portals.serve("0.0.0.0", 0)  # the array has no LUNs
        for host in ("127.0.0.1", "127.0.0.7"):
            assert f"Portal:{host}:{port},1" in await run("iscsi-ls", f"iscsi://{host}:{port}")
