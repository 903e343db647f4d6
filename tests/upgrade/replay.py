"""Read each copy of the cluster log in a stopped lab as a node does, and replay it.

`python -m tests.upgrade.replay LABS FILE` records the resulting databases of all labs in a folder.
"""

import asyncio
import contextlib
import json
import sys
import tempfile
from collections.abc import Iterable
from pathlib import Path
from urllib.parse import parse_qs, urlsplit

from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import BLOCK_BYTES, LunId, PathName
from model.formats import canonical_json
from model.storage.scsi import Capacity, Read, Result, Status
from node.core.database import upgrade
from node.core.database.database import Database, DatabaseImage
from node.core.interface.messages import Entry
from node.core.interface.procedure import ScsiBatch
from node.core.interface.saved_state import RaftSnapshot, SavedState
from node.core.quorum import disk_arbitration
from node.state.store import Store
from node.state.vm_disk_store import SystemDisk
from node.vm.program_disks import NODE_JOURNAL_BLOCKS
from orchestrator.disks.saved_lun import open_lun
from orchestrator.disks.stored_disk import DiskReader
from orchestrator.driver import stored
from orchestrator.driver.state import LabDir, labs


class _DiskInFile(SystemDisk):
    """A guest node's store that reads its VM's disk from the file of a LUN."""

    def __init__(self, disk: DiskReader, seen: Path) -> None:
        super().__init__("http://vm", seen)
        self._disk = disk

    def _exchange(self, method: str, path: str, body: bytes = b"", *, is_retry: bool = False) -> bytes:
        assert method == "GET"
        if path == "/disks":
            return json.dumps([self._disk.tree.blocks - NODE_JOURNAL_BLOCKS]).encode()
        query = parse_qs(urlsplit(path).query)
        return asyncio.run(self._disk.read(NODE_JOURNAL_BLOCKS + int(query["lba"][0]), int(query["blocks"][0])))


def lun_file(lab: LabDir, lun: int) -> Path:
    """Return the file of a LUN of a lab, or of a guest cluster."""
    return (lab.hosts or lab).data("array") / f"lun-{lun}.blocks"


def nested_state(lab: LabDir, vm: str, checkpoint: str | None = None) -> SavedState:
    """Return the saved state on the disk of a guest node's VM. `lab` is that of the hosts."""
    definition = stored.cluster(lab)
    assert definition is not None
    (role,) = (group for group in definition.groups if group.name == vm)
    with open_lun(lun_file(lab, role.disk.lun)) as lun, tempfile.TemporaryDirectory() as folder:
        disk = _DiskInFile(lun.reader(vm, checkpoint), Path(folder, "seen"))
        with contextlib.closing(disk):
            return disk.load()


def read_witness(blocks: bytes) -> disk_arbitration.Content | None:
    """Return what a node reads from a disk witness with these contents."""

    def execute(command: object) -> Result:
        if isinstance(command, Read):
            start = command.lba * BLOCK_BYTES
            return Result(Status.GOOD, payload=blocks[start : start + command.blocks * BLOCK_BYTES])
        return Result(Status.GOOD, payload=Capacity(len(blocks) // BLOCK_BYTES))

    steps = disk_arbitration.read(lambda: (PathName("A"),), LunId(1))
    try:
        batch = next(steps)
        while True:
            assert isinstance(batch, ScsiBatch)
            batch = steps.send(tuple(map(execute, batch.commands)))
    except StopIteration as end:
        content: disk_arbitration.Content | None = end.value
        return content


def replay(snapshot: RaftSnapshot | None, entries: Iterable[Entry], initial: ClusterDefinition) -> DatabaseImage:
    """Return the database after all entries."""
    assert snapshot is not None
    database = Database.decode(upgrade.snapshot(snapshot, initial).database)
    for entry in entries:
        database.apply(entry.command)
    return database.image()


def databases(lab: LabDir) -> dict[str, DatabaseImage]:
    """Return the database of each node and disk witness, including those of guest clusters, by CLUSTER/NAME."""
    found = {}
    for cluster in (lab, *lab.nested_dirs()):
        initial = stored.cluster(cluster)
        assert initial is not None
        for node in initial.nodes:
            if cluster is lab:
                with contextlib.closing(Store.open(lab.data(node.name), power_loss_safe=False)) as store:
                    state = store.load()
            else:
                state = nested_state(lab, node.name)
            found[f"{cluster.name}/{node.name}"] = replay(state.snapshot, state.entries, initial)
        if initial.witness_lun is not None:
            witness = read_witness(lun_file(cluster, initial.witness_lun).read_bytes())
            assert witness is not None
            found[f"{cluster.name}/witness"] = replay(witness.snapshot, witness.entries, initial)
    return found


if __name__ == "__main__":
    recorded: dict[str, DatabaseImage] = {}
    for directory in labs(Path(sys.argv[1])):
        recorded |= databases(directory)
    Path(sys.argv[2]).write_bytes(canonical_json.dump(recorded))
