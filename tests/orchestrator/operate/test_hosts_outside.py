"""Foreign initiators (libiscsi) on the array of a running lab."""

import json
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from model.cluster.vocabulary import ReservationKey
from model.errors import Exit
from orchestrator.driver.state import marked
from tests.san.iscsi.commands import GOOD, KEYS, PREEMPT, REGISTER, RESERVE, WE, WE_RO, out, reserve_in
from tests.san.iscsi.libiscsi import Initiator, initiator
from tests.support.hvc import Hvc
from tests.support.lab import Lab

pytestmark = [pytest.mark.system, pytest.mark.needs("libiscsi")]

DISK, SPARE_LUN = 2, 9
NAME = "iqn.2026-01.lab:backup"
ITS_KEY = 0xBACC
NOTICED_S = 60


@pytest.fixture
def lab(tmp_path: Path) -> Iterator[Lab]:
    """A lab with D1 on LUN 2 and an unused LUN 9, both exposed to any initiator."""
    made = Lab(Hvc(tmp_path), "SHARED")
    with (tmp_path / "SHARED.toml").open("a") as file:
        file.write(f'[[lun]]\nid = {SPARE_LUN}\nsize = "1 MiB"\n[iscsi]\nluns = [{DISK}, {SPARE_LUN}]\n')
    made.up()
    try:
        yield made
    finally:
        made.run("down", "--purge")
        assert marked(made.folder) == []


@contextmanager
def host(lab: Lab, lun: int) -> Iterator[Initiator]:
    """Open a session as a host outside the cluster."""
    (portal,) = [row for row in json.loads(lab.ok("get", "target", "-o", "json")) if row["transport"] == "iSCSI"]
    with initiator(int(portal["portal"].rpartition(":")[2]), NAME, lun=lun) as session:
        yield session


def keys(session: Initiator, lun: int) -> list[int]:
    """Return the registered keys."""
    data = reserve_in(session, lun, KEYS)
    return [int.from_bytes(data[at : at + 8], "big") for at in range(8, len(data), 8)]


def until(what: Callable[[], bool], why: str) -> None:
    """Poll until `what` returns True, or fail with the message `why`."""
    end = time.monotonic() + NOTICED_S
    while not what():
        assert time.monotonic() < end, why


@pytest.mark.parametrize("aptpl", [0, 1])
def test_registration_survives_array_power_loss_only_with_aptpl(lab: Lab, aptpl: int) -> None:
    with host(lab, SPARE_LUN) as backup:
        assert out(backup, SPARE_LUN, REGISTER, 0, 0x77, flags=aptpl).status == GOOD
        assert out(backup, SPARE_LUN, RESERVE, 0x77, type=WE).status == GOOD
        assert keys(backup, SPARE_LUN) == [0x77]
    lab.ok("kill", "san")
    lab.ok("start", "san")
    with host(lab, SPARE_LUN) as backup:
        assert keys(backup, SPARE_LUN) == [0x77] * aptpl
    assert lab.healthy()["state"] == "ONLINE", "the nodes register with APTPL"


@pytest.mark.conforms("clear-disk-reservation")
def test_clear_cluster_disk_reservation_recovers_disk_from_foreign_host(lab: Lab) -> None:
    """The disk cannot come online while the foreign key holds it. `hvc status` and `hvc why` suggest the command."""
    with host(lab, DISK) as backup:
        (owners,) = {key for key in keys(backup, DISK) if ReservationKey.decode(key) is not None}
        assert out(backup, DISK, REGISTER, 0, ITS_KEY).status == GOOD
        assert out(backup, DISK, PREEMPT, ITS_KEY, owners, type=WE_RO).status == GOOD
        until(lambda: lab.d1()["state"] == "FAILED", "D1 should lose its disk")
        refused = lab.run("online", "D1")
        assert refused.returncode != Exit.OK
        command = f"remove reservation {DISK}"
        assert f"hvc {command}" in refused.stderr
        until(lambda: f"hvc {command}" in lab.ok("status", "--json"), "status should suggest the command")
        assert f"hvc {command}" in lab.ok("why", "D1")
        output = lab.ok(*command.split())
        assert f"{ITS_KEY:#x} of {NAME}" in output
        assert backup.attentions(DISK), "the foreign host should get a unit attention"
        assert ITS_KEY not in keys(backup, DISK)
        lab.ok("online", "D1")
        assert lab.healthy()["state"] == "ONLINE"
        assert "no host outside the cluster" in lab.ok(*command.split())
