"""The heartbeat of a Linux guest with the QEMU guest agent. The first run builds the PostgreSQL image."""

from pathlib import Path

import pytest

from model.cluster.vocabulary import GuestHeartbeat, VmHealth
from model.lab import lab_file
from orchestrator.disks import images
from orchestrator.driver.state import LabDir
from orchestrator.images import postgres
from orchestrator.launch import launcher
from orchestrator.observe.events import records
from orchestrator.observe.observer import Observer
from orchestrator.observe.snapshot import Snapshot
from orchestrator.operate.vms.serial_console import SerialConsole
from tests.programs import IMAGE_BUILDER
from tests.support.timing import REAL_VM_DETECTION_S, patient

pytestmark = [
    pytest.mark.system,
    pytest.mark.timeout(1800),
    pytest.mark.needs(*IMAGE_BUILDER),
]

BOOT_S = 600.0
LAB = """
cluster = {{ name = "AGENT", time_scale = 0.25 }}
properties = {{ guest_disk_timeout_ms = 240000 }}
node = [{{ name = "HV-1" }}]
lun = [{{ id = 1, size = "2 GiB" }}]
vm = [{{ name = "DB", lun = 1, image = "{image}", memory = "256 MiB" }}]
"""


async def until_heartbeat(observer: Observer, heartbeat: GuestHeartbeat) -> int:
    """Wait until the VM has this heartbeat, and return its fencing token."""

    def fencing_tokens(now: Snapshot) -> list[int]:
        return [
            run.fencing_token for view in now.replies.values() for run in view.runs if run.guest_heartbeat is heartbeat
        ]

    return fencing_tokens(await observer.until(lambda now: bool(fencing_tokens(now)), heartbeat.name, BOOT_S))[0]


async def test_silent_guest_is_restarted_but_a_rebooting_one_is_not(tmp_path: Path) -> None:
    lab = lab_file.parse(patient(LAB.format(image=postgres.image(print)), REAL_VM_DETECTION_S))
    async with launcher.tied(lab, LabDir(tmp_path / "lab")) as driver, Observer(driver) as observer:
        await images.install(observer, lab)
        console = SerialConsole(observer, "DB")
        first = await until_heartbeat(observer, GuestHeartbeat.OK)

        await console.write(b"\nreboot\n")  # Enter opens the shell
        await until_heartbeat(observer, GuestHeartbeat.NO_CONTACT)
        assert await until_heartbeat(observer, GuestHeartbeat.OK) == first

        await console.write(b"\nkillall -STOP qemu-ga\n")
        await observer.until_online_after("DB", first, BOOT_S)
        assert any(VmHealth.SILENT.value in fact.reason for fact in (await records.read(observer)).facts)
