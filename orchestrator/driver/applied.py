"""The lab file that a lab was last given, and how far an edit of it has come. A lab keeps this in `applied.json`."""

import os
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import msgspec

from model.changes import limits
from model.changes.edits import KeyEdit, KeyLines, edits_between
from model.changes.keys import HOSTS, LabKey
from model.changes.known_disks import DiskEntry, RememberedDisk, RememberedStorage
from model.changes.limits import RefusedEdit
from model.changes.states import ClustersChanging, EditFinished, EditPrepared, EditState, ProcessesRestarting
from model.changes.version import ImageFile, LabVersion, read_after
from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import NodeId
from model.errors import Exit, Failure
from model.formats import upgrades
from model.formats.canonical_json import Malformed
from model.lab.lab import Lab
from model.lab.lab_file import LabInvalid
from model.values import Value, replace
from runtime.process import durable_files

from .image_digests import with_digests
from .state import APPLIED, Unreadable

EDIT_REFUSED: Final = "edit-refused"


class ProcessSetup(Value, kw_only=True):
    """What the processes were configured with.

    Attributes:
        lab: Their lab, unless it is that of the applied version.
        added_hosts: The ids of the hosts that came after the lab was created, including removed ones.
        used_ids: Every id that a host has had.
        vm_ids: The id of each real VM of the file that an edit has created or renamed, for its readiness probe.
    """

    lab: Lab | None = None
    added_hosts: tuple[NodeId, ...] = ()
    used_ids: tuple[NodeId, ...] = ()
    vm_ids: dict[str, int] = msgspec.field(default_factory=dict)


class AppliedLab(Value, kw_only=True):
    """The record of a lab's file. `version` was last applied completely, and `storage` is by cluster."""

    version: LabVersion
    state: EditState = EditFinished()
    processes: ProcessSetup = msgspec.field(default_factory=ProcessSetup)
    storage: dict[str, RememberedStorage] = msgspec.field(default_factory=dict)

    @staticmethod
    def created(version: LabVersion) -> AppliedLab:
        """Return the record of a new lab."""
        version = with_digests(version)
        lab = replace(version.lab, kept_transport=version.lab.default_transport)
        disks = tuple(RememberedDisk(entry=DiskEntry(vm), image=files["image"]) for vm, files in version.images.items())
        return AppliedLab(
            version=replace(version, lab=lab, text=""),
            processes=ProcessSetup(used_ids=tuple(node.id for node in version.lab.nodes)),
            storage={HOSTS: RememberedStorage(disks)},
        )

    @property
    def process_lab(self) -> Lab:
        """The lab that the processes were configured for."""
        return self.processes.lab or self.version.lab

    @property
    def unfinished(self) -> ClustersChanging:
        """The edits that were begun since `version`. It has no keys if there are none."""
        match self.state:
            case ProcessesRestarting():
                return self.state.then
            case ClustersChanging():
                return self.state
            case _:
                return ClustersChanging()

    def with_processes_for(self, lab: Lab, initial: ClusterDefinition) -> AppliedLab:
        """Return the record once the processes were started for `lab`, which the cluster may not have taken yet.

        The processes still know the hosts that must be removed, and the witness that the lab was created with. The
        array creates no LUN that a step can create, so that a refused edit leaves none behind.
        """
        applied, running = self.version.lab, self.process_lab
        state: EditState = self.unfinished
        if isinstance(self.state, EditFinished | EditPrepared):
            state = EditFinished() if lab == applied else EditPrepared()
        nodes = {node.id: node for node in running.nodes if (HOSTS, "node", node.name) in self.unfinished.keys}
        nodes |= {node.id: node for node in (*applied.nodes, *lab.nodes)}
        luns = {lun.id for cluster in (applied, *applied.nested) for lun in cluster.luns}
        luns.update(*lab.guest_luns.values())

        def with_known_luns(cluster: Lab) -> Lab:
            return replace(cluster, luns=tuple(lun for lun in cluster.luns if lun.id in luns))

        witness = lab if limits.has_first_witness(lab, initial) else running
        portal = lab.portal and replace(lab.portal, luns=tuple(lun for lun in lab.portal.luns if lun in luns))
        lab = replace(
            with_known_luns(lab),
            nodes=tuple(nodes[node] for node in sorted(nodes)),
            nested=tuple(map(with_known_luns, lab.nested)),
            portal=portal,
            file_witness=initial.file_witness,
            witness_port=witness.witness_port,
            witness_account=witness.witness_account,
            witness_directory=witness.witness_directory,
        )
        setup = self.processes
        new = tuple(node for node in sorted(nodes) if node not in setup.used_ids)
        setup = replace(
            setup,
            lab=None if lab == applied else lab,
            added_hosts=(*setup.added_hosts, *new),
            used_ids=(*setup.used_ids, *new),
        )
        return replace(self, state=state, processes=setup)

    @property
    def host_ids(self) -> dict[str, NodeId]:
        """The ids of the hosts, by their names in lower case."""
        return {node.name.lower(): node.id for node in (*self.process_lab.nodes, *self.version.lab.nodes)}

    def restarts_for(self, lab: Lab, initial: ClusterDefinition) -> list[str]:
        """Return the running processes that must restart to be configured for `lab`; see `limits.restarts`."""
        running, wanted = self.process_lab, self.with_processes_for(lab, initial).process_lab
        owed = list(self.state.processes) if isinstance(self.state, ProcessesRestarting) else []
        if running == wanted:
            return owed
        needed = limits.restarts(edits_between(LabVersion(running, {}), LabVersion(wanted, {})), running, wanted)
        return needed if limits.WHOLE_LAB in needed else list(dict.fromkeys((*needed, *owed)))

    def copied_images(self) -> dict[str, ImageFile]:
        """Return the image that each VM's first disk was made from."""
        disks = sorted(self.storage[HOSTS].disks, key=lambda known: bool(known.id))
        return {known.entry.vm: known.image for known in disks if known.entry is not None and known.image is not None}

    def has_rebuilt_image(self, version: LabVersion) -> bool:
        """Return True if an image has changed since it was copied."""
        copied = self.copied_images()
        return any(vm in copied and files["image"].is_rebuild_of(copied[vm]) for vm, files in version.images.items())

    def with_copied_image(self, vm: str) -> AppliedLab:
        """Return the record once a VM's first disk has its image."""
        storage = self.storage[HOSTS]
        disks = (replace(disk, awaits_image=False) if disk.entry == DiskEntry(vm) else disk for disk in storage.disks)
        return replace(self, storage=self.storage | {HOSTS: replace(storage, disks=tuple(disks))})

    def finished(self, version: LabVersion, initial: ClusterDefinition) -> AppliedLab:
        """Return the record once the clusters have taken `version`."""
        processes = replace(self.processes, lab=self.process_lab)
        done = replace(self, version=replace(version, text=""), state=EditFinished(), processes=processes)
        return done.with_processes_for(version.lab, initial)

    def definitions(self, initial: dict[str, ClusterDefinition]) -> dict[str, ClusterDefinition]:
        """Return the definitions that the processes start from, by the first part of a `LabKey`.

        `initial` has the earlier ones. What the cluster database holds stays as it was when the lab was created.
        """
        lab = self.process_lab
        found = {HOSTS: _definition(initial[HOSTS], lab, self.version.lab)}
        for nested in lab.nested:
            found[nested.name] = replace(initial[nested.name], domain=nested.domain, paths=nested.paths)
        return found


def _definition(initial: ClusterDefinition, lab: Lab, applied: Lab) -> ClusterDefinition:
    known = {node.id: node for node in initial.nodes}
    described = applied.definition(initial.id)
    witness = limits.declared_witness(applied, initial)
    return replace(
        initial,
        nodes=tuple(known.get(node.id) or replace(node.definition(), outside=True) for node in lab.nodes),
        paths=lab.paths,
        domain=described.domain,
        array_sites=described.array_sites,
        witness_site=described.witness_site,
        witness_at_site="" if witness is None else witness.name,
        witness_server=described.witness_server,
        omitted_keys=described.omitted_keys,
        accepted_failures=described.accepted_failures,
    )


@dataclass(frozen=True)
class EditedLab:
    """A version of the lab file that an existing lab can take, as far as the files tell.

    `version` has the numbers that the lab has given its hosts, networks and disks.
    """

    version: LabVersion
    edits: list[KeyEdit]

    @staticmethod
    def compare(
        applied: AppliedLab,
        version: LabVersion,
        initial: ClusterDefinition,
        edit: Callable[[dict[str, Any]], None] | None = None,
        adapt: Callable[[Lab], Lab] | None = None,
    ) -> EditedLab:
        """Compare a valid version with the applied one.

        `edit` is the function that the version was read with, and `adapt` changes its lab before the comparison.
        Raises Failure, with the line of each edit that no lab with data can take.
        """
        earlier = applied.version
        ids = applied.host_ids
        try:
            version = read_after(version, earlier.lab, ids, applied.processes.used_ids, edit)
        except LabInvalid as error:
            head = f"{version.file} does not fit the ids that the hosts have; nothing was changed"
            raise Failure(Exit.LAB_INVALID, f"{head}\n{error}", "see `hvc get node`", code=EDIT_REFUSED) from None
        known_images = list(applied.copied_images().values())
        for files in earlier.images.values():
            known_images += files.values()
        version = with_digests(version, known_images)
        if adapt is not None:
            version = replace(version, lab=adapt(version.lab))
        edited = EditedLab.since(applied, version)
        refused = list(limits.refusals(edited.edits, version.lab, initial))
        for node in version.lab.nodes:
            if node.id in applied.processes.used_ids and node.name.lower() not in ids:
                text = f"another host has had the id {node.id}"
                refused.append(
                    RefusedEdit((HOSTS, "node", node.name, "id"), text, "choose another id, or leave it out")
                )
        if refused:
            raise refusal(version, refused)
        return edited

    @staticmethod
    def since(applied: AppliedLab, version: LabVersion) -> EditedLab:
        """Return the edits of a version that `compare` has returned."""
        earlier = applied.version
        is_same = (version.lab, version.images) == (earlier.lab, earlier.images)
        return EditedLab(version, [] if is_same else edits_between(earlier, version))


def located(version: LabVersion, lines: KeyLines, key: LabKey) -> str:
    """Return "FILE:LINE" for a key, or only the file if the key's table is no longer in it."""
    line = lines.line(key) if version.text else None
    file = version.file or "the lab"
    return file if line is None else f"{file}:{line}"


def refusal(version: LabVersion, refused: list[RefusedEdit], *, has_begun: bool = False) -> Failure:
    """Return the failure for edits that cannot be applied. It has the form of that for an invalid lab file."""
    lines = KeyLines(version)
    outcome = "cannot be finished" if has_begun else "cannot be applied; none of its steps was taken"
    texts = [f"the edit of {version.file or 'the lab'} {outcome}"]
    for edit in refused:
        message = f"{edit.text}; {edit.remedy}" if edit.remedy else edit.text
        texts.append(f"{located(version, lines, edit.key)}: {message}")
    return Failure(Exit.REFUSED, "\n".join(texts), code=EDIT_REFUSED)


def load(folder: Path, remedy: str = "restore the file") -> AppliedLab:
    """Read the record in a folder. Raises Unreadable, with `remedy`."""
    try:
        return upgrades.load(AppliedLab, (folder / APPLIED).read_bytes())
    except FileNotFoundError:
        raise Unreadable(folder / APPLIED, "the file is missing, but the lab has data", remedy) from None
    except OSError as error:
        raise Unreadable(folder / APPLIED, str(error.strerror), remedy) from None
    except Malformed as error:
        raise Unreadable(folder / APPLIED, f"it is damaged ({error})", remedy) from None


def save(folder: Path, applied: AppliedLab) -> None:
    """Replace the record in a folder. Raises OSError."""
    durable_files.write(folder / APPLIED, encode(applied))


def encode(value: object) -> bytes:
    """Return a value that has labs in it as JSON, for `upgrades.load`."""
    return msgspec.json.encode(value, enc_hook=os.fspath)
