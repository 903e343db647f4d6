"""The access table: which callers may use each gRPC method and MQTT topic. `http_access` has the HTTP routes.

The servers and both brokers enforce this table, and SECURITY.md is generated from it. Methods and topics that are not
listed are refused. In a secure lab, the caller's certificate determines its role. In a default lab, the lab's token
grants everything that the table lists.
"""

import enum
from typing import Final

from model.values import Value


class AccessRole(enum.Enum):
    """The kind of caller. A server's certificate also has its role as a DNS name, which clients verify."""

    ANYONE = "anyone"
    """A caller without credentials."""
    OWNER = "owner"
    VIEWER = "viewer"
    """The holder of the read-only HTTP token."""
    NODE = "node"
    SWITCH = "switch"
    ARRAY = "array"
    WITNESS = "witness"
    BUS = "bus"

    @classmethod
    def _missing_(cls, value: object) -> AccessRole | None:
        """Accept a role's name, as stored before format 8, because a lab's credentials outlive `hvc up --fresh`."""
        return cls.__members__.get(str(value))


class Principal(Value):
    """An authenticated caller. `name` is the common name of its certificate.

    A node has its cluster's id, its node id and its initiator name. A switch has its cluster's id.
    """

    name: str
    role: AccessRole
    cluster: str = ""
    node: int = 0
    initiator: str = ""


PUBLIC: Final = frozenset({AccessRole.ANYONE})
OWNER: Final = frozenset({AccessRole.OWNER})
NODE: Final = frozenset({AccessRole.NODE})
SWITCH: Final = frozenset({AccessRole.SWITCH})
READERS: Final = frozenset({AccessRole.OWNER, AccessRole.VIEWER})

GRPC_METHODS: Final[dict[str, frozenset[AccessRole]]] = {
    "/grpc.health.v1.Health/Check": PUBLIC,
    "/grpc.health.v1.Health/List": OWNER,
    "/grpc.health.v1.Health/Watch": OWNER,
    "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo": OWNER,
    "/hvcluster.v1.Chaos/BreakVm": OWNER | NODE,  # a node may only pass on the emulated virus
    "/hvcluster.v1.Chaos/SyncLinks": OWNER,
    "/hvcluster.v1.Consensus/Deliver": NODE,
    "/hvcluster.v1.FileShare/Read": OWNER | NODE,
    "/hvcluster.v1.FileShare/Replace": NODE,
    "/hvcluster.v1.GuestPortal/Connect": SWITCH,
    "/hvcluster.v1.Memory/Copy": NODE,
    "/hvcluster.v1.Memory/Migrate": NODE,
    "/hvcluster.v1.VmConsole/Execute": OWNER,
    "/hvcluster.v1.VmConsole/Read": OWNER,
    "/hvcluster.v1.VmConsole/Write": OWNER,
    "/hvcluster.v1.VmConsole/ShutDown": OWNER,
    "/hvcluster.v1.VmNetwork/Connect": SWITCH,
    "/hvcluster.v1.NodeAdmin/Facts": OWNER,
    "/hvcluster.v1.NodeAdmin/Rehearse": OWNER,
    "/hvcluster.v1.NodeAdmin/Request": OWNER,
    "/hvcluster.v1.NodeAdmin/Serving": OWNER | SWITCH,
    "/hvcluster.v1.NodeAdmin/Status": OWNER,
    "/hvcluster.v1.NodePortal/Connect": NODE,
    "/hvcluster.v1.San/Path": OWNER | NODE,
    "/hvcluster.v1.SanAdmin/Counters": OWNER,
    "/hvcluster.v1.SanAdmin/CreateLun": OWNER,
    "/hvcluster.v1.SanAdmin/DeleteLun": OWNER,
    "/hvcluster.v1.SanAdmin/ListLuns": OWNER,
    "/hvcluster.v1.SanAdmin/ListSessions": OWNER,
    "/hvcluster.v1.SanAdmin/ListTargets": OWNER,
    "/hvcluster.v1.SanAdmin/MaskLun": OWNER,
    "/hvcluster.v1.SanAdmin/ReadJournal": OWNER,
    "/hvcluster.v1.SanAdmin/ResizeLun": OWNER,
    "/hvcluster.v1.SanAdmin/UnmaskLun": OWNER,
    "/hvcluster.v1.SanChaos/ClearFaults": OWNER,
    "/hvcluster.v1.SanChaos/ListFaults": OWNER,
    "/hvcluster.v1.SanChaos/SetFault": OWNER,
}


class TopicRule(Value):
    """One kind of topic below `hvcluster/CLUSTER-ID/`. Only nodes publish, and only within their own cluster.

    In `pattern`, `{sender}` must be the id of the publishing node, and `{receiver}` that of a node that reads.
    """

    pattern: str
    purpose: str
    readers: frozenset[AccessRole]


MQTT_TOPICS: Final = (
    TopicRule("heartbeat/{sender}", "a heartbeat to all nodes", OWNER | NODE),
    TopicRule("heartbeat/{receiver}/{sender}", "a heartbeat to one node", OWNER | NODE),
    TopicRule("will/{sender}", "the node has lost its connection", OWNER | NODE),
    TopicRule("address/{sender}", "a container's address on the network", OWNER | NODE),
    TopicRule("node/{sender}", "the node's state", OWNER),
    TopicRule("vm/+", "the address of a VM or role", OWNER | SWITCH),
)
MQTT_USER: Final = "lab"
"""The MQTT user name in a default lab. The password is the lab's token."""


class TopicAccess(Value):
    """The MQTT topic filters that one client may publish to and read from."""

    publish: tuple[str, ...]
    read: tuple[str, ...]


def topics_of(principal: Principal | None) -> TopicAccess:
    """Return the topics of a principal. None stands for a holder of the lab's token, which may use all of them."""
    if principal is None:
        every = tuple(_filter(rule, "+", "+", "+") for rule in MQTT_TOPICS)
        return TopicAccess(every, every)
    cluster, node = principal.cluster or "+", str(principal.node or "+")
    publishes = MQTT_TOPICS if principal.role is AccessRole.NODE else ()
    return TopicAccess(
        tuple(_filter(rule, cluster, sender=node, receiver="+") for rule in publishes),
        tuple(_filter(rule, cluster, "+", node) for rule in MQTT_TOPICS if principal.role in rule.readers),
    )


def _filter(rule: TopicRule, cluster: str, sender: str, receiver: str) -> str:
    return f"hvcluster/{cluster}/{rule.pattern.format(sender=sender, receiver=receiver)}"


def node_server_name(cluster: str, node: int) -> str:
    """Return the DNS name that only this node's certificate has. A peer verifies it when it connects."""
    return f"node-{node}.{cluster}"
