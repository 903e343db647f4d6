"""A host joins a running lab, and no other process restarts."""

import asyncio
from pathlib import Path

import pytest

from frontends.cli.lab.edits import EditRequest, LocalEditor
from model import operations as op
from model.cluster.vocabulary import NodeId
from model.lab import lab_file
from orchestrator.driver.driver import Driver
from orchestrator.driver.local import Local
from orchestrator.driver.state import LabDir
from orchestrator.launch import launcher
from orchestrator.observe.observer import Observer
from orchestrator.operate.operations import perform
from tests.support.timing import TIMEOUT_S, patient

pytestmark = pytest.mark.system

LAB = """
cluster = {{ name = "GROWING", profile = "ws2016", timing = "lab" }}
network = {{ secure = {secure} }}
buses = {{ kind = "{broker}" }}
witness = {{ kind = "{witness}" }}
node = [{{ name = "One" }}, {{ name = "Two" }}]
lun = [{{ id = 2, size = "64MiB" }}]
volume = [{{ name = "Volume1", lun = 2 }}]
vm = [{{ name = "D1", volume = "Volume1", owner = "One", memory_mb = 32, boot_delay_ms = 0 }}]
"""
NEW = NodeId(3)


async def apply(driver: Local, text: str) -> Driver:
    editor = LocalEditor(lab_file.parse(patient(text)), Path("lab.toml"), driver.directory, EditRequest(), TIMEOUT_S)
    return await editor.apply(driver)


async def add_host_and_remove_another(driver: Local, text: str) -> None:
    async with Observer(driver) as observer:
        before = await observer.until_healthy(TIMEOUT_S)
    text = text.replace('{ name = "Two" }', '{ name = "Two" }, { name = "New", site = "Paris" }')
    async with Observer(await apply(driver, text)) as observer:
        await perform(observer, op.Move("D1", "New", type="live"))
        grown = await observer.until_healthy(TIMEOUT_S)
    assert [group.owner for group in grown.groups] == [NEW]
    assert [node.incarnation for node in grown.nodes[:2]] == [node.incarnation for node in before.nodes]
    assert set(before.members) < set(grown.members), "every process still has its pid"

    text = text.replace('{ name = "One" }, ', "").replace('owner = "One", ', "")
    async with Observer(await apply(Local(driver.directory), text)) as observer:
        shrunk = await observer.until_healthy(TIMEOUT_S)
        assert [(host.name, host.site) for host in shrunk.definition.nodes] == [("Two", ""), ("New", "Paris")]
        await observer.driver.kill("Two")  # the new host then needs the witness
        await observer.until(lambda now: now.has_leader and now.witness_holder == "New", "the witness", TIMEOUT_S)


@pytest.mark.parametrize(
    ("secure", "broker", "witness"),
    [
        ("false", "embedded", "cloud"),
        ("true", "embedded", "cloud"),
        pytest.param("true", "mosquitto", "file-share", marks=pytest.mark.needs("mosquitto")),
    ],
)
def test_new_host_takes_a_vm_and_replaces_an_old_one(tmp_path: Path, secure: str, broker: str, witness: str) -> None:
    text = LAB.format(secure=secure, broker=broker, witness=witness)
    lab = lab_file.parse(patient(text))

    async def run() -> None:
        async with launcher.tied(lab, LabDir(tmp_path / lab.name)) as driver:
            await add_host_and_remove_another(driver, text)

    asyncio.run(run())
