"""Expands the short form of a scenario's lab (`nodes = 4`, `vms = 30`) into the contents of a lab file.

This module checks only what it needs for the expansion. The result is validated like any other lab file.
"""

import re
from collections.abc import Sequence
from typing import Any, Final

from model.cluster.definition import EXTENT_BLOCKS, MAX_VMS
from model.cluster.vocabulary import BLOCK_BYTES, MAX_NODES
from model.formats.sizes import parse_size
from model.formats.toml_lines import KeyPath
from model.formats.toml_reader import Key, Schema, Table

from .lab import MIN_LUN_BYTES
from .schema import LAB_KEYS, NODE_KEYS

MAX_VOLUMES: Final = 16
MAX_GUEST_NODES: Final = 8
MAX_OWN_LUNS: Final = 200
"""A lab with more VMs than this has shared volumes by default, because an array has only 256 LUNs."""
GUEST_CLUSTER: Final = "GUESTS"
GUEST_BOOT_MS: Final = 15_000
"""A guest node's boot time. Booting an operating system takes longer than a failover."""
LARGE_LUN_BYTES: Final = 16 << 20
"""The size of a disk witness, and of each host LUN in a lab with guests. Other LUNs have the minimum size."""
SPARE_BYTES: Final = 64 << 20
"""The free space on each volume, for checkpoints."""

_CLUSTER: Final = ("profile", "preferred_site")
_SAN: Final = ("paths", "aptpl")
_AS_WRITTEN: Final = ("properties", "affinity", "set", "cluster_network", "adapter")
_DOMAINS: Final = {"sites": "site", "racks": "rack", "chassis": "chassis"}
_CAPACITY: Final = {"node_memory_mb": "memory_mb", "node_processors": "processors"}
SHORT_KEYS: Final[Schema] = {
    "nodes": Key(int, 3, limits=(1, MAX_NODES)),
    "vms": Key(int, 2, limits=(0, MAX_VMS)),
    "volumes": Key(int, limits=(0, MAX_VOLUMES)),
    "on_volumes": Key(int, MAX_VMS, limits=(0, MAX_VMS)),
    "volume_size": Key(str),
    "guests": Key(int, 0, limits=(0, MAX_GUEST_NODES)),
    "guest_roles": Key(str, (), many=True, unique=True),
    "owners": Key(int, (), many=True),
    "outside": Key(int, (), many=True, unique=True),
    "vm": Key(dict),
    "host": Key(dict),
    "group": LAB_KEYS["group"],
    **dict.fromkeys(_DOMAINS, Key(str, (), many=True)),
    **{short: NODE_KEYS[name] for short, name in _CAPACITY.items()},
    **dict.fromkeys(("witness", *_CLUSTER, *_SAN, *_AS_WRITTEN), Key(object)),
}

Document = dict[str, Any]


def cluster_name(text: str) -> str:
    """Return a valid cluster name that resembles `text`."""
    return re.sub(r"[^A-Za-z0-9]", "-", re.sub(r"^[^A-Za-z]+", "", text))[:15] or "lab"


def expand(short: Table, name: str) -> tuple[Document, dict[KeyPath, KeyPath]]:
    """Return the lab file that `short` stands for, and the paths in `short` that its keys come from.

    LUN 1 is the witness. The VMs, the volumes, the roles and the guest cluster follow in that order.
    """
    guests = [f"G{number}" for number in range(1, short.get("guests") + 1)]
    names = [*(f"D{number}" for number in range(1, short.get("vms") + 1)), *guests]
    lab: Document = {
        "cluster": {"name": cluster_name(name), "memory_reserve_mb": 0, **_given(short, _CLUSTER)},
        "san": _given(short, _SAN),
        "node": _nodes(short),
        "lun": [],
        **_given(short, _AS_WRITTEN),
    }
    _add_witness(short, lab)
    lun_bytes = LARGE_LUN_BYTES if guests else MIN_LUN_BYTES
    vms, next_lun = _add_disks(short, lab, names, lun_bytes)
    owners = short.get("owners", limits=(1, len(lab["node"])))
    if len(owners) > len(names):
        short.error(
            "owners", f"owners has {len(owners)} entries for {len(names)} VMs", "list at most one node id per VM"
        )
    settings = short.table("vm", dict.fromkeys(names, Key(dict)))
    for index, vm in enumerate(vms):
        vm |= {"owner": owners[index]} if index < len(owners) else {}
        vm |= {"boot_delay_ms": GUEST_BOOT_MS} if vm["name"] in guests else {}
        vm |= settings.get(vm["name"]) or {}
        vm |= _with_node_names(vm)
    lab["vm"] = vms[: short.get("vms")]
    roles = enumerate(short.tables("group"), next_lun)
    lab["group"] = [
        {"lun": _add_lun(lab, lun, lun_bytes), **_with_node_names(dict(role.values))} for lun, role in roles
    ]
    _add_guest_cluster(short, lab, vms[short.get("vms") :], next_lun + len(lab["group"]))
    origins: dict[KeyPath, KeyPath] = {("vm", at): ("vm", vm) for at, vm in enumerate(names)}
    origins |= {("guest_cluster", 0, "node", at): ("vm", vm) for at, vm in enumerate(guests)}
    origins |= {("node", at): ("host", node["name"]) for at, node in enumerate(lab["node"]) if "host" in short}
    origins |= {("cluster",): (), ("san",): (), ("guest_cluster", 0, "role"): ("guest_roles",)}
    return lab, origins


def _given(short: Table, keys: Sequence[str]) -> Document:
    return {key: short.values[key] for key in keys if key in short}


def _node_name(node: object) -> object:
    return f"HyperV-{node}" if type(node) is int else node


def _with_node_names(group: Document) -> Document:
    """Return a VM's or role's settings with names in place of node ids."""
    named = {key: group[key] for key in ("owner", "preferred", "possible", "iso_hosts") if key in group}
    return group | {
        key: [*map(_node_name, ids)] if isinstance(ids, list) else _node_name(ids) for key, ids in named.items()
    }


def _nodes(short: Table) -> list[Document]:
    count = short.get("nodes")
    outside = short.get("outside", limits=(1, count))
    capacity = {name: short.get(key) for key, name in _CAPACITY.items()}
    nodes = [{"name": _node_name(number), "outside": number in outside, **capacity} for number in range(1, count + 1)]
    for key, name in _DOMAINS.items():
        domains = short.get(key)
        if domains and len(domains) != count:
            short.error(key, f"{key} has {len(domains)} names for {count} nodes", "list one name per node")
        for node, domain in zip(nodes, domains, strict=False):
            node[name] = domain
    settings = short.table("host", {str(node["name"]): Key(dict) for node in nodes})
    return [node | (settings.get(str(node["name"])) or {}) for node in nodes]


def _add_lun(lab: Document, lun: int, size_bytes: int) -> int:
    lab["lun"].append({"id": lun, "size": f"{size_bytes} B"})
    return lun


def _add_witness(short: Table, lab: Document) -> None:
    witness = short.get("witness", default=True)
    if witness is True:
        lab["witness"] = {"lun": _add_lun(lab, 1, LARGE_LUN_BYTES)}
    elif witness in ("file-share", "cloud"):
        lab["witness"] = {"kind": witness}
    elif witness is not False:
        short.invalid("witness", witness, 'use true (a disk), false, "file-share" or "cloud"')


def _add_disks(short: Table, lab: Document, names: Sequence[str], lun_bytes: int) -> tuple[list[Document], int]:
    """Add the volumes and the VMs' own LUNs. Return the VMs with their disks, and the next free LUN."""
    many = short.get("vms") > MAX_OWN_LUNS
    volumes = [f"Volume{number}" for number in range(1, short.get("volumes", default=4 if many else 0) + 1)]
    shared = min(short.get("vms"), short.get("on_volumes")) if volumes else 0
    if short.get("vms") - shared > MAX_OWN_LUNS:
        key = "on_volumes" if volumes else "volumes"
        short.error(key, f"more than {MAX_OWN_LUNS} VMs would need their own LUN", f"increase {key}")
        volumes, shared = volumes or ["Volume1"], short.get("vms")
    first = 2 - shared if many else 2  # in a small lab, D1 always has LUN 2, D2 has LUN 3, and so on
    vms: list[Document] = [
        {"name": name, "volume": volumes[at % len(volumes)]} for at, name in enumerate(names[:shared])
    ]
    vms += [{"name": names[at], "lun": _add_lun(lab, first + at, lun_bytes)} for at in range(shared, len(names))]
    lab["volume"] = []
    volume_bytes = parse_size(short.get("volume_size", default="")) or 0  # the volume's reader reports a bad size
    for at, volume in enumerate(volumes):
        used = (1 + len(range(at, shared, len(volumes))) * EXTENT_BLOCKS) * BLOCK_BYTES
        lun = _add_lun(lab, first + len(names) + at, max(used + SPARE_BYTES, volume_bytes))
        size = {"size": short.get("volume_size")} if "volume_size" in short else {}
        lab["volume"].append({"name": volume, "lun": lun, **size})
    return vms, first + len(names) + len(volumes)


def _add_guest_cluster(short: Table, lab: Document, nodes: list[Document], first_lun: int) -> None:
    """Add the cluster that the VMs in `nodes` form. It has a disk witness, and its roles are assigned round robin."""
    roles = short.get("guest_roles")
    if not nodes:
        if roles and not short.values.get("guests"):
            short.error("guest_roles", "guest_roles requires guest nodes", "add guests = 2")
        return
    guests: Document = {"name": GUEST_CLUSTER, "node": nodes, "lun": [], "role": []}
    guests["witness"] = {"lun": _add_lun(guests, first_lun, LARGE_LUN_BYTES)}
    for at, name in enumerate(roles):
        lun, owner = _add_lun(guests, first_lun + 1 + at, MIN_LUN_BYTES), nodes[at % len(nodes)]["name"]
        guests["role"].append({"name": name, "lun": lun, "owner": owner, "boot_delay_ms": 0})
    lab["guest_cluster"] = [guests]
