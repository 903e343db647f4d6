"""Mount LUNs: take them from their earlier users, and find out what they hold.

1. After forced quorum, look for LUNs of this lab that the database lacks.
2. Fence each LUN, and put the mount's token in its label. From then on, no other database changes it.
3. Read its catalog and anchors.
4. Confirm the moves that have committed. Both ends of a move are mounted together.
5. Give the contents of a foreign or copied LUN new ids.

Every step can be repeated, by this node or another.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from functools import partial
from itertools import chain

from model.cluster.vocabulary import BLOCK_BYTES, MAX_LUNS, OWN_LUN_ANCHOR, Instant, LunId, ReservationKey
from model.storage.catalog import Catalog, CatalogError, ListedDisk, after_moves, check_disks
from model.storage.catalog_format import LABEL_LBA, Label
from model.storage.disk_format import SLOTS, Claim, encode_slot, newest_slot
from model.storage.layers import LayerTree
from model.storage.scsi import UNKNOWN, Keys, PersistentReserveOut, ReserveOut, Status, Write
from model.storage.signatures import NewSignature
from model.values import replace
from node.core.catalog.lun_io import CommandFailed, LunIo, listed_disks
from node.core.catalog.storing import SUPERSEDED, describe_other_use, require_not_superseded
from node.core.database.context import NodeContext
from node.core.database.records import CatalogState
from node.core.fencing.disk_online import PAUSE_US, DiskOutcome, bring_online, foreign_remedy
from node.core.fencing.reservation import READ_KEYS
from node.core.fencing.volume_extents import KeyKind, classify_key
from node.core.interface.catalog_commands import MountedLun, MountResult
from node.core.interface.outbox import Unrecorded
from node.core.interface.procedure import Paths, Steps, Wait, should_retry

from .volumes import Volumes


@dataclass(slots=True)
class _FencedLun:
    """A LUN that no earlier user can change any more."""

    io: LunIo
    label: Label
    catalog: Catalog
    anchors: dict[int, bytes]
    disks: list[ListedDisk]


class Mounter:
    """Runs this node's mounts. The caller cancels one when its token is replaced, or when a path fails."""

    def __init__(
        self,
        context: NodeContext,
        *,
        lab: bytes,
        initiator: str,
        paths: Paths,
        volumes: Volumes,
        is_current: Callable[[Instant], bool],
    ) -> None:
        self._me = context.me
        self._database = context.database
        self._out = Unrecorded(context.out)
        self._lab = lab
        self._initiator = initiator
        self._paths = paths
        self._volumes = volumes
        self._is_current = is_current

    def mount(self) -> Steps[MountResult]:
        """Mount the LUNs that await it. Raises CommandFailed."""
        catalogs = self._database().catalogs
        key = ReservationKey(catalogs.mount_token, self._me)
        unmounted = catalogs.unmounted
        if catalogs.scans:
            wanted = [lun for lun in map(LunId, range(MAX_LUNS)) if not self._database().disks.was_volume(lun)]
            discovered, _ = yield from self._discover(wanted)
            return MountResult(discovered=discovered)
        fenced: dict[LunId, _FencedLun] = {}
        problems: dict[LunId, str] = {}
        for state in unmounted:
            try:
                fenced[state.lun] = yield from self._take(state, key)
            except CatalogError as error:
                problems[state.lun] = str(error)
        other_ends = {lun: self._other_ends(found) for lun, found in fenced.items()}
        discovered, unknown = yield from self._discover(sorted(set().union(*other_ends.values())))
        if discovered:
            return MountResult(discovered=discovered)
        yield from self._confirm_moves([found for found in fenced.values() if self._is_ours(found)])
        unread = set(problems)
        mounted = []
        for lun, found in fenced.items():
            # A volume's next catalog would drop its end of the move, and an own LUN would be free for another disk.
            if awaited := other_ends[lun] & (unread | unknown):
                problems[lun] = _describe_wait(min(awaited))
                continue
            try:
                mounted.append((yield from self._finish(found, key)))
            except CatalogError as error:
                problems[lun] = str(error)
        return MountResult(tuple(mounted), problems=tuple(sorted(problems.items())))

    def _is_ours(self, found: _FencedLun) -> bool:
        return (found.label.lab, found.label.lun) == (self._lab, found.io.lun)

    def _other_ends(self, found: _FencedLun) -> set[LunId]:
        """Return the LUNs that the anchors on a LUN name."""
        return {disk.tree.lun for disk in found.disks if disk.tree is not None and self._is_ours(found)}

    def _discover(self, luns: Iterable[LunId]) -> Steps[tuple[tuple[MountedLun, ...], set[LunId]]]:
        """Return those of the LUNs that this lab has labelled, and that the database does not use.

        Also return those that may still need a mount: they cannot be read, or are volumes that were just added.
        """
        discovered = []
        unknown = set()
        for lun in luns:
            io = LunIo(lun, self._paths)
            label = None
            catalog = Catalog()
            try:
                if lun not in self._database().catalogs.states:
                    label = Label.decode((yield from read_label(io)))
                if label is not None:
                    catalog = yield from io.read_catalog(label)
            except CatalogError:  # the mount reports a damaged catalog
                unknown.add(lun)
            state = self._database().catalogs.states.get(lun)  # it may have been added during those reads
            if state is not None and state.shared and state.mounted and not state.stored:
                unknown.add(lun)
            if label is None or (label.lab, label.lun) != (self._lab, lun):
                continue
            if self._database().disks.lun_problem(lun, shared=label.shared) is None:
                discovered.append(MountedLun(lun, label.shared, replace(catalog, entries=(), extents=())))
        return tuple(discovered), unknown

    def _take(self, state: CatalogState, key: ReservationKey) -> Steps[_FencedLun]:
        """Run steps 2 and 3. Raises CatalogError."""
        lun = state.lun
        yield from self._usable_label(LunIo(lun, self._paths), state, key)  # do not fence an unusable LUN
        if state.shared:
            io = LunIo(lun, partial(self._volumes.registered_paths, lun))
        else:
            io = yield from self._reserve(lun, key)
        block, before = yield from self._usable_label(io, state, key)
        # A foreign label gets the token only with the new signature.
        is_foreign = before.lab != self._lab
        mount = before.mount if is_foreign else key.fencing_token
        label = replace(before, mount=mount, revision=0, attempt=before.attempt + 1)
        asked_at = self._out.now
        while not is_foreign and before.mount > key.fencing_token and not self._is_current(asked_at):
            yield Wait(PAUSE_US)  # another node may have taken over this mount
        yield from io.swap(LABEL_LBA, block, label.encode())
        if state.shared:
            yield from self._preempt_old_keys(io)
        catalog = yield from io.read_catalog(label)
        anchors = yield from io.read_anchors(catalog)
        yield from io.require_label(label.encode())
        return _FencedLun(io, label, catalog, anchors, listed_disks(catalog, anchors))

    def _usable_label(self, io: LunIo, state: CatalogState, key: ReservationKey) -> Steps[tuple[bytes, Label]]:
        block = yield from read_label(io)
        label = Label.decode(block)
        if label is None:
            disks = [disk for _, disk in self._database().virtual.disks_on(io.lun)]
            is_unused = not state.shared and not state.stored
            may_have_image = is_unused and any(disk.may_have_image for disk in disks)
            yield from io.require_blank(OWN_LUN_ANCHOR if may_have_image else None)
            return block, Label(self._lab, io.lun, state.shared)
        require_not_superseded(label, self._lab, key.fencing_token)
        if label.shared != state.shared:
            raise CatalogError(describe_other_use(label, io.lun))
        return block, label

    def _reserve(self, lun: LunId, key: ReservationKey) -> Steps[LunIo]:
        outcome, paths = yield from bring_online(
            self._out, self._paths, self._initiator, "", lun, key, self._is_current
        )
        if outcome is DiskOutcome.SUPERSEDED:
            raise CatalogError(SUPERSEDED)
        if outcome is DiskOutcome.FOREIGN:
            raise CatalogError(f"cannot be mounted: {outcome.value}; {foreign_remedy(lun)}")
        if outcome is not DiskOutcome.ONLINE:
            raise CommandFailed(UNKNOWN)
        return LunIo(lun, lambda: paths)

    def _preempt_old_keys(self, io: LunIo) -> Steps[None]:
        """Remove every key of this lab that is not a member's current one. No VM of ours runs on the volume."""
        keys: Keys = yield from io.send(READ_KEYS)
        mine = self._volumes.current_key(io.lun)
        if mine is None:
            raise CommandFailed(UNKNOWN)
        for key in sorted(set(keys.keys) - {mine.key}):
            if classify_key(self._database(), self._me, key) in (KeyKind.STALE, KeyKind.LATE):
                yield from io.send(PersistentReserveOut(ReserveOut.PREEMPT, key=mine.key, service_key=key))

    def _confirm_moves(self, luns: list[_FencedLun]) -> Steps[None]:
        disks = list(chain.from_iterable(found.disks for found in luns))
        confirmed = dict(zip(disks, after_moves(disks), strict=True))
        for found in luns:
            for disk in found.disks:
                tree = confirmed[disk].tree
                if tree is not None and tree != disk.tree:
                    yield from _write_slot(found, disk, tree)
            found.disks = [confirmed[disk] for disk in found.disks]

    def _finish(self, found: _FencedLun, key: ReservationKey) -> Steps[MountedLun]:
        """Run step 5. Raises CatalogError."""
        io = found.io
        shared = found.label.shared
        if not self._is_ours(found):
            yield from self._confirm_moves([found])
        check_disks(found.catalog, found.disks, shared=shared)
        disks = [disk for disk in found.disks if disk.is_here]
        claims = filter(None, (Claim.decode(anchor[:BLOCK_BYTES]) for anchor in found.anchors.values()))
        token = max((found.catalog.token, *(claim.fencing_token for claim in claims)))
        if not self._is_ours(found) or self._has_known_id(disks):
            disks = yield from self._sign(found, disks, key)
            token = 0
        for disk in () if shared else disks:  # a claim outlasts a reservation that the array loses
            yield from io.send(Write(OWN_LUN_ANCHOR, Claim(disk.entry.disk.id, key.fencing_token, key.node).encode()))
        catalog = replace(found.catalog, entries=(), token=token) if found.label.length else None
        return MountedLun(io.lun, shared, catalog, tuple(disks))

    def _has_known_id(self, disks: list[ListedDisk]) -> bool:
        """Return True if one of the disks has the id of a disk on a LUN that is mounted."""
        database = self._database()
        ids = {disk.entry.disk.id for disk in disks}
        unmounted = {state.lun for state in database.catalogs.unmounted}
        known = chain.from_iterable(user.definition.disks for user in database.virtual.users())
        return any(disk.id in ids and disk.lun not in unmounted for disk in known)

    def _sign(self, found: _FencedLun, disks: list[ListedDisk], key: ReservationKey) -> Steps[list[ListedDisk]]:
        """Give disks new ids. Each anchor keeps its old tree in one slot, so the catalog's commit switches them all."""
        io = found.io
        signature = NewSignature(found.label.lab, io.lun)
        signed = [signature.translate(disk) for disk in disks]
        if self._has_known_id(signed):
            raise CatalogError("is a second copy of a LUN that the cluster has; remove the first copy, or this one")
        capacity = yield from io.capacity()
        claims = {}
        for extent in found.catalog.extents:
            if extent.first < capacity:
                claims[extent.first] = yield from io.read(extent.first)
        yield from io.require_label(found.label.encode())
        for first, claim in claims.items():  # their tokens mean nothing here
            yield from io.swap(first, claim, bytes(BLOCK_BYTES))
        for old, new in zip(disks, signed, strict=True):
            if new.tree is not None:
                yield from _write_slot(found, old, new.tree)
        catalog = replace(found.catalog, entries=tuple(disk.entry for disk in signed), token=0)
        label = replace(found.label, lab=self._lab, lun=io.lun, mount=key.fencing_token)
        yield from io.commit(found.label.encode(), found.label, label, catalog)
        return signed


def _describe_wait(other: LunId) -> str:
    remedy = f"present LUN {other} to the nodes again, or repair it (see `hvc get lun`)"
    return f"waits for LUN {other}, because a disk was moving between them; {remedy}"


def read_label(io: LunIo) -> Steps[bytes]:
    """Return the label's block. Raises CatalogError if the array refuses it, so that other LUNs need not wait."""
    try:
        return (yield from io.read(LABEL_LBA))
    except CommandFailed as error:
        if error.result.status is Status.UNKNOWN or should_retry(error.result):
            raise
        raise CatalogError(f"cannot be read: {error}; see `hvc get lun`") from None


def _write_slot(found: _FencedLun, disk: ListedDisk, tree: LayerTree) -> Steps[None]:
    """Write a tree to the slot that does not hold the newest tree of `disk`."""
    first = disk.entry.disk.anchor
    anchor = found.anchors[first]
    _, spare = newest_slot(anchor, disk.entry.disk.id)
    at = SLOTS[spare] * BLOCK_BYTES
    slot = encode_slot(tree)
    yield from found.io.swap(first + SLOTS[spare], anchor[at:], slot)
    found.anchors[first] = anchor[:at] + slot + anchor[at + len(slot) :]
