"""The cluster database: the state machine that Raft replicates.

It is deterministic, so equal logs produce equal databases. A command whose precondition fails has no effect.
"""

from collections.abc import Container, Sequence
from functools import lru_cache

from model.cluster.core_groups import WITNESS, CoreResource
from model.cluster.definition import ClusterDefinition, VolumeDefinition, WitnessResource, initial_store_id
from model.cluster.force_epochs import first_fencing_token
from model.cluster.layout import Layout
from model.cluster.policy import AffinityRule, Priority
from model.cluster.properties import CHANGEABLE
from model.cluster.settings import ClusterSettings, NodeSettings
from model.cluster.vocabulary import (
    GUEST_SHUTDOWN,
    NO_NODE,
    DrainStatus,
    Failback,
    FencingToken,
    GroupState,
    Incarnation,
    NodeId,
    ResourceState,
)
from model.cluster.votes import Configuration, Voter
from model.formats.canonical_json import dump, load
from model.history.fact_codes import FactCode
from model.values import replace
from model.vms import unclustered
from node.core.interface.catalog_commands import CatalogCommand, RemountLun
from node.core.interface.commands import (
    AddMember,
    AssignGroup,
    AssignVolume,
    Batch,
    BeginMove,
    CancelMigration,
    ChangeCoreGroups,
    ChangeGroup,
    ChangeGroupSettings,
    ChangeSettings,
    ChangeVm,
    Command,
    Configure,
    CreateCluster,
    DestroyCluster,
    DropRule,
    EndDrain,
    EndForced,
    EvictMember,
    FailNow,
    FailPlacement,
    ForceQuorum,
    ForgetLosses,
    FormCluster,
    MoveOffline,
    MoveTogether,
    NodeDown,
    NodeIsolated,
    NodeReturned,
    NodeUp,
    Noop,
    PauseNode,
    Preempt,
    PutResources,
    PutRule,
    PutSet,
    QuarantineNode,
    ReleaseNode,
    ReportGroup,
    SetDesired,
    SetMigrationsHung,
    SetPaused,
    SetProperty,
    SetResourceDesired,
    SetRole,
    SetWeight,
    SingleCommand,
    StopGroup,
    UseWitness,
)
from node.core.interface.disk_commands import DiskCommand, DropDisk, LunCommand, ReportDisks, UnshareVolume
from node.core.interface.requests import RecordRequest
from node.core.interface.storage_commands import (
    StorageCommand,
)

from . import hardware, lifetime
from .catalogs import Catalogs
from .disk_changes import DiskChanges
from .disk_reports import DiskReports
from .disks import Disks
from .group_index import GroupIndex
from .hosts import HostCommand, Hosts
from .mounts import Mounts
from .records import NO_MEMORY, DatabaseImage, DisksImage, Group, HostsImage, Member, Volume, fresh
from .requests import DecidedRequests
from .storage import Storage
from .virtual_disks import VirtualDisks

__all__ = ["Database", "DatabaseImage", "Group", "Member", "Volume"]


@lru_cache(maxsize=2)
def _image(data: bytes) -> DatabaseImage:
    """Parse a snapshot. Cached because a node reads its snapshot several times at startup."""
    return load(DatabaseImage, data)


class Database:
    """The cluster's nodes, groups and volumes. `members` is sorted by id; `groups` and `volumes` by name."""

    def __init__(self, image: DatabaseImage) -> None:
        self.members: dict[NodeId, Member] = {m.id: m for m in sorted(image.members, key=lambda m: m.id)}
        self.groups: dict[str, Group] = {g.name: g for g in sorted(image.groups, key=lambda g: g.name)}
        self.group_index = GroupIndex()
        for group in self.groups.values():
            self.group_index.add(group)
        self._witness = image.witness
        self._dynamic_witness = image.dynamic_witness
        self.record = image.record
        self.core = image.core
        self.epoch = image.epoch
        self.forced = image.forced
        self.rules = image.rules
        self.volumes: dict[str, Volume] = {v.name: v for v in sorted(image.volumes, key=lambda v: v.name)}
        self.changes = image.changes
        self.disk_only = image.disk_only
        self.witness_lun = image.witness_lun
        self.file_witness = image.file_witness
        self.sets = image.sets
        self.settings = image.settings
        self.witness_name = image.witness_name
        self.former_witness_luns = image.former_witness_luns
        self._last_move = image.last_move
        self.virtual = VirtualDisks(self, image.virtual)
        self.catalogs = Catalogs(self, self.virtual, image.catalogs)
        self.disks = Disks(self, self.virtual, self.catalogs, image.disks)
        self.disk_changes = DiskChanges(self, self.disks, self.virtual, self.catalogs)
        self.hosts = Hosts(self, self.virtual, self.disk_changes, image.hosts)
        self._mounts = Mounts(self)
        self._disk_reports = DiskReports(self, self.disks, self.virtual, self.disk_changes)
        self.storage = Storage(self, self.virtual, self.catalogs, self.hosts)
        self._unsettled: set[str] = set()  # the users of disks that the current command has changed
        self.requests = DecidedRequests(image.requests)
        self._set_layout(image.layout_version)
        self.version = 0  # increases with every change, so that readers can cache

    def _set_layout(self, version: int) -> None:
        self.definitions = tuple(group.definition for group in self.groups.values())
        """All group definitions. The same tuple object is reused until the layout changes."""
        volumes = tuple(
            VolumeDefinition(v.name, v.lun, v.folder, v.blocks, v.id, v.site) for v in self.volumes.values()
        )
        self.layout = Layout(
            version, self.definitions, volumes, self.witness_lun, self.file_witness, self.sets, self.settings,
            witness_name=self.witness_name, available=self.disks.available, nodes=self.hosts.follow_members(),
            former_witness_luns=self.former_witness_luns, disks=tuple(self.disks.definitions.values()),
            holds=self.disks.holds, detached_disks=self.virtual.detached, record=self.record,
            unregistered_vms=self.virtual.unregistered, catalog_problems=self.catalogs.problems, changes=self.changes,
        )  # fmt: skip
        """The current groups, volumes and witness. The object is replaced only when they change."""

    def layout_changed(self) -> None:
        """Publish a new `layout`. Call this after changing a host, a group's definition, the volumes or the witness."""
        self._set_layout(self.layout.version + 1)

    @staticmethod
    def created(definition: ClusterDefinition, *, images_written: bool = False) -> Database:
        """Return a new cluster's database. Each group goes to its first preferred owner, or is placed round-robin."""
        members = tuple(
            Member(
                n.id, n.name, n.weight, initial_store_id(definition.id, n.id), Incarnation(0), False, False,
                outside=n.outside, bare=definition.bare,
            )
            for n in definition.nodes
        )  # fmt: skip
        inside = tuple(n.id for n in definition.nodes if not n.outside)
        groups: list[Group] = []
        for position, group in enumerate(definition.groups):
            able = tuple(node for node in group.possible if node in inside) or inside
            owner = group.owner or (group.preferred[0] if group.preferred else able[position % len(able)])
            reason = "initial owner at cluster creation"
            # A real VM stays off until the lab has written its image.
            awaits_image = group.vm.is_real and not images_written
            starts = group.policy.priority is not Priority.NO_AUTO_START and not awaits_image
            groups.append(
                Group(
                    group, owner, FencingToken(0), GroupState.OFFLINE, starts, NO_NODE, True, False, "created", reason,
                    resources=fresh(group),
                )
            )  # fmt: skip
        dynamic = definition.properties.dynamic_quorum and definition.properties.dynamic_witness
        volumes = tuple(
            Volume(v.name, v.lun, blocks=v.blocks, folder=v.folder, site=v.site) for v in definition.volumes
        )
        image = DatabaseImage(
            members, tuple(groups), definition.has_witness, dynamic, rules=definition.rules, volumes=volumes,
            witness_lun=definition.witness_lun, file_witness=definition.file_witness,
            sets=definition.sets, settings=definition.settings, record=definition.record,
            witness_name=definition.witness_name, disks=DisksImage(definitions=definition.all_disks()),
            hosts=HostsImage(definition.nodes),
        )  # fmt: skip
        database = Database(image)
        for volume in volumes:
            database.catalogs.add_volume(volume.lun, token=0)
        for name in database.groups:
            database.catalogs.follow(name)
        return database

    def first_configuration(self) -> Configuration:
        """Return the initial voters: nodes with NodeWeight 1, and the witness if it is static or breaks a tie."""
        voters = tuple(Voter(m.id, m.store) for m in self.members.values() if m.has_vote)
        return Configuration(voters, self._witness and (len(voters) % 2 == 0 or not self._dynamic_witness))

    def encode(self) -> bytes:
        """Serialize the database as canonical JSON."""
        return dump(self.image())

    def image(self) -> DatabaseImage:
        """Return the database as an immutable value."""
        members, groups = tuple(self.members.values()), tuple(self.groups.values())
        volumes = tuple(self.volumes.values())
        return DatabaseImage(
            members, groups, self._witness, self._dynamic_witness, self.epoch, self.forced, self.rules, volumes,
            self.changes, self.disk_only, self.witness_lun, self.file_witness, self.layout.version,
            sets=self.sets, settings=self.settings, record=self.record, core=self.core,
            virtual=self.virtual.image(), disks=self.disks.image(), catalogs=self.catalogs.image(),
            witness_name=self.witness_name, former_witness_luns=self.former_witness_luns,
            hosts=self.hosts.image(), last_move=self._last_move, requests=self.requests.image(),
        )  # fmt: skip

    def after(self, commands: Sequence[Command]) -> Database:
        """Return the database as it would be after `commands`. Without any, that is this object, not a copy."""
        database = Database(self.image()) if commands else self
        for command in commands:
            database.apply(command)
        return database

    @staticmethod
    def decode(data: bytes) -> Database:
        """Parse the output of `encode`. Raises Malformed."""
        return Database(_image(data))

    @property
    def has_witness(self) -> bool:
        """Whether the quorum configuration uses a witness."""
        return self._witness

    @property
    def uses_witness(self) -> bool:
        """Whether the quorum configuration has a witness that no operator has stopped, so that it may have a vote."""
        return self._witness and not self.core.witness_is_stopped

    @property
    def witness(self) -> WitnessResource | None:
        """The configured witness, used or not. The voter set switches to it once the old witness has no vote."""
        return WitnessResource.of(self.witness_lun, self.file_witness, self.witness_name)

    @property
    def missing_switches(self) -> hardware.MissingSwitches:
        """The virtual switches that the hosts lack."""
        pairs: list[tuple[NodeId, str]] = []
        for host in self.layout.nodes:
            pairs += [(host.id, name) for name in host.missing_switches]
        return tuple(pairs)

    def is_member(self, node: NodeId, incarnation: Incarnation) -> bool:
        """Return True if the node is up with exactly this incarnation."""
        member = self.members.get(node)
        return member is not None and member.up and member.incarnation == incarnation

    def owned_by(self, node: NodeId) -> list[Group]:
        """Return the node's groups in any state, sorted by name."""
        return self._named(self.group_index.owned.get(node))

    def pending_on(self, node: NodeId) -> list[Group]:
        """Return the groups that the node is bringing online, sorted by name."""
        return self._named(self.group_index.pending.get(node))

    def needing_attention(self, able: Container[NodeId]) -> list[Group]:
        """Return the groups that may need a decision, by name. Stable groups on the nodes in `able` are omitted."""
        names = self.group_index.watched
        for node, owned in self.group_index.owned.items():
            if owned and node not in able:
                names = names | owned
        return self._named(names)

    def _named(self, names: set[str] | None) -> list[Group]:
        return [self.groups[name] for name in sorted(names)] if names else []

    def disk_user(self, name: str) -> Group | None:
        """Return a group, or the stand-in of a detached disk."""
        return self.groups.get(name) or self.virtual.stand_ins.get(name)

    def put(self, group: Group) -> None:
        """Store a changed group and update the index. All changes to groups go through here."""
        self._unsettled.add(group.name)
        if group.name in self.virtual.stand_ins:
            self.virtual.stand_ins[group.name] = group
            return
        has_new_host = not group.definition.clustered and group.definition.possible != (group.owner,)
        if has_new_host:
            group = replace(group, definition=unclustered.on_host(group.definition, group.owner))
        before = self.groups[group.name]
        if before.starts_away and (why := before.why_start_failed(group)):
            self._note_failed_arrival(before.home, self.describe_arrival(before, why))
        if before.goes_down(group):
            why = group.reason or group.cause
            self._note_failed_arrival(before.owner, f"{group.name} went down before it had moved: {why}")
        self.group_index.remove(before)
        self.group_index.add(group)
        self.groups[group.name] = group
        if has_new_host:
            self.layout_changed()

    def add(self, group: Group) -> None:
        """Add a new group."""
        self.groups = dict(sorted({**self.groups, group.name: group}.items()))
        self.group_index.add(group)
        self._unsettled.add(group.name)
        self.layout_changed()

    def drop(self, group: Group, successor: str = "") -> None:
        """Delete a group. Its place in affinity rules and group sets goes to `successor`, if one is named."""
        self.group_index.remove(self.groups.pop(group.name))
        self._leave_rules_and_sets(group.name, successor)
        self.layout_changed()

    def _leave_rules_and_sets(self, name: str, successor: str = "") -> None:
        def remaining(groups: tuple[str, ...]) -> tuple[str, ...]:
            return tuple(filter(None, (successor if group == name else group for group in groups)))

        self.rules = tuple(replace(rule, groups=remaining(rule.groups)) for rule in self.rules)
        self.sets = tuple(replace(group_set, groups=remaining(group_set.groups)) for group_set in self.sets)

    def apply(self, command: Command) -> bool:
        """Apply a committed command. Return False if it had no effect on the database."""
        if isinstance(command, Batch):
            return sum(map(self.apply, command.commands)) > 0
        changed = self._apply(command)
        if changed:
            self.version += 1
            self._unsettled.update(self.virtual.release_merges())
            for name in sorted(self._unsettled):
                self._settle(name)
        self._unsettled.clear()
        return changed

    def _settle(self, name: str) -> None:
        self.catalogs.follow(name)
        if (user := self.disk_user(name)) is not None:
            use = self.virtual.of(name)
            self.disk_changes.settle(user)
            if self.virtual.of(name) is not use:
                self.catalogs.follow(name)

    def _apply(self, command: SingleCommand | Configure) -> bool:
        changed: bool
        match command:
            case Noop() | Configure():
                return False
            case RecordRequest():
                changed = self.requests.apply(command)
            case FormCluster():
                changed = self._form(command.reason, offline=command.offline)
            case ForceQuorum():
                changed = self._force(command)
            case EndForced():
                changed, self.forced = self.forced, False
            case NodeUp():
                changed = self._up(command)
            case NodeDown():
                changed = self._down(command)
            case PauseNode():
                changed = self._pause(command)
            case SetMigrationsHung():
                changed = self._hang_migrations(command)
            case ChangeGroup() | ChangeGroupSettings():
                changed = self._change_definition(command)
            case StopGroup() | SetPaused() | SetRole() | ChangeVm():
                changed = self._change_vm(command)
            case EndDrain():
                changed = self._end_drain(command)
            case PutRule() | DropRule() | PutSet():
                changed = self._put_rule_or_set(command)
            case ChangeSettings():
                changed = self._change_settings(command.settings)
            case ChangeCoreGroups(core):
                changed, self.core = core != self.core, core
            case SetWeight():
                changed = self._set_weight(command)
            case EvictMember() | AddMember():
                changed = self._evict_or_add(command)
            case CreateCluster() | DestroyCluster():
                changed = lifetime.apply(self, command)
            case SetProperty(name, value):
                changed = self._set_property(name, value)
            case _ if isinstance(command, HostCommand):
                changed = self.hosts.apply(command)
            case UseWitness():
                changed = self._use_witness(command)
            case NodeIsolated() | NodeReturned() | QuarantineNode() | ReleaseNode() | ForgetLosses():
                changed = self._change_member(command)
            case AssignVolume():
                changed = self._assign_coordinator(command)
            case _ if isinstance(command, StorageCommand):
                changed = self.storage.apply(command)
            case SetResourceDesired() | FailNow():
                changed = self._apply_resource_request(command)
            case PutResources():
                changed = self._put_resources(command)
            case MoveOffline() | FailPlacement():
                changed = self._change_offline_group(command)
            case MoveTogether(moves):
                changed = self._move_together(moves)
            case AssignGroup() | BeginMove() | CancelMigration() | Preempt() | ReportGroup() | SetDesired():
                changed = self._change_group(command)
            case _ if isinstance(command, CatalogCommand):
                changed = self._mounts.apply(command)
                if isinstance(command, RemountLun):
                    self.requests.expire(unfinished=False)
            case _:
                changed = self._change_disks(command)
        return changed

    def _move_together(self, moves: tuple[BeginMove, ...]) -> bool:
        groups = self.groups
        if not moves or not all(move.group in groups and groups[move.group].may_begin(move) for move in moves):
            return False
        for move in moves:
            self._change_group(move)
        return True

    def _change_disks(self, command: DiskCommand) -> bool:
        if isinstance(command, DropDisk | UnshareVolume):
            self.disk_changes.forget_users_on(command.lun)
        if isinstance(command, LunCommand):
            return self.disks.apply(command)
        if isinstance(command, ReportDisks):
            return self._disk_reports.apply(command)
        return self.disk_changes.apply(command)

    def _set_property(self, name: str, value: int) -> bool:
        if name not in CHANGEABLE or (name, value) in self.changes:
            return False
        self.changes = tuple(sorted({**dict(self.changes), name: value}.items()))
        self.layout_changed()
        return True

    def _change_vm(self, command: StopGroup | SetPaused | SetRole | ChangeVm) -> bool:
        group = self.groups.get(command.definition.name if isinstance(command, ChangeVm) else command.group)
        if group is None:
            return False
        vm, moving_to = group.definition, group.moving_to if group.runs or group.arrives else NO_NODE
        match command:
            case StopGroup():
                new = group.stopped(command.action)
            case SetPaused():
                new = replace(group, power=replace(group.power, paused=command.paused and group.runs))
            case ChangeVm():  # the target of an unfinished move suited the old settings
                new = replace(group, definition=command.definition, moving_to=moving_to)
            case _:
                vm = unclustered.with_role(vm) if command.clustered else unclustered.on_host(vm, group.owner)
                new = replace(group, definition=vm, moving_to=moving_to, home=NO_NODE)
                self._leave_rules_and_sets(group.name)
        with self.disk_changes.changing(group):
            self.disk_changes.redefine(replace(new, definition=group.definition), new.definition)
        return new != group

    def _use_witness(self, command: UseWitness) -> bool:
        before = (self._witness, self.disk_only, self.witness)
        new = command.resource or self.witness
        if command.used and new is not None and new != self.witness:
            if new.lun is not None and self.disks.witness_problem(new.lun):
                return False
            self.replace_witness(new)
        if not command.used and self.core.witness_is_stopped:
            self._reset_witness_resource()
        self._witness = command.used
        self.disk_only = command.used and command.only and self.file_witness is None
        return before != (self._witness, self.disk_only, self.witness)

    def replace_witness(self, new: WitnessResource) -> None:
        """Configure another witness, or NO_WITNESS."""
        luns = {*self.former_witness_luns, self.witness_lun} - {new.lun}
        self.former_witness_luns = tuple(sorted(lun for lun in luns if lun is not None))
        if new.lun is not None:
            self.disks.take_witness(new.lun)
        self.witness_lun, self.file_witness, self.witness_name = new.lun, new.kind, new.name
        self._reset_witness_resource()
        self.layout_changed()

    def _reset_witness_resource(self) -> None:
        resource = CoreResource(WITNESS, state=ResourceState.ONLINE_PENDING, reason="the quorum configuration changed")
        self.core = self.core.with_resource(resource)

    def _force(self, command: ForceQuorum) -> bool:
        self.epoch = command.epoch
        self.forced = True
        self._mounts.quorum_forced()
        self.requests.expire(unfinished=True)
        minimum = first_fencing_token(command.epoch)
        self._set_layout(max(self.layout.version, minimum))
        for group in tuple(self.virtual.users()):
            self.put(group.outranking(minimum))
        for member in tuple(self.members.values()):
            self.members[member.id] = replace(member, admission=max(member.admission, minimum))
        return self._form(command.reason)

    def _form(self, reason: str, *, offline: bool = False) -> bool:
        for member in tuple(self.members.values()):
            self.members[member.id] = replace(member, up=False, isolated=False)
            self._end_faults(member.id)
        for group in tuple(self.groups.values()):
            if group.runs or group.state is GroupState.OFFLINE:
                self.put(group.taken_offline("form", reason, waiting=True))
        if offline:
            for group in tuple(self.groups.values()):
                self.put(replace(group, desired=False))
        return True

    def _up(self, command: NodeUp) -> bool:
        member = self.members.get(command.node)
        if member is None or member.outside or (member.up and member.incarnation >= command.incarnation):
            return False
        self.members[member.id] = replace(
            member.admitted(), up=True, incarnation=command.incarnation, store=command.store, isolated=False
        )
        self._end_faults(member.id)
        for group in self.owned_by(member.id):
            is_held = any(hold.keeps_off for hold in self.disks.holds_on(group.name))
            if unclustered.start_action(group.definition) == "Start" and not group.runs and not is_held:
                self.put(group.wanted(True))
        self._end_disk_instances(member.id)
        return True

    def _down(self, command: NodeDown) -> bool:
        member = self.members.get(command.node)
        if member is None or not member.up or member.incarnation != command.incarnation:
            return False
        losses = member.losses + command.sudden
        self.members[member.id] = replace(member, up=False, isolated=False, losses=losses, recalls=False)
        self._end_faults(member.id)
        for group in self.owned_by(member.id):
            stopped_with_host = not group.definition.clustered and group.state is GroupState.OFFLINE and group.desired
            if group.runs or (stopped_with_host and not group.arrives):
                self.put(group.taken_offline("node", command.reason, waiting=group.waiting, code=command.code))
        self._end_disk_instances(member.id)
        return True

    def _hang_migrations(self, command: SetMigrationsHung) -> bool:
        member = self.members.get(command.node)
        if member is None or member.migrations_hang == command.hung:
            return False
        self.members[member.id] = replace(member, migrations_hang=command.hung)
        return True

    def _end_faults(self, node: NodeId) -> None:
        """End the injected faults of a node's cluster service, because that has stopped."""
        self._hang_migrations(SetMigrationsHung(node, False))
        for volume in self.stalled_volumes(node):
            self.volumes[volume.name] = replace(volume, stalled=False)

    def stalled_volumes(self, node: NodeId) -> list[Volume]:
        """Return the volumes that a node coordinates without answering the other nodes."""
        return [volume for volume in self.volumes.values() if volume.stalled and volume.coordinator == node]

    def _end_disk_instances(self, node: NodeId) -> None:
        """Have the work on disks without a running VM begin again, because a node has joined, returned or left."""
        orphans = [
            user for user in self.virtual.stand_ins.values() if user.owner == node or not self.members[user.owner].up
        ]
        for user in (*self.owned_by(node), *orphans):
            self.disk_changes.owner_changed(user)

    def _change_member(
        self, command: NodeIsolated | NodeReturned | QuarantineNode | ReleaseNode | ForgetLosses
    ) -> bool:
        member = self.members.get(command.node)
        if member is None or member.after(command) == member:
            return False
        self.members[member.id] = member.after(command)
        if isinstance(command, NodeReturned):
            self._end_disk_instances(member.id)
        return True

    def _change_definition(self, command: ChangeGroup | ChangeGroupSettings) -> bool:
        group = self.groups.get(command.group)
        if group is None:
            return False
        if isinstance(command, ChangeGroupSettings):
            definition = replace(group.definition, settings=command.settings)
        else:
            definition = replace(
                group.definition, policy=command.policy, preferred=command.preferred, possible=command.possible
            )
        if definition == group.definition:
            return False
        self.put(replace(group, definition=definition))
        self.layout_changed()
        return True

    def _pause(self, command: PauseNode) -> bool:
        member = self.members.get(command.node)
        unchanged = member is not None and member.paused == command.paused and not command.drain
        if member is None or (unchanged and (command.paused or command.failback is not Failback.IMMEDIATE)):
            return False
        self.members[member.id] = member.paused_by(command)
        if not command.paused and command.failback is Failback.NO_FAILBACK:
            for group in tuple(self.groups.values()):
                if group.home == member.id:
                    self.put(replace(group, home=NO_NODE))
        return True

    def _put_rule_or_set(self, command: PutRule | DropRule | PutSet) -> bool:
        before = (self.rules, self.sets)
        if isinstance(command, PutSet):
            sets = {**{group_set.name: group_set for group_set in self.sets}, command.name: command.value}
            self.sets = tuple(
                group_set for name, group_set in sets.items() if group_set is not None and group_set.name == name
            )
        else:
            self.rules = self._rules_after(command)
        if self.sets != before[1]:
            self.layout_changed()
        return (self.rules, self.sets) != before

    def _change_settings(self, settings: ClusterSettings) -> bool:
        if settings == self.settings:
            return False
        self.settings = settings
        self.layout_changed()
        return True

    def _rules_after(self, command: PutRule | DropRule) -> tuple[AffinityRule, ...]:
        """Return the rules after the command. A replaced rule keeps its position; a new rule goes last."""
        if isinstance(command, DropRule):
            return tuple(rule for rule in self.rules if rule.name != command.name)
        new = command.rule
        if any(rule.name == new.name for rule in self.rules):
            return tuple(new if rule.name == new.name else rule for rule in self.rules)
        return (*self.rules, new)

    def _set_weight(self, command: SetWeight) -> bool:
        member = self.members.get(command.node)
        if member is None or member.weight == command.weight or command.weight not in (0, 1):
            return False
        self.members[member.id] = replace(member, weight=command.weight)
        self.layout_changed()
        return True

    def has_other_member(self, node: NodeId) -> bool:
        """Return True if another member is up, so that `node` can be evicted."""
        return any(other.up and not other.outside for other in self.members.values() if other.id != node)

    def _evict_or_add(self, command: EvictMember | AddMember) -> bool:
        """Evict or add a node.

        The last node is never evicted, because no node could lead afterwards.
        """
        member, evicts = self.members.get(command.node), isinstance(command, EvictMember)
        if member is None or member.outside is evicts or (evicts and not self.has_other_member(member.id)):
            return False
        added = replace(member, outside=False, bare=False, retiring=False)
        self.members[member.id] = member.evicted() if evicts else added
        self.settings = self.settings.with_object(NodeSettings(member.id))
        self.layout_changed()
        return True

    def describe_arrival(self, group: Group, why: str) -> str:
        """Describe a group that did not come online on the target of its move."""
        target = self.members[group.moving_to or group.owner]
        return f"{group.name} did not come online on {target.name}: {why}"

    def _note_failed_arrival(self, drained: NodeId, description: str) -> None:
        member = self.members.get(drained)
        if member is not None and member.drain is DrainStatus.IN_PROGRESS and not member.failed_arrival:
            self.members[member.id] = replace(member, failed_arrival=description)

    def _end_drain(self, command: EndDrain) -> bool:
        member = self.members.get(command.node)
        if member is None or member.drain is not DrainStatus.IN_PROGRESS:
            return False
        failed_arrival = command.reason if command.is_arrival else member.failed_arrival
        self.members[member.id] = replace(member, drain=command.status, failed_arrival=failed_arrival)
        return True

    def _assign_coordinator(self, command: AssignVolume) -> bool:
        volume, member = self.volumes.get(command.volume), self.members.get(command.owner)
        is_available = command.owner == NO_NODE or (member is not None and member.up)
        if volume is None or not is_available or volume.changes != command.seen:
            return False
        assigned = replace(volume, coordinator=command.owner, changes=volume.changes + 1, stalled=False)
        self.volumes[volume.name] = replace(assigned, reason=command.reason, chosen=command.chosen)
        return True

    def _apply_resource_request(self, command: SetResourceDesired | FailNow) -> bool:
        group = self.groups.get(command.group)
        if group is None:
            return False
        changed = group.with_resource_request(command)
        self.put(changed)
        return changed != group

    def _put_resources(self, command: PutResources) -> bool:
        group = self.groups.get(command.group)
        # Only its resources tell a role from a VM.
        if group is None or not group.resources or command.resources in ((), group.definition.resources):
            return False
        self.put(group.with_resources(command.resources))
        self.layout_changed()
        return True

    def _completes_migration(self, group: Group, command: AssignGroup) -> bool:
        """Return True if `command` is the last step of a live migration that is still in progress."""
        under_way = group.migrates and group.moves == command.resumes and group.moving_to == command.owner
        return under_way and self.is_member(command.owner, command.holder)

    def retire_volume_key(self, group: Group) -> None:
        """Give the owner of a VM on a shared volume a new key, so that the VM's previous instance cannot write."""
        if group.fencing_token and any(location.extent is not None for location in self.virtual.locations(group)):
            self.retire_key(group.owner)

    def retire_key(self, node: NodeId) -> None:
        """Give a node a new key on the shared volumes."""
        if node in self.members:
            self.members[node] = self.members[node].admitted()

    def _change_offline_group(self, command: MoveOffline | FailPlacement) -> bool:
        group = self.groups.get(command.group)
        if group is None or group.runs or group.fencing_token != command.seen:
            return False
        if isinstance(command, FailPlacement):
            if group.state is not GroupState.OFFLINE or not group.desired or group.cannot_start:
                return False
            self.put(replace(group, cause=NO_MEMORY, moving_to=NO_NODE))
            return True
        if command.target not in self.members or command.target == group.owner:
            return False
        self.retire_volume_key(group)
        moved = replace(group, owner=command.target, moving_to=NO_NODE, waiting=False, home=command.home)
        self.put(replace(moved, code=FactCode.NONE))  # the code was about the previous owner
        self.disk_changes.owner_changed(self.groups[group.name])
        return True

    def _change_group(
        self, command: AssignGroup | BeginMove | CancelMigration | Preempt | ReportGroup | SetDesired
    ) -> bool:
        group = self.groups.get(command.group)
        if group is None:
            return False
        changed: Group
        match command:
            case SetDesired():
                changed = group.wanted(command.online)
                if changed == group:
                    return False
            case AssignGroup():
                member = self.members.get(command.owner)
                if group.fencing_token != command.seen or member is None or not member.up:
                    return False
                if command.resumes and not self._completes_migration(group, command):
                    return False
                outranked = max(self.virtual.last_token(group.name), self.disk_changes.reserve_memory(group))
                changed = group.outranking(outranked).assigned(command)
                self.retire_volume_key(group)
            case BeginMove():
                if not group.may_begin(command):
                    return False
                # Move numbers are cluster-wide, so they also give the order of the migration queue.
                self._last_move += 1
                changed = group.begun(command, self._last_move)
            case Preempt():
                if group.fencing_token != command.seen or not group.runs or group.preempted:
                    return False
                changed = replace(group, preempted=True, cause=command.cause)
            case CancelMigration():
                if group.fencing_token != command.seen or group.moves != command.move or not group.migrates:
                    return False
                changed = group.cancelled(command)
            case ReportGroup():
                # Ignore late reports about a group instance that has already ended.
                if group.fencing_token != command.seen or not group.runs or not group.is_new_report(command):
                    return False
                # A shutdown from inside takes the group offline, as the default ShutdownAction of a VM resource does.
                changed = (group.wanted(False) if command.cause == GUEST_SHUTDOWN else group).reported(command)
        self.put(changed)
        return True
