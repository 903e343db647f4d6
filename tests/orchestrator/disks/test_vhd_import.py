"""A VHD import and the reservations on its LUN."""

from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from model.cluster.definition import VirtualDisk
from model.cluster.force_epochs import first_fencing_token
from model.cluster.holds import DiskHold
from model.cluster.vocabulary import BLOCK_BYTES, FencingToken, NodeId, NodeState, ReservationKey
from model.errors import Exit, Failure
from model.status.view import (
    NodeView,
)
from model.storage import vhd
from model.storage.catalog_format import LABEL_LBA, Label, lab_signature
from model.storage.disk_format import SLOTS, fresh_slots
from model.storage.layers import HEADER_BLOCKS, LayerTree
from model.storage.scsi import (
    Capabilities,
    PersistentReserveIn,
    PersistentReserveOut,
    Read,
    ReserveIn,
    ReserveOut,
    Status,
    Write,
)
from model.values import replace
from orchestrator.disks import imports
from orchestrator.driver.driver import Address
from orchestrator.driver.initiator import ArraySession
from orchestrator.images import vhd_file
from orchestrator.operate.storage.vm_disk import VmDisk
from tests.san.san_process import BLOCKS, LUN, array, host

pytestmark = pytest.mark.system
SECTORS = BLOCKS - HEADER_BLOCKS - 1
DISK = VmDisk("D1", "D1.vhd", VirtualDisk(LUN), LayerTree.new(1, LUN, 0, SECTORS, shared=False))
HOLD = DiskHold("D1", "import", FencingToken(5), keeps_off=True, writes=True)


async def test_import_fails_when_owner_preempts_it(tmp_path: Path) -> None:
    """Fencing applies to an administrator's tool too."""
    mine = ReservationKey(FencingToken(6), NodeId(1)).encode()
    file = tmp_path / "D1.vhd"
    vhd_file.create(file, SECTORS * BLOCK_BYTES)
    async with (
        array(tmp_path) as san,
        host("a", san) as owner,
        ArraySession(Address("127.0.0.1", san.port), "b", "A") as tool,
    ):
        percents: list[int] = []
        with vhd_file.opened(file) as image:
            async with imports.registered(tool, DISK, HOLD):
                await imports.write(tool, DISK, image, percents.append)
                assert percents[-1] == 100
                for command in (
                    PersistentReserveOut(ReserveOut.REGISTER, service_key=mine),
                    PersistentReserveOut(ReserveOut.RESERVE, key=mine),
                    PersistentReserveOut(ReserveOut.PREEMPT, key=mine, service_key=HOLD.key),
                ):
                    assert (await owner.execute(command)).status is Status.GOOD
                with pytest.raises(Failure, match="was fenced") as refused:
                    await imports.write(tool, DISK, image, percents.append)
        assert refused.value.status is Exit.REFUSED
        footer = (await owner.execute(Read(BLOCKS - 1, 1))).payload
        assert isinstance(footer, bytes)
        assert vhd.footer_problem(footer, SECTORS + 1) is None


@pytest.mark.parametrize(
    ("state", "admission", "shared", "fenced"),
    [
        pytest.param("DOWN", 0, False, True, id="down"),
        pytest.param("UP", 1, False, True, id="up"),
        pytest.param("UP", 1, True, False, id="up, with its VMs on a volume"),
        pytest.param("DOWN", 0, True, True, id="down, on a volume"),
        pytest.param("DOWN", 1, False, True, id="isolated"),
        pytest.param("DOWN", 1, True, False, id="isolated with its VMs on a volume"),
        pytest.param("DOWN", 2, True, True, id="isolated, and one VM on the volume was taken from it"),
    ],
)
async def test_an_import_fences_earlier_owners(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, state: str, admission: int, shared: bool, fenced: bool
) -> None:
    """The host may only be frozen. If it resumes after the import, its writes must be refused."""
    mine = ReservationKey(FencingToken(1), NodeId(1)).encode()
    node = NodeView(NodeId(1), "N1", NodeState[state], admission=admission)
    snapshot = Mock(nodes=[node])
    monkeypatch.setattr(imports, "confirm", AsyncMock(return_value=(snapshot, Mock(holds=[HOLD]), HOLD)))
    async with (
        array(tmp_path) as san,
        ArraySession(Address("127.0.0.1", san.port), "a", "A") as owner,
        ArraySession(Address("127.0.0.1", san.port), "b", "A") as tool,
    ):
        await owner.do(LUN, PersistentReserveOut(ReserveOut.REGISTER, service_key=mine))
        await owner.do(LUN, PersistentReserveOut(ReserveOut.RESERVE, key=mine))
        async with imports.registered(tool, DISK, HOLD):
            await imports.fence(Mock(), tool, replace(DISK, blank=replace(DISK.blank, shared=shared)), HOLD)
        late = await owner.do(LUN, Write(0, bytes(BLOCK_BYTES)))
        assert late.status is (Status.RESERVATION_CONFLICT if fenced else Status.GOOD)


async def test_import_keeps_reservations_persistent(tmp_path: Path) -> None:
    """The last registration sets APTPL for the whole LUN, and so for every other VM on a volume."""
    async with array(tmp_path) as san, ArraySession(Address("127.0.0.1", san.port), "b", "A") as tool:
        async with imports.registered(tool, DISK, HOLD):
            pass
        able = (await tool.do(LUN, PersistentReserveIn(ReserveIn.REPORT_CAPABILITIES))).payload
    assert isinstance(able, Capabilities)
    assert able.ptpl_active


async def test_import_is_refused_on_a_lun_that_a_later_force_epoch_has_mounted(tmp_path: Path) -> None:
    def hold_in(epoch: int) -> DiskHold:
        return replace(HOLD, token=FencingToken(first_fencing_token(epoch) + 2))

    label = Label(lab_signature("lab"), LUN, shared=False, mount=first_fencing_token(64) + 1)
    async with array(tmp_path) as san, ArraySession(Address("127.0.0.1", san.port), "b", "A") as tool:
        await tool.do(LUN, Write(LABEL_LBA, label.encode()))
        await imports.admit(tool, DISK, hold_in(64))
        with pytest.raises(Failure, match="has taken over the LUN"):
            await imports.admit(tool, DISK, hold_in(0))


async def test_import_does_not_overwrite_another_disk_in_the_place_of_its_own(tmp_path: Path) -> None:
    async with array(tmp_path) as san, ArraySession(Address("127.0.0.1", san.port), "b", "A") as tool:
        await tool.do(LUN, Write(SLOTS[0], fresh_slots(replace(DISK.blank, disk=2))))
        with pytest.raises(Failure, match="holds another disk"):
            await imports.admit(tool, replace(DISK, was_opened=True), HOLD)
