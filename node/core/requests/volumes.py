"""Decides the operations on a Cluster Shared Volume's coordinator and space.

Changing the coordinator does not affect VMs, because they write to the volume directly.
"""

from __future__ import annotations

from collections import Counter

from model import operations as op
from model.cluster.vocabulary import BLOCK_BYTES, NO_NODE
from model.formats.sizes import describe_size
from node.core.interface.commands import AssignVolume
from node.core.interface.storage_commands import ChangeVolume
from node.core.placement.placement import describe_unavailable

from .decision import Cluster, Decision, decide, ensured, refused


@decide.register
def _move_volume(operation: op.MoveCsv, cluster: Cluster) -> Decision:
    """Move a volume to the requested coordinator, or to the node that coordinates the fewest volumes."""
    volumes, target, nodes = cluster.database.volumes, cluster.node_id(operation.to), cluster.candidates()
    volume = volumes[operation.volume]
    if target == NO_NODE:
        counts = Counter(each.coordinator for each in volumes.values())
        others = [node for node in nodes.groups if node != volume.coordinator]
        if not others:
            return refused("no-candidate", f"no other node can coordinate {volume.name}")
        target = min(others, key=lambda node: (counts[node], node))
    elif target not in nodes.groups:
        return refused("no-candidate", describe_unavailable(target, nodes))
    command = AssignVolume(volume.name, volume.changes, target, "an operator moved it", True)
    text = f"{volume.name} is coordinated by {cluster.name_of(target)}"
    return ensured(text, command, holds=target == volume.coordinator)


@decide.register
def _fill_or_clean(operation: op.FillVolume | op.CleanVolume, cluster: Cluster) -> Decision:
    return _change(cluster, ChangeVolume(operation.volume, filled=isinstance(operation, op.FillVolume)))


@decide.register
def _grow(operation: op.GrowVolume, cluster: Cluster) -> Decision:
    volume, blocks = cluster.database.volumes[operation.volume], op.blocks_of(operation.size, BLOCK_BYTES)
    if blocks < volume.blocks:
        return refused("refused", f"{volume.name} has {describe_size(volume.blocks * BLOCK_BYTES)}; it can only grow")
    return _change(cluster, ChangeVolume(volume.name, blocks))


def _change(cluster: Cluster, command: ChangeVolume) -> Decision:
    name, after = command.volume, cluster.after(command)
    space = after.storage.space(name)
    free, size = describe_size(space.free * BLOCK_BYTES), describe_size(space.size * BLOCK_BYTES)
    text = f"{name} is full" if space.full else f"{name} has {free} of {size} free"
    return ensured(text, command, holds=after.volumes[name] == cluster.database.volumes[name])
