"""Gives a stored snapshot the present format, before a node uses it or sends it to another."""

import json

from model.cluster.definition import ClusterDefinition, NodeDefinition
from model.formats import upgrades
from model.formats.canonical_json import dump
from model.values import replace
from node.core.interface.saved_state import RaftSnapshot

from .records import DatabaseImage, HostsImage


def snapshot(stored: RaftSnapshot, initial: ClusterDefinition) -> RaftSnapshot:
    """Return a snapshot from a node's store or from the disk witness in the present format. Raises Malformed."""
    image = upgrades.load(DatabaseImage, stored.database)
    if image.members and not image.hosts.definitions:
        hosts = _hosts_before_format_13(stored.database, initial)
        # The layout gains the hosts, and only a higher version replaces one that a command has cached.
        image = replace(image, hosts=HostsImage(hosts), layout_version=image.layout_version + 1)
    return replace(stored, database=dump(image))


def _hosts_before_format_13(database: bytes, initial: ClusterDefinition) -> tuple[NodeDefinition, ...]:
    """Return the hosts of a database that stored only which switches they lacked. Nothing else could change."""
    missing_switches = json.loads(database).get("missing_switches", ())
    hosts = []
    for host in initial.nodes:
        missing = tuple(switch for node, switch in missing_switches if node == host.id)
        hosts.append(replace(host, missing_switches=missing))
    return tuple(hosts)
