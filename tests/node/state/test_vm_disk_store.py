"""A guest node's saved state in the sectors of its VM's disk."""

import asyncio
import contextlib
import os
import socket
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from model.cluster.definition import ClusterDefinition, NodeDefinition
from model.cluster.vocabulary import (
    BLOCK_BYTES,
    NO_NODE,
    OWN_LUN_ANCHOR,
    OWN_LUN_OVERHEAD,
    FencingToken,
    Incarnation,
    NodeId,
    StoreId,
)
from model.cluster.votes import Configuration, Voter
from model.storage.layers import HEADER_BLOCKS
from model.values import replace
from node.core.interface.commands import NodeDown
from node.core.interface.effects import Save, saved_after
from node.core.interface.messages import Entry
from node.core.interface.saved_state import RaftSnapshot, SavedState
from node.state.initial_state import StateOrigin, load_initial_state
from node.state.store import CannotSave, CorruptState
from node.state.vm_disk_store import SystemDisk
from node.vm.program import MigratableProgram, ProgramFile
from node.vm.program_disks import NODE_JOURNAL_BLOCKS
from tests.node.vm.served_vm import FIRST, LUN, Lab, San, get, lab, start_of

FOUNDED = SavedState(
    StoreId(1 << 62),
    Incarnation(0),
    1,
    NO_NODE,
    RaftSnapshot(1, 1, Configuration((Voter(NodeId(1), StoreId(11)),), True), os.urandom(6000)),
    (),
)
SECTORS = 64
AREA = slice((OWN_LUN_ANCHOR + HEADER_BLOCKS + NODE_JOURNAL_BLOCKS) * BLOCK_BYTES, -2 * BLOCK_BYTES)


@pytest.fixture
def san(monkeypatch: pytest.MonkeyPatch) -> San:
    """Return an array with SECTORS for the store. The test takes the place of the guest node's process."""

    async def run(self: MigratableProgram, _disk: str, _previous: int) -> None:
        self._started(0)

    monkeypatch.setattr(MigratableProgram, "run", run)
    monkeypatch.setattr("node.state.vm_disk_store.MAX_LOG_SECTORS", 10)
    return San(blocks=OWN_LUN_OVERHEAD + NODE_JOURNAL_BLOCKS + SECTORS + 1)


async def boot(node: Lab, token: FencingToken = FIRST) -> str:
    node.host._programs["G1"] = ProgramFile("node", (), "")
    node.host.start(start_of("G1", token, LUN))
    return await node.online("G1", token)


@contextlib.asynccontextmanager
async def founded(url: str, folder: Path) -> AsyncIterator[SystemDisk]:
    with contextlib.closing(SystemDisk(url, folder / "seen")) as disk:
        assert not await asyncio.to_thread(disk.exists)
        await asyncio.to_thread(disk.create, FOUNDED)
        yield disk


async def loaded(url: str, folder: Path) -> SavedState:
    with contextlib.closing(SystemDisk(url, folder / "other")) as disk:
        return await asyncio.to_thread(disk.load)


def vote(term: int) -> list[Save]:
    return [Save(vote=(term, NodeId(1)))]


async def test_state_survives_a_failover_after_more_saves_than_the_disk_has_sectors(san: San, tmp_path: Path) -> None:
    async with lab(san) as one, lab(san, "b", 2) as two, founded(await boot(one), tmp_path) as disk:
        expected = FOUNDED
        for number in range(2, 2 * SECTORS):
            entry = Entry(number, 1, NodeDown(NodeId(2), Incarnation(number), "no heartbeat"))
            save = Save(vote=(number, NodeId(1)), append=(entry,), guarantee_us=number)
            await asyncio.to_thread(disk.save, [save])
            expected = saved_after(expected, save)
            if number == 20:
                disk.connection.sock.shutdown(socket.SHUT_RDWR)  # as the service does with an idle connection
        san.take_over("b")
        with pytest.raises(CannotSave):
            await asyncio.to_thread(disk.save, vote(999))
        assert await loaded(await boot(two, FencingToken(2)), tmp_path) == expected


async def test_torn_save_leaves_the_previous_state(san: San, tmp_path: Path) -> None:
    medium = san.bench.media[LUN]
    async with lab(san) as node, founded(url := await boot(node), tmp_path) as disk:
        for term in range(2, 40):  # through three new logs
            before = medium[AREA]
            await asyncio.to_thread(disk.save, vote(term))
            after = medium[AREA]
            changed = [at for at in range(len(after)) if after[at] != before[at]]
            medium[AREA] = before[:BLOCK_BYTES] + after[BLOCK_BYTES:]
            medium[AREA.start + min(at for at in changed if at >= BLOCK_BYTES) + 30] ^= 1
            assert (await loaded(url, tmp_path)).term == term - 1
            medium[AREA] = after
            assert (await loaded(url, tmp_path)).term == term


async def test_full_disk_and_damaged_state_are_errors(san: San, tmp_path: Path) -> None:
    assert FOUNDED.snapshot is not None
    large = replace(FOUNDED.snapshot, database=os.urandom(SECTORS * BLOCK_BYTES))
    async with lab(san) as node, founded(url := await boot(node), tmp_path) as disk:
        with pytest.raises(CannotSave, match="disk is full"):
            await asyncio.to_thread(disk.save, [Save(snapshot=large)])
        assert await loaded(url, tmp_path) == FOUNDED
        san.bench.media[LUN][AREA.start + 2 * BLOCK_BYTES] ^= 1
        with pytest.raises(CorruptState):
            await loaded(url, tmp_path)


async def test_vm_pauses_for_a_migration_only_after_its_outstanding_write(san: San, tmp_path: Path) -> None:
    moves: list[int] = []
    async with lab(san) as node, founded(await boot(node), tmp_path) as disk:
        node.host.on_paused = lambda _vm, _token, move, _image: moves.append(move)
        san.hold()
        saving = asyncio.create_task(asyncio.to_thread(disk.save, vote(2)))
        await san.received.wait()
        node.host.pause("G1", FIRST, 7)
        early = tuple(moves)
        san.release()
        await saving
        assert (early, moves) == ((), [7])


async def test_program_reaches_neither_the_journal_nor_the_footer(san: San) -> None:
    async with lab(san) as node:
        url = await boot(node)
        assert await get(f"{url}/disks") == (200, [SECTORS])
        for query in ("lba=-1&blocks=1", f"lba={SECTORS}&blocks=1", "lba=0&blocks=0", "lba=x"):
            assert (await get(f"{url}/disks/0?{query}"))[0] == 400
        assert (await get(f"{url}/disks/1?lba=0&blocks=1"))[0] == 404


async def test_guest_node_with_restored_disk_joins_empty(san: San, tmp_path: Path) -> None:
    """A voter that has forgotten its votes must join as if wiped."""
    definition = ClusterDefinition("GUESTS", "g", (NodeDefinition(NodeId(1), "G1"), NodeDefinition(NodeId(2), "G2")))

    async def started(url: str, *, empty: bool = False) -> tuple[StateOrigin, SavedState]:
        where = (tmp_path / "data", tmp_path / "genesis" / "G1", definition, NodeId(1))
        found = await asyncio.to_thread(load_initial_state, *where, empty, url)
        await asyncio.to_thread(found.store.save, [Save(vote=(found.state.term + 1, NodeId(2)))])
        found.store.close()
        return found.origin, found.state

    medium = san.bench.media[LUN]
    async with lab(san) as node:
        url = await boot(node)
        assert (await started(url))[0] is StateOrigin.FOUNDED
        older = medium[AREA]
        assert (await started(url))[0] is StateOrigin.KEPT
        newer = medium[AREA]
        for checkpoint in (older, newer):  # the second is then on another branch
            medium[AREA] = checkpoint
            origin, state = await started(url)
            assert (origin, state.snapshot, state.term) == (StateOrigin.ROLLED_BACK, None, 0)
            assert (await started(url)) == (StateOrigin.KEPT, replace(state, term=1, voted_for=NodeId(2)))
            assert (await started(url, empty=True))[1].store != state.store
