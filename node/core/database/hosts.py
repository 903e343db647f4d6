"""The hosts of the lab, with their places and hardware (decision 0079)."""

from typing import TypeAlias

from model.cluster.definition import NodeDefinition
from model.cluster.force_epochs import first_fencing_token
from model.cluster.settings import NodeSettings
from model.cluster.vocabulary import NO_NODE, Incarnation, NodeId
from model.formats.wording import name_list
from model.values import replace
from node.core.interface.commands import ChangeSwitch, DropHost, PutHost, RetireHost

from . import hardware
from .disk_changes import DiskChanges
from .lifetime import ClusterTables
from .records import Group, HostsImage, Member
from .virtual_disks import VirtualDisks

HostCommand: TypeAlias = PutHost | RetireHost | DropHost | ChangeSwitch


class Hosts:
    """Each member's definition, by id. `removed` has the ids of former hosts, which are never used again."""

    def __init__(
        self, database: ClusterTables, virtual: VirtualDisks, disk_changes: DiskChanges, image: HostsImage
    ) -> None:
        self._database = database
        self._virtual = virtual
        self._disk_changes = disk_changes
        self.definitions = {host.id: host for host in sorted(image.definitions, key=lambda host: host.id)}
        self.removed = image.removed

    def image(self) -> HostsImage:
        """Return the state as an immutable value."""
        return HostsImage(tuple(self.definitions.values()), self.removed)

    def follow_members(self) -> tuple[NodeDefinition, ...]:
        """Copy each member's vote and membership to its definition, and return the definitions."""
        for host in tuple(self.definitions.values()):
            member = self._database.members[host.id]
            if (host.weight, host.outside) != (member.weight, member.outside):
                self.definitions[host.id] = replace(host, weight=member.weight, outside=member.outside)
        return tuple(self.definitions.values())

    def removal_problem(self, node: NodeId) -> str:
        """Return which VMs depend on a host, with the remedy, or "" if none does."""
        groups = self._database.groups.values()
        name = self.definitions[node].name
        if owned := [group.name for group in groups if node in (group.owner, group.moving_to)]:
            return f"{name} owns {name_list(owned)}; move or remove them first"
        if tied := [group.name for group in groups if group.definition.possible == (node,)]:
            return f"{name} is the only possible owner of {name_list(tied)}; give them another one first"
        if with_iso := [group.name for group in groups if group.definition.vm.iso_hosts == (node,)]:
            return f"only {name} has the ISO of {name_list(with_iso)}; eject it first"
        return ""

    def may_drop(self, member: Member) -> bool:
        """Return True if DropHost would take effect. The leader must also check that the host has no vote."""
        return member.retiring and member.outside and not member.up and not self.removal_problem(member.id)

    def apply(self, command: HostCommand) -> bool:
        """Apply a command, and return False if it had no effect."""
        if isinstance(command, PutHost):
            return self._put(command)
        member = self._database.members.get(command.node)
        if member is None:
            return False
        match command:
            case ChangeSwitch():
                return self._change_switch(command)
            case RetireHost():
                self._database.members[member.id] = replace(member, retiring=member.outside)
                return member.outside != member.retiring
            case DropHost():
                return self.may_drop(member) and self._drop(member.id)

    def _put(self, command: PutHost) -> bool:
        database, host = self._database, command.host
        before = self.definitions.get(host.id)
        if host.id in self.removed:
            return False
        if before is None:
            is_bare = not database.record.exists
            member = Member(
                host.id, host.name, host.weight, command.store, Incarnation(0), up=False, paused=False,
                admission=first_fencing_token(database.epoch), outside=not is_bare, bare=is_bare,
            )  # fmt: skip
            database.members = dict(sorted({**database.members, host.id: member}.items()))
        self.definitions = dict(sorted({**self.definitions, host.id: host}.items()))
        if before is not None and hardware.processor_of(before) != hardware.processor_of(host):
            self._keep_processor_features(before)
        database.layout_changed()
        return True

    def _change_switch(self, command: ChangeSwitch) -> bool:
        host = self.definitions[command.node]
        others = set(host.missing_switches) - {command.name}
        missing = tuple(sorted(others if command.present else {*others, command.name}))
        if missing == host.missing_switches or hardware.switch_refusal(self._database.groups.values(), command):
            return False
        self.definitions[host.id] = replace(host, missing_switches=missing)
        self._database.layout_changed()
        return True

    def _drop(self, node: NodeId) -> bool:
        database = self._database
        host = self.definitions.pop(node)
        self.removed = tuple(sorted((*self.removed, node)))
        self._keep_processor_features(host)
        for group in tuple(database.groups.values()):
            if (changed := _without_host(group, node)) != group:
                database.put(changed)
        for volume in tuple(database.volumes.values()):
            if volume.coordinator == node:
                database.volumes[volume.name] = replace(volume, coordinator=NO_NODE, chosen=False)
        for stand_in in tuple(self._virtual.stand_ins.values()):
            if stand_in.owner == node:
                database.put(replace(stand_in, owner=min(self.definitions)))
                self._disk_changes.owner_changed(self._virtual.stand_ins[stand_in.name])
        del database.members[node]
        database.settings = database.settings.with_object(NodeSettings(node))
        database.layout_changed()
        return True

    def _keep_processor_features(self, former: NodeDefinition) -> None:
        """Make the VMs that booted on a processor that is gone refer to the oldest one that has all of its features.

        They can then migrate to the same hosts as before.
        """
        alike = [host for host in self.definitions.values() if hardware.has_features_of(host, former)]
        oldest = min(alike, key=lambda host: host.processor_generation, default=None)
        for group in tuple(self._database.groups.values()):
            if group.booted_on == former.id:
                self._database.put(replace(group, booted_on=group.owner if oldest is None else oldest.id))


def _without_host(group: Group, node: NodeId) -> Group:
    def others(nodes: tuple[NodeId, ...]) -> tuple[NodeId, ...]:
        return tuple(other for other in nodes if other != node)

    role = group.definition
    role = replace(
        role,
        preferred=others(role.preferred),
        possible=others(role.possible),
        owner=None if role.owner == node else role.owner,
        vm=replace(role.vm, iso_hosts=others(role.vm.iso_hosts)),
    )
    return replace(group, definition=role, home=NO_NODE if group.home == node else group.home)
