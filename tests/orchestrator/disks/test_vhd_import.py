"""A VHD that is written to a LUN, when a node takes the LUN meanwhile."""

from __future__ import annotations

from pathlib import Path

import pytest

from model.cluster.vocabulary import BLOCK_BYTES, Generation, NodeId, ReservationKey
from model.storage import vhd
from model.storage.scsi import PersistentReserveOut, Read, ReserveOut, Status
from orchestrator.disks import vhd_copy, vhd_file
from orchestrator.driver.driver import Address
from orchestrator.driver.initiator import Session
from orchestrator.errors import Exit, Failure
from orchestrator.operate.vm import VmDisk
from tests.san.san_process import BLOCKS, LUN, array, host


async def test_who_brings_the_vm_online_ends_the_import(tmp_path: Path) -> None:
    """One writer: the owner's preemption holds for an administrator's tool too, and half a disk is no VHD."""
    disk, mine = VmDisk("D1", LUN, 0, BLOCKS), ReservationKey(Generation(1), NodeId(1)).encode()
    file = tmp_path / "D1.vhd"
    vhd_file.create(file, (BLOCKS - 1) * BLOCK_BYTES)
    async with (
        array(tmp_path) as san,
        host("a", san) as owner,
        Session(Address("127.0.0.1", san.port), "b", "A") as tool,
    ):
        told: list[int] = []
        with vhd_file.opened(file) as image:
            async with vhd_copy.registered(tool, disk):
                await vhd_copy.write(tool, disk, image, told.append)
                assert told[-1] == 100
                for command in (
                    PersistentReserveOut(ReserveOut.REGISTER, service_key=mine),
                    PersistentReserveOut(ReserveOut.RESERVE, key=mine),
                    PersistentReserveOut(ReserveOut.PREEMPT, key=mine, service_key=vhd_copy.KEY),
                ):
                    assert (await owner.ask(command)).status is Status.GOOD
                with pytest.raises(Failure, match="was brought online") as refused:
                    await vhd_copy.write(tool, disk, image, told.append)
        assert refused.value.status is Exit.REFUSED
        footer = (await owner.ask(Read(BLOCKS - 1, 1))).payload
        assert isinstance(footer, bytes)
        assert vhd.footer_problem(footer, BLOCKS) is None
        assert vhd.footer_problem(vhd_copy.UNFINISHED, BLOCKS) is not None
