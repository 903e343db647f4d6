"""What becomes of LUNs' masks and identities when the array starts again."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing
from functools import partial
from pathlib import Path

import pytest

from model.cluster.definition import initiator_name
from model.cluster.vocabulary import LunId
from model.lab import lab_file
from model.vms.guest_network import guest_initiator
from orchestrator.launch import container_configs
from runtime.process.config import COPY_INITIATOR_PREFIX, ArrayConfig
from san.core.interface import CreateLun, DeleteLun, Mask, ResizeLun, Unmask
from san.target.backing_store import Media
from san.target.command_journal import CommandJournal
from san.target.driver import Target
from san.target.lun_setup import SetupError, set_up_luns

LUN = LunId(5)
LAB = """
cluster = { name = "MASKS" }
node = [{ name = "H1" }]
lun = [{ id = 2, size = "1 GiB" }, { id = 5, size = "16 MiB" }]
volume = [{ name = "Volume1", lun = 2 }]
[[vm]]
name = "G1"
volume = "Volume1"
image = "a.raw"
"""
FOR_GUEST = "iscsi_luns = [5]"


@asynccontextmanager
async def started(folder: Path, vm_keys: str = "") -> AsyncIterator[tuple[Target, Media]]:
    config = container_configs.configs_of(lab_file.parse(LAB + vm_keys), Path("/cluster.json"))["array"]
    assert isinstance(config, ArrayConfig)
    with closing(Media(folder, power_loss_safe=False)) as media, closing(CommandJournal(folder)) as journal:
        target = Target(media, journal)
        await set_up_luns(target, media, config)
        yield target, media


async def test_lun_that_moves_between_hosts_and_guests_is_hidden_from_its_earlier_users(tmp_path: Path) -> None:
    for keys, user in (("", initiator_name("H1")), (FOR_GUEST, guest_initiator("G1")), ("", initiator_name("H1"))):
        async with started(tmp_path, keys) as (_, media):
            assert media.images[LUN].initiators == (user,)


async def test_restart_hides_a_lun_from_outside_initiators_but_not_from_an_export(tmp_path: Path) -> None:
    export = f"{COPY_INITIATOR_PREFIX}1"
    async with started(tmp_path) as (target, _):
        for name in ("*", export):
            await target.administer(partial(Unmask, lun=LUN, initiator=name))
    async with started(tmp_path) as (_, media):
        assert set(media.images[LUN].initiators) == {initiator_name("H1"), export}


async def test_administrators_mask_outlasts_a_restart_until_it_is_removed(tmp_path: Path) -> None:
    host = initiator_name("H1")
    async with started(tmp_path) as (target, _):
        await target.administer(partial(Mask, lun=LUN, initiator=host, overrides_config=True))
    async with started(tmp_path) as (target, media):
        assert media.images[LUN].initiators == ()
        await target.administer(partial(Unmask, lun=LUN, initiator=host))
    for keys, user in ((FOR_GUEST, guest_initiator("G1")), ("", host)):
        async with started(tmp_path, keys) as (_, media):
            assert media.images[LUN].initiators == (user,)


async def test_guest_keeps_its_own_used_lun_but_gets_none_from_the_hosts(tmp_path: Path) -> None:
    for keys in (FOR_GUEST, FOR_GUEST, ""):
        async with started(tmp_path, keys) as (_, media):
            media.write(LUN, 9, b"x" * 512, fua=True)
    with pytest.raises(SetupError, match="G1 cannot get LUN 5"):
        async with started(tmp_path, FOR_GUEST):
            pass


async def test_lun_keeps_its_identity_until_it_is_deleted(tmp_path: Path) -> None:
    async with started(tmp_path) as (target, media):
        first = media.unit_id(LUN)
        await target.administer(partial(ResizeLun, lun=LUN, blocks=1 << 16))
        assert media.unit_id(LUN) == first
        await target.administer(partial(DeleteLun, lun=LUN))
        await target.administer(partial(CreateLun, lun=LUN, blocks=64))
        second = media.unit_id(LUN)
    assert second != first
    async with started(tmp_path) as (_, media):
        assert media.unit_id(LUN) == second
