"""Prepares an operation in a running lab, for `hvc` and for a scenario, by the steps of `model.operations`."""

from collections.abc import Collection, Container
from dataclasses import dataclass
from typing import Final

from model import operations as op
from model.cluster.definition import FileWitnessKind, WitnessResource
from model.cluster.properties import PROFILES
from model.cluster.vocabulary import BLOCK_BYTES, LunId
from model.errors import Exit, Failure, not_emulated
from model.lab.short_form import LARGE_LUN_BYTES
from model.lab.witness import CLOUD_SINCE
from model.operations.cluster import require_cluster
from model.operations.preparation import PreparedOperation, prepare
from model.status.lun_survey import LunSurvey
from orchestrator.driver.compose import ADD_WITNESS_SERVER, NO_WITNESS_SERVER, Compose
from orchestrator.driver.in_container import InContainer
from orchestrator.driver.local import Local
from orchestrator.launch import witness_servers
from orchestrator.observe.observer import Observer
from orchestrator.observe.snapshot import Snapshot
from orchestrator.operate.requests import require_leader

from . import local_luns, luns

WITNESS_LUN_BLOCKS: Final = LARGE_LUN_BYTES // BLOCK_BYTES


def require_host_cluster(observer: Observer, what: str) -> None:
    """Raise Failure in a guest cluster, whose nodes have only whole LUNs and cannot start QEMU."""
    if observer.driver.hosts is not None:
        raise not_emulated(f"{what} in a guest cluster", "use the cluster of the hosts")


@dataclass(slots=True)
class LabPreparation:
    """The `LunProvider` of a running lab.

    Attributes:
        min_blocks: The least size of a new LUN for cluster storage.
        taken: The local LUNs that other operators have taken, although the snapshot may not show it.
        created: What `run` has created, such as "created LUN 4".
        grown: The LUN that `run` has grown.
    """

    observer: Observer
    snapshot: Snapshot
    min_blocks: int = 0
    taken: Collection[LunId] = ()
    created: str = ""
    grown: LunId | None = None
    witness_blocks: int = WITNESS_LUN_BLOCKS

    async def run(self, operation: op.Operation, *, unchecked: Container[int] = ()) -> PreparedOperation:
        """Provide the LUN or the witness server that an operation needs. Raises Failure."""
        cluster = self.snapshot.definition
        if isinstance(operation, op.AddVolume):
            require_host_cluster(self.observer, "a shared volume")
        if isinstance(operation, op.AddVm) and operation.image:
            require_host_cluster(self.observer, "a VM with an image")
        if isinstance(operation, op.SetQuorum):
            require_cluster(cluster)
            witness = operation.resource(cluster, self.observer.driver.initial_definition)
            if witness is not None and witness.kind is not None and witness != cluster.witness:
                await self._provide_server(witness)
        return await prepare(operation, cluster, self, unchecked=unchecked)

    def sizes(self) -> dict[int, int]:
        return luns.sizes(self.snapshot)

    def addable(self) -> list[LunId]:
        return [LunId(row.lun) for row in self.snapshot.addable_luns()]

    async def survey(self, lun: LunId) -> LunSurvey:
        return await luns.survey(self.observer, self.snapshot, lun)

    async def provide(self, lun: LunId | None, blocks: int) -> LunId:
        lun = await luns.ensure(self.observer, self.snapshot, lun, max(blocks, self.min_blocks))
        if lun not in self.sizes():
            self.created = f"created LUN {lun}"
        return lun

    async def provide_local(self, blocks: int, *, exact: bool) -> LunId:
        require_host_cluster(self.observer, "a virtual disk on a host's drive or a share")
        return await local_luns.provide(self.observer, self.snapshot, blocks, exact=exact, taken=self.taken)

    async def grow(self, lun: LunId, blocks: int) -> None:
        await require_leader(self.observer)  # a LUN cannot shrink again, so leave it alone if the cluster would refuse
        await luns.grow(self.observer, lun, blocks)
        self.grown = lun

    async def _provide_server(self, resource: WitnessResource) -> None:
        """Start a witness's server if it is missing."""
        driver = self.observer.driver
        profile = driver.definition.properties.profile
        if resource.kind is FileWitnessKind.CLOUD and PROFILES.index(profile) < PROFILES.index(CLOUD_SINCE):
            raise Failure(Exit.REFUSED, f"{profile} has no cloud witness", "use a file share witness or a disk witness")
        if not resource.name:
            return
        if driver.hosts is not None:
            text = "a file share or cloud witness cannot be added to a guest cluster"
            raise Failure(Exit.REFUSED, text, "use a disk witness, or change the lab file and create the lab again")
        if isinstance(driver, Compose | InContainer) and await driver.lacks_witness_server():
            raise Failure(Exit.REFUSED, NO_WITNESS_SERVER, ADD_WITNESS_SERVER)
        # In containers, the service `witness` hosts every name.
        if isinstance(driver, Local) and await witness_servers.start(driver, resource):
            self.created = f"started {resource.server}"
