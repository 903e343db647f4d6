"""The part of the cluster database that knows what each LUN's catalog must say, and whether it does (decision 0070).

Every change to a user's disks, checkpoints or configuration gets a revision. No owner acts on it until the user's LUNs
have stored that revision, so whatever a guest or an order has written is listed on its LUN.
"""

import hashlib
from collections.abc import Iterable
from typing import Final

from model.cluster.definition import Role, VirtualDisk
from model.cluster.vocabulary import NO_NODE, LunId
from model.formats.canonical_json import dump
from model.storage.catalog import CatalogEntry
from model.storage.location import Location
from model.values import replace
from node.core.interface.catalog_commands import EndMount, ReportCatalog

from .records import CatalogsImage, CatalogState, Group, UserRevision
from .tables import Tables
from .virtual_disks import VirtualDisks

_NEVER_LISTED: Final = UserRevision()


def as_listed(disk: VirtualDisk, user: str) -> VirtualDisk:
    """Return a disk with an id and a path that do not depend on its place or its user."""
    return replace(disk, serial=disk.id, file=disk.file_of(user))


def _configuration(role: Role) -> Role:
    """Return what belongs to a VM rather than to its cluster role."""
    vm = Role(role.name, role.disk, vm=role.vm, first_key=role.key, vm_id=role.vm_id)
    return vm.with_disks(as_listed(disk, role.name) for disk in role.disks)


class Catalogs:
    """The state of the catalog on each LUN that is a volume or holds a virtual disk. See `CatalogsImage`."""

    def __init__(self, database: Tables, virtual: VirtualDisks, image: CatalogsImage) -> None:
        self._database = database
        self._virtual = virtual
        self._users = dict(image.users)
        self._digested: dict[str, object] = {}  # what each user's digest was last computed from
        self.states = {state.lun: state for state in image.states}
        self.revision = image.revision
        self.mounter = image.mounter
        self.mount_token = image.mount_token
        self.scans = image.scans

    def image(self) -> CatalogsImage:
        """Return this part of the database as an immutable value."""
        return CatalogsImage(
            states=tuple(self.states.values()),
            users=tuple(self._users.items()),
            revision=self.revision,
            mounter=self.mounter,
            mount_token=self.mount_token,
            scans=self.scans,
        )

    # Queries

    def entries(self, user: Group) -> list[CatalogEntry]:
        """Return what the catalogs must say about a user's disks."""
        role = user.definition
        use = self._virtual.of(user.name)
        if use.deleted or role.resources:
            return []
        order = self._virtual.open_order(user.name)
        checkpoints = use.checkpoints
        if order is not None and order.taking is not None:
            checkpoints = checkpoints.with_checkpoint(order.taking)
        entries = {}
        for disk in role.disks:
            found = self._virtual.found(disk)
            entry = CatalogEntry(as_listed(disk, role.name), checkpoints=checkpoints)
            entries[disk.id] = entry if found is None else replace(entry, opened=True, order=found.tree.order)
        vm = use.unregistered if user.name in self._virtual.stand_ins else _configuration(role)
        entries[role.disk.id] = replace(entries[role.disk.id], vm=vm, memory=use.memory)
        other_ends = []
        for part in () if order is None else order.parts:
            if part.source is not None and part.target is not None:
                entry = entries[part.disk]
                place = part.source if Location.of(entry.disk) == part.target else part.target
                disk = replace(entry.disk, lun=place.lun, extent=place.extent, file=part.file)
                other_ends.append(replace(entry, disk=as_listed(disk, role.name), tentative=True, memory=part.memory))
        return [*entries.values(), *other_ends]

    def revision_of(self, name: str) -> int:
        """Return the revision of the latest change to a user."""
        return self._users.get(name, _NEVER_LISTED).revision

    def lagging(self, name: str) -> list[CatalogState]:
        """Return the catalogs that have yet to store the latest change to a user."""
        user = self._users.get(name, _NEVER_LISTED)
        return [self.states[lun] for lun in user.luns if self.states[lun].stored < user.revision]

    @property
    def unmounted(self) -> list[CatalogState]:
        """The LUNs about which the database may be wrong."""
        return [state for state in self.states.values() if not state.mounted]

    @property
    def needs_mount(self) -> bool:
        """Whether a node must read catalogs."""
        return self.scans or bool(self.unmounted)

    @property
    def problems(self) -> tuple[tuple[LunId, str], ...]:
        """The LUNs whose catalogs cannot be used, each with a sentence that says why."""
        return tuple((lun, self.problem(lun)) for lun, state in self.states.items() if state.problem)

    def problem(self, lun: LunId) -> str:
        """Return why no VM can start on a LUN, and nothing on it can change; or ""."""
        state = self.states.get(lun)
        if state is None or (state.mounted and not state.problem):
            return ""
        return f"LUN {lun} {state.problem or 'is not mounted yet: a node that reaches the array must read its catalog'}"

    def is_new(self, report: EndMount | ReportCatalog) -> bool:
        """Return True if a report is current, and the database does not reflect it yet."""
        if isinstance(report, EndMount):
            return self.mounter != NO_NODE and report.token == self.mount_token
        state = self.states.get(report.lun)
        if state is None or self.problem(report.lun) or state.mount != report.mount:
            return False
        return bool(report.problem) or report.revision > state.stored

    # Changes

    def follow(self, name: str) -> None:
        """Give a user a new revision if its catalogs must change, as they must when it is gone."""
        user = self._database.disk_user(name)
        before = self._users.get(name, _NEVER_LISTED)
        if user is None or user.definition.resources:
            self._users.pop(name, None)
            self._digested.pop(name, None)
            self.touch(before.luns)
            return
        # A failover changes a group several times, but none of this.
        sources = (user.definition, self._virtual.of(name), *map(self._virtual.found, user.definition.disks))
        if sources == self._digested.get(name):
            return
        self._digested[name] = sources
        locations = self._virtual.locations(user)
        digest = hashlib.blake2b(dump((self.entries(user), locations)), digest_size=9).digest()
        if digest == before.digest:
            return
        for location in locations:
            self.states.setdefault(location.lun, CatalogState(location.lun, shared=location.extent is not None))
        luns = tuple(sorted({location.lun for location in locations}))
        self.touch((*luns, *before.luns))
        self._users[name] = UserRevision(self.revision, digest, luns)

    def touch(self, luns: Iterable[LunId]) -> None:
        """Note that the catalogs of some LUNs must be written again."""
        known = [self.states[lun] for lun in luns if lun in self.states]
        self.revision += bool(known)
        for state in known:
            self.states[state.lun] = replace(state, revision=self.revision)

    def add_volume(self, lun: LunId, token: int) -> None:
        """Begin the catalog of a new volume. If its LUN turns out to have one, it is mounted instead."""
        self.states[lun] = CatalogState(lun, shared=True, mount=token)
        self.touch([lun])

    def unmount(self, lun: LunId) -> None:
        """Stop trusting what the database knows about a LUN."""
        state = self.states.get(lun, CatalogState(lun, shared=False))
        self.states[lun] = replace(state, mounted=False, problem="")
        self.touch([lun])
        self.mounter = NO_NODE

    def forget(self, lun: LunId) -> None:
        """Stop tracking a LUN that nothing in the database uses. Its catalog stays as it is."""
        state = self.states.pop(lun, None)
        if state is not None and not state.mounted:
            self.mounter = NO_NODE
