"""Set-ClusterQuorum: use no witness, or replace the witness with a disk, a file share or a cloud witness.

The lab first provides the new witness: it creates the LUN or starts the server. The leader then checks the witness and
changes the voter set.
"""

from __future__ import annotations

import re
from typing import Annotated, Final, Literal, TypeAlias

from hvcluster.v1 import node_pb2
from model.cluster import health
from model.cluster.definition import FileWitnessKind, WitnessResource
from model.cluster.identity import label_key
from model.cluster.properties import PROFILES
from model.cluster.vocabulary import BLOCK_BYTES, LunId
from model.errors import Exit, Failure
from model.formats import canonical_json
from model.lab.short_form import LARGE_LUN_BYTES
from model.lab.witness import CLOUD_SINCE
from orchestrator.driver.driver import Driver
from orchestrator.driver.local import Local
from orchestrator.launch import witness_servers
from orchestrator.observe.json_views import witness_holder
from orchestrator.observe.observer import Observer
from orchestrator.observe.snapshot import Snapshot

from . import luns
from .done import Done
from .guest_lab import GuestLab
from .settings import lun_number, set_label

Witness: TypeAlias = Literal["none", "disk", "disk-only", "file-share", "cloud"]
DEFAULT_NAME: Final = "default"
SWITCH_TIMEOUT_S: Final = 120.0
WITNESS_BLOCKS: Final = LARGE_LUN_BYTES // BLOCK_BYTES


async def set_quorum(
    observer: Observer,
    witness: Annotated[Witness, "The kind of witness."],
    disk: Annotated[
        str | None, "The disk, as `4`, `LUN4` or `Cluster Disk 4`. Default: the configured disk witness, or a new LUN."
    ] = None,
    name: Annotated[
        str | None, "The path of the file share, or the name of the storage account. Default: the configured one."
    ] = None,
) -> Done:
    """Stop using a witness (`none`), use it again, or replace it with another one.

    The lab creates a LUN or starts a server that does not exist yet. If the new witness is unusable, the old one stays.
    The voter set changes by one voter at a time. In `disk-only` mode, the disk has the only vote, so the cluster has
    quorum if and only if a node holds the disk.

    Raises:
        REFUSED: The witness is unusable or the profile lacks its kind, or the cluster has no quorum or would lose it.
        USAGE: `disk` or `name` is invalid, or does not apply to this kind of witness.
    """
    if disk is not None and not witness.startswith("disk"):
        raise Failure(Exit.USAGE, "only a disk witness has a disk", "omit the disk")
    if name and witness not in ("file-share", "cloud"):
        raise Failure(Exit.USAGE, "only a file share or cloud witness has a name", "omit the name")
    if witness == "none":
        request = node_pb2.OperatorRequest(set_quorum=node_pb2.SetQuorumRequest(witness=False))
        return Done((await observer.request_with_retry(request)).text)
    snapshot = await observer.poll_all()
    if witness.startswith("disk"):
        lun = snapshot.definition.witness_lun if disk is None else LunId(lun_number(disk))
        resource = WitnessResource(await luns.create(observer, WITNESS_BLOCKS) if lun is None else lun)
    else:
        resource = _file_witness(observer.driver, FileWitnessKind(witness), name)
    done = await use_witness(observer, resource, only=witness == "disk-only")
    if name and witness == "file-share":  # the resource's name is normalised, but scripts compare the path as given
        await set_label(observer, "witness", resource.name, "SharePath", name)
    return done


async def use_witness(observer: Observer, resource: WitnessResource, *, only: bool) -> Done:
    """Provide a witness and make it the cluster's. If it is a new one, wait until it is in use. Raises Failure."""
    before = (await observer.poll()).definition
    replaces = resource != before.witness
    created = await _provide(observer, resource) if replaces else ""
    setting = node_pb2.SetQuorumRequest(witness=True, only=only, resource=canonical_json.dump(resource))
    text = (await observer.request_with_retry(node_pb2.OperatorRequest(set_quorum=setting))).text
    if replaces:
        await observer.until(lambda now: _is_in_use(now, resource), f"{resource} to come online", SWITCH_TIMEOUT_S)
    return Done(f"{created}; {text}" if created else text)


def _is_in_use(snapshot: Snapshot, resource: WitnessResource) -> bool:
    """Return True if a node holds the witness, and the witness has its vote if it should have one."""
    if snapshot.best is None or not snapshot.has_leader or witness_holder(snapshot) is None:
        return False
    row = snapshot.best.quorum_row
    wanted = (resource.lun, "", "disk") if resource.kind is None else (-1, resource.name, resource.kind.value)
    voting = health.NO_WITNESS_VOTE not in health.problems(snapshot.lab_state())
    return voting and (row.witness_lun, row.witness_name, row.witness) == wanted


def _file_witness(driver: Driver, kind: FileWitnessKind, given: str | None) -> WitnessResource:
    """Return the witness for a share path or account name. Without one, prefer a witness that the lab already has."""
    path = dict(driver.definition.labels).get(label_key("witness", "", "SharePath"), "")
    if given and kind is FileWitnessKind.FILE_SHARE and given.lower() == path.lower():
        return WitnessResource(None, kind)  # the share of the lab file
    if given:
        resource = WitnessResource(None, kind, re.sub(r"[^a-z0-9.]+", "-", given.lower()).strip("-."))
        if not resource.name or not resource.is_valid:
            raise Failure(Exit.USAGE, f"invalid witness name {given[:64]!r}", "use 1 to 48 letters and digits")
        return resource
    witnesses = (driver.definition.witness, driver.initial_definition.witness)
    known = (each for each in witnesses if each is not None and each.kind is kind)
    return next(known, WitnessResource(None, kind, DEFAULT_NAME))


async def _provide(observer: Observer, resource: WitnessResource) -> str:
    """Create the witness's LUN or server if it is missing. Return what was created, or ""."""
    driver, profile = observer.driver, observer.driver.definition.properties.profile
    if resource.lun is not None:
        return await _provide_lun(observer, resource.lun)
    if resource.kind is FileWitnessKind.CLOUD and PROFILES.index(profile) < PROFILES.index(CLOUD_SINCE):
        raise Failure(Exit.REFUSED, f"{profile} has no cloud witness", "use a file share witness or a disk witness")
    if not resource.name:
        return ""
    if isinstance(driver, GuestLab):
        text = "a file share or cloud witness cannot be added to a guest cluster"
        raise Failure(Exit.REFUSED, text, "use a disk witness, or change the lab file and create the lab again")
    if not isinstance(driver, Local):
        return ""  # in containers, the service `witness` hosts every name
    return f"started {resource.server}" if await witness_servers.start(driver, resource) else ""


async def _provide_lun(observer: Observer, lun: LunId) -> str:
    """Create a missing LUN and present it to the nodes. An existing LUN is left as it is."""
    snapshot = await observer.poll_all()
    await luns.ensure(observer, snapshot, lun, WITNESS_BLOCKS)
    return "" if lun in luns.sizes(snapshot) else f"created LUN {lun}"
