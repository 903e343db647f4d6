"""What the parts of the cluster database, such as `Disks`, may use of the whole."""

from typing import Protocol

from model.cluster.definition import ClusterRecord, Role
from model.cluster.vocabulary import LunId, NodeId

from .records import Group, Member, Volume


class Tables(Protocol):
    """The tables that all parts share. `Database` implements this."""

    members: dict[NodeId, Member]
    groups: dict[str, Group]
    volumes: dict[str, Volume]
    definitions: tuple[Role, ...]
    epoch: int
    record: ClusterRecord
    witness_lun: LunId | None
    former_witness_luns: tuple[LunId, ...]

    def disk_user(self, name: str) -> Group | None:
        """Return a group, or the stand-in of a detached disk."""

    def put(self, group: Group) -> None:
        """Store a changed group or stand-in."""

    def add(self, group: Group) -> None:
        """Add a new group."""

    def drop(self, group: Group, successor: str = "") -> None:
        """Delete a group. The group `successor` takes its place in affinity rules and group sets."""

    def retire_key(self, node: NodeId) -> None:
        """Give a node a new key on the shared volumes."""

    def retire_volume_key(self, group: Group) -> None:
        """Give a group's owner a new key if the group uses a shared volume."""

    def layout_changed(self) -> None:
        """Publish a new layout."""
