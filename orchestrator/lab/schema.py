"""Every key of the lab file, with its type, default and description.

The validator and the generated reference both read this schema.
"""

from __future__ import annotations

import re
from dataclasses import replace
from typing import Final

from model.cluster.definition import FileWitnessKind
from model.cluster.vocabulary import MAX_LUNS, MAX_NODES
from model.formats.toml_cluster import MAX_MEMORY_MB, MAX_PATHS, MAX_PROCESSORS, PROFILE_KEY, PROPERTY_KEYS, VM_KEYS
from model.formats.toml_groups import PLACEMENT_KEYS, POLICY_KEYS, RESTART_KEYS, enum_choices
from model.formats.toml_reader import Key, Schema
from model.formats.toml_resources import RESOURCE_KEYS
from model.storage.scsi import Transport

from .lab import BUS_KINDS, LAB_TIME_SCALE, NAME, TIMINGS, VM_NAME

ANY_INITIATOR: Final = "*"
_PORTS: Final = (0, 65535)
_LUNS: Final = (0, MAX_LUNS - 1)
_NETBIOS: Final = (NAME, "a letter followed by up to 14 letters, digits or hyphens")
_GROUP_NAME: Final = Key(
    str,
    "",
    "Must be unique among VMs and roles.",
    pattern=(VM_NAME, "up to 64 letters, digits, '.', '_' or '-'"),
    required=True,
)
_VOLUME_NAME: Final = (
    re.compile(r"[A-Za-z][A-Za-z0-9_.-]{0,31}"),
    "a letter followed by up to 31 letters, digits, '.', '_' or '-'",
)

CLUSTER_KEYS: Final[Schema] = {
    "name": Key(
        str, "", "The cluster name. Labs with different names can run side by side.", pattern=_NETBIOS, required=True
    ),
    "profile": PROFILE_KEY,
    "timing": Key(
        str,
        "windows",
        f"With lab, `time_scale` defaults to {LAB_TIME_SCALE} and `connection_loss_detection` to true.",
        choices=TIMINGS,
    ),
    "time_scale": PROPERTY_KEYS["time_scale"],
    "preferred_site": Key(
        str, "", "If a tie must be broken without a witness, a node outside this site loses its vote."
    ),
}
NODE_KEYS: Final[Schema] = {
    "name": Key(str, "", "The host name; must be unique.", pattern=_NETBIOS, required=True),
    "id": Key(int, None, "The node id; must be unique.", (1, MAX_NODES), default_text="lowest free id"),
    "weight": Key(int, 1, "NodeWeight: 0 removes the node's vote. At least one node must vote.", (0, 1)),
    "outside": Key(bool, False, "The host runs but is not a cluster member until it is added."),
    "memory_mb": Key(int, 0, "Memory available to VMs; 0 means unlimited.", (0, MAX_MEMORY_MB)),
    "processors": Key(int, 0, "Logical processors, used for balancing; 0 ignores processor load.", (0, MAX_PROCESSORS)),
    "site": Key(str, "", "The node's site (ws2016 and later). VMs fail over within their site if possible."),
    "rack": Key(str, "", "The node's rack within its site (ws2016 and later)."),
    "chassis": Key(str, "", "The node's chassis within its rack (ws2016 and later)."),
    "transport": Key(
        str,
        (Transport.FC,),
        "The transport to the array: one value for all paths, or one per path.",
        choices=enum_choices(Transport),
        many=True,
        or_one=True,
    ),
}
_LUN_KEYS: Final[Schema] = {
    "id": Key(int, None, "The LUN number; must be unique in the file.", _LUNS, required=True),
    "size": Key(
        str,
        None,
        "An integer with B, KiB, MiB, GiB or TiB: 1 MiB to 2040 GiB, in multiples of 512 bytes.",
        required=True,
    ),
}
_VOLUME_KEYS: Final[Schema] = {
    "name": Key(str, "", "Must be unique among volumes.", pattern=_VOLUME_NAME, required=True),
    "lun": Key(int, None, "The volume's LUN; nothing else may use it.", _LUNS, required=True),
}
_WITNESS_KEYS: Final[Schema] = {
    "kind": Key(
        str,
        "disk",
        "The witness type. A cloud witness requires ws2016 or later.",
        choices=("disk", *enum_choices(FileWitnessKind)),
    ),
    "lun": Key(int, None, "The LUN of a disk witness; nothing else may use it.", _LUNS),
    "port": Key(int, 0, "The port of the lab's own file share or cloud witness; 0 picks a free port.", _PORTS),
    "account": Key(
        str, "", "Cloud witness only: a file with an Azure Blob connection string, relative to the lab file."
    ),
    "directory": Key(str, "", "File share witness only: a directory on a mounted share, relative to the lab file."),
}
_OWNER_KEYS: Final[Schema] = {
    "owner": Key(str, None, "The node that runs it first.", default_text="first preferred owner, or round robin"),
    "preferred": Key(str, (), "Preferred owners, in order.", many=True),
    "possible": Key(str, (), "The only nodes that may run it.", many=True, default_text="all nodes"),
}
_VM_KEYS: Final[Schema] = {
    "name": _GROUP_NAME,
    "lun": Key(int, None, "The VM's own LUN. Required unless `volume` is set.", _LUNS),
    "volume": Key(str, None, "The Cluster Shared Volume that stores the VM's VHD."),
    "size": Key(str, "1 MiB", "The size of the VHD on a volume: 128 KiB to 1 TiB."),
    **_OWNER_KEYS,
    "port": Key(int, 0, "The port on the virtual switch that clients connect to; 0 picks a free port.", _PORTS),
    "resiliency_period_ms": Key(
        int,
        None,
        "How long the VM stays on an isolated node; 0 fails over immediately.",
        (0, 86_400_000),
        default_text="`resiliency_default_period_ms`",
    ),
    **VM_KEYS,
}
_VM_ONLY: Final = (*RESTART_KEYS, "check_heartbeat", "protected_network")
_GROUP_KEYS: Final[Schema] = {
    "name": _GROUP_NAME,
    "lun": Key(
        int, None, "The role's own LUN. Its Physical Disk resource is named `Cluster Disk N`.", _LUNS, required=True
    ),
    **_OWNER_KEYS,
    **{name: key for name, key in POLICY_KEYS.items() if name not in _VM_ONLY},
    "resource": Key(dict, (), "A resource of the role. A role needs at least one.", many=True, keys=RESOURCE_KEYS),
}
_BUS_KEYS: Final[Schema] = {
    "kind": Key(str, "auto", "The MQTT broker. With auto, Mosquitto is used if it is installed.", choices=BUS_KINDS),
    "ports": Key(
        int, None, "Two ports, one per network; 0 picks a free port.", _PORTS, many=True, default_text="free ports"
    ),
}
_SAN_KEYS: Final[Schema] = {
    "paths": Key(
        int,
        None,
        "The number of array ports. Every node has one path to each.",
        (1, MAX_PATHS),
        default_text="1, or the length of `ports`",
    ),
    "ports": Key(int, None, "One port per path; 0 picks a free port.", _PORTS, many=True, default_text="free ports"),
    "metrics_port": Key(int, None, "The port of the array's Prometheus metrics.", (1, 65535)),
    "aptpl": Key(bool, True, "Whether reservations can persist through power loss. If false, the array rejects APTPL."),
}
_ISCSI_KEYS: Final[Schema] = {
    "port": Key(int, 0, "The portal's port; 0 picks a free port.", _PORTS),
    "luns": Key(int, None, "The LUNs to expose.", _LUNS, many=True, default_text="all LUNs"),
    "initiators": Key(
        str, (ANY_INITIATOR,), "The names of the initiators that may see them; `*` matches any.", many=True
    ),
    "chap": Key(str, "", "A file with one `NAME SECRET` line per initiator, relative to the lab file. Enables CHAP."),
}
_NETWORK_KEYS: Final[Schema] = {"bind": Key(str, "127.0.0.1", "The local address that all processes listen on.")}

_COMMON: Final[Schema] = {
    "properties": Key(
        dict,
        None,
        "Windows cluster properties, in snake case and with a unit. `time_scale` multiplies all durations.",
        keys={name: key for name, key in PROPERTY_KEYS.items() if name not in CLUSTER_KEYS},
    ),
    "lun": Key(dict, (), "A logical unit on the array, stored as a sparse file.", many=True, keys=_LUN_KEYS),
    "witness": Key(dict, None, "The quorum witness. Without one, the cluster uses Node Majority.", keys=_WITNESS_KEYS),
    "group": Key(dict, (), "A role made of resources, with a LUN of its own.", many=True, keys=_GROUP_KEYS),
    **PLACEMENT_KEYS,
}
GUEST_MEMBER_KEYS: Final[Schema] = {
    "id": NODE_KEYS["id"],
    "weight": NODE_KEYS["weight"],
    "transport": replace(
        NODE_KEYS["transport"],
        default=(Transport.ISCSI,),
        description="The transport to the shared disks. VMs cannot use SAS; fc needs ws2012 or later.",
    ),
}
"""The keys that configure a guest node as a cluster member; its other keys configure its VM."""
GUEST_CLUSTER_KEYS: Final[Schema] = {
    **CLUSTER_KEYS,
    "profile": replace(PROFILE_KEY, default_text="the hosts' profile"),
    "node": Key(
        dict,
        (),
        "A guest node, which is a VM on the hosts. Its disk must be at least 16 MiB.",
        many=True,
        keys={
            **_VM_KEYS,
            "name": NODE_KEYS["name"],
            "size": replace(_VM_KEYS["size"], default="16 MiB"),
            **GUEST_MEMBER_KEYS,
        },
    ),
    "role": Key(dict, (), "A role of the guest cluster. Its owners are guest nodes.", many=True, keys=_VM_KEYS),
    **_COMMON,
}
LAB_KEYS: Final[Schema] = {
    "cluster": Key(dict, None, "The cluster's name, version and speed.", keys=CLUSTER_KEYS),
    "node": Key(dict, (), f"A Hyper-V host. A lab has 1 to {MAX_NODES}.", many=True, keys=NODE_KEYS),
    "vm": Key(dict, (), "A highly available virtual machine.", many=True, keys=_VM_KEYS),
    **_COMMON,
    "volume": Key(
        dict, (), "A Cluster Shared Volume. VMs are allocated on it in file order.", many=True, keys=_VOLUME_KEYS
    ),
    "buses": Key(dict, None, "The two heartbeat networks, A and B.", keys=_BUS_KEYS),
    "san": Key(dict, None, "The SAN array.", keys=_SAN_KEYS),
    "iscsi": Key(dict, None, "If present, opens an iSCSI portal for initiators outside the lab.", keys=_ISCSI_KEYS),
    "network": Key(dict, None, "Network settings of the lab's processes.", keys=_NETWORK_KEYS),
    "guest_cluster": Key(
        dict,
        (),
        "A cluster whose nodes are VMs of this lab. It uses the hosts' array, and supports only a disk witness.",
        many=True,
        keys=GUEST_CLUSTER_KEYS,
    ),
}
