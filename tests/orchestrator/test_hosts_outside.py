"""Hosts that are no nodes use the array of a running lab, as other people's SCSI tools do; libiscsi speaks for them."""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from model.cluster.vocabulary import ReservationKey
from orchestrator.driver.state import marked
from orchestrator.errors import Exit
from tests.frontends.cli.test_cli import Hvc
from tests.orchestrator.test_lab_end_to_end import Lab
from tests.san.iscsi.commands import GOOD, KEYS, PREEMPT, REGISTER, RESERVE, WE, WE_RO, out, reserve_in
from tests.san.iscsi.libiscsi import Initiator, initiator, needed

DISK, SPARE_LUN = 2, 9
NAME = "iqn.2026-01.lab:backup"
ITS_KEY = 0xBACC
NOTICED_S = 60


@pytest.fixture
def lab(tmp_path: Path) -> Iterator[Lab]:
    """D1 on LUN 2, and LUN 9 of nobody; both are shown to everybody."""
    needed()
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
    """A session of a host outside the cluster."""
    (portal,) = [row for row in json.loads(lab.ok("get", "targets", "-o", "json")) if row["Transport"] == "iSCSI"]
    with initiator(int(portal["Portal"].rpartition(":")[2]), NAME, lun=lun) as session:
        yield session


def keys(session: Initiator, lun: int) -> list[int]:
    """The registered keys."""
    data = reserve_in(session, lun, KEYS)
    return [int.from_bytes(data[at : at + 8], "big") for at in range(8, len(data), 8)]


def until(what: Callable[[], bool], why: str) -> None:
    """Raises AssertionError when it takes too long."""
    end = time.monotonic() + NOTICED_S
    while not what():
        assert time.monotonic() < end, why


@pytest.mark.parametrize("aptpl", [0, 1])
def test_a_registration_outlives_the_power_of_the_array_only_if_asked_to(lab: Lab, aptpl: int) -> None:
    """`hvc kill san` cuts the power: a script that forgets APTPL finds its keys gone here, not in production."""
    with host(lab, SPARE_LUN) as backup:
        assert out(backup, SPARE_LUN, REGISTER, 0, 0x77, flags=aptpl).status == GOOD
        assert out(backup, SPARE_LUN, RESERVE, 0x77, type=WE).status == GOOD
        assert keys(backup, SPARE_LUN) == [0x77]
    lab.ok("kill", "san")
    lab.ok("start", "san")
    with host(lab, SPARE_LUN) as backup:
        assert keys(backup, SPARE_LUN) == [0x77] * aptpl
    assert lab.healthy()["state"] == "ONLINE", "the nodes ask for it"


@pytest.mark.conforms("clear-disk-reservation")
def test_a_disk_that_a_host_outside_has_taken_is_given_back_by_the_products_cmdlet(lab: Lab) -> None:
    """Every node refuses while the key is there; `hvc status` and `hvc why` name the way out, and it is one."""
    with host(lab, DISK) as backup:
        (owners,) = {key for key in keys(backup, DISK) if ReservationKey.decode(key) is not None}
        assert out(backup, DISK, REGISTER, 0, ITS_KEY).status == GOOD
        assert out(backup, DISK, PREEMPT, ITS_KEY, owners, type=WE_RO).status == GOOD
        until(lambda: lab.d1()["state"] == "FAILED", "D1 has lost its disk")
        refused = lab.run("online", "D1")
        assert refused.returncode != Exit.OK
        cmdlet = f"Clear-ClusterDiskReservation -Disk {DISK}"
        assert cmdlet in refused.stderr
        until(lambda: cmdlet in lab.ok("status", "--json"), "status names it whenever no node is just trying again")
        assert cmdlet in lab.ok("why", "D1")
        said = lab.run(*cmdlet.split(), "-Force").stderr
        assert f"{ITS_KEY:#x} of {NAME}" in said
        assert backup.attentions(DISK), "it hears that it was preempted"
        assert ITS_KEY not in keys(backup, DISK)
        lab.ok("online", "D1")
        assert lab.healthy()["state"] == "ONLINE"
        assert "no host outside the cluster" in lab.run(*cmdlet.split(), "-Force").stderr
