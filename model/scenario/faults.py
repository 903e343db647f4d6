"""What may go wrong, in words that the simulator, a lab of processes and a lab of containers all know.

Only shapes. `target` names a node ("HyperV-1"), or one by what it does: "owner of D1", "leader", "a follower", "holder
of the witness".
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum, auto
from typing import Final

from model.cluster.properties import MAX_CLOCK_DRIFT


class FaultKind(Enum):
    """The fault and what it stands for. Words without a target concern the whole lab."""

    KILL = "SIGKILL of a node's process"
    START = "start a node's process"
    START_FORCED = "start a node's process with forced quorum"
    START_PREVENTED = "start a node's process with prevented quorum: it joins a cluster and forms none"
    START_IGNORING = "start a node's process; if it helps to form the cluster, all groups stay offline"
    FREEZE = "SIGSTOP of a node's process, at once or before the `amount`-th thing it does from now on"
    THAW = "SIGCONT of a node's process"
    STOP = "stop a node's cluster service politely"
    SHUTDOWN = "shut a host down politely: its VMs move first, or are saved, and its process ends"
    CRASH = "SIGKILL of a node's process before the `amount`-th thing it does from now on"
    WIPE = "lose the disk of a node that is down"
    PAUSE = "pause a node: it keeps what it has and is given nothing"
    DRAIN = "pause a node and move away what it has"
    RESUME = "resume a paused node"
    MOVE = "move a group, as an operator does"
    OFFLINE = "take a VM offline, as an operator does"
    ONLINE = "bring a VM online, as an operator does; one that has failed is tried again"
    HANG_VM = "let the guest of a VM hang: it takes nothing in and gives no heartbeat"
    CRASH_APP = "let the application in a VM crash"
    CORRUPT_OS = "corrupt the operating system of a VM on its disk: it crashes, and boots nowhere any more"
    CORRUPT_APP = "corrupt the application of a VM on its disk: it fails again after every start"
    INFECT = "infect a VM: it answers its clients wrongly, and infects others on its network"
    FILL_DISK = "fill the disk of a VM: it takes no more records"
    CHECKPOINT_VM = "write a VM to a file, as an operator does; it is offline for that"
    RESTORE_VM = "put a VM back to its last checkpoint, as an operator does"
    CRASH_VM = "end a VM as if its worker process had died"
    FAIL_RESOURCE = "have a resource of a role fail, as an operator does"
    OFFLINE_RESOURCE = "take a resource of a role offline, as an operator does"
    ONLINE_RESOURCE = "bring a resource of a role online, as an operator does"
    CRASH_RESOURCE = "let a resource of a role stop working without a word"
    CRASH_MONITOR = "SIGKILL of a node's resource monitor"
    HANG_MONITOR = "let no call to the resources of a node return"
    CANCEL_MOVE = "end the live migration of a group, as an operator does"
    SET_WEIGHT = "give a node a vote, or take it away: `amount` is NodeWeight"
    EVICT = "evict a node, as an operator does who does not mind that its VMs are turned off"
    ADD_NODE = "add a node that was evicted, as an operator does"
    SET_PROPERTY = "give a property of the cluster another value, as an operator does"
    USE_WITNESS = "let the witness belong to the quorum (`amount` 1) or not (0), or have the only vote (2)"
    CUT_BUSES = "cut a node from every bus, or from `link` alone"
    CUT_PEERS = "cut a node from direct calls with its peers, or with those of `side` alone"
    CUT_ARRAY = "cut a node from the array, or its path `link` alone"
    HOLD_PATH = "hold what a node has sent to the array for `amount` seconds; it arrives late, and in order"
    SLOW_OFF = "let turning a VM off take a node `amount` seconds"
    PARTITION = "cut the nodes of `side` from all others, on every wire but the array"
    HEAL = "mend every cut, or those of one node"
    LOSS = "lose that share of all messages between nodes"
    DUPLICATION = "deliver that share of all calls between nodes a second time, late"
    SLOWDOWN = "let messages between nodes take that many times as long"
    DRIFT = "let a node's clock run faster by that share, or slower"
    BUS_KILL = "SIGKILL of a bus"
    BUS_START = "start a bus"
    SAN_KILL = "SIGKILL of the array"
    SAN_CRASH = "SIGKILL of the array before the `amount`-th thing it does from now on, even half way through a write"
    SAN_POWER_LOSS = "cut the array's power: what was not flushed may be gone"
    SAN_SLOW = "let every command take `amount` ms longer on its way to the array"
    SAN_START = "start the array"
    WITNESS_KILL = "SIGKILL of the process that keeps a file share or cloud witness"
    WITNESS_START = "start it"
    WITNESS_SLOW = "let every question to it take `amount` ms longer on its way"
    CUT_NETWORK = "pull a node's cable to the networks of VMs, or to `link` alone"
    CUT_WITNESS = "cut a node from a file share or cloud witness"
    KILL_ALL = "SIGKILL of all nodes at once"
    START_ALL = "start all nodes"
    REPAIR = "mend everything: wires, array and buses, and start, thaw and resume every node"
    ORCHESTRATOR_KILL = "SIGKILL of whatever started the lab"


class Target(Enum):
    """What the target of a fault may be."""

    NODE = auto()
    """A node by its name or by what it does at that moment."""
    NAMED_NODE = auto()
    """A node by its name alone: one that is dead or frozen does nothing."""
    NODE_OR_ALL = auto()
    """A node, or with an empty name the whole lab."""
    VM = auto()
    RESOURCE = auto()
    """A resource of a role, by its name."""
    BUS = auto()
    PROPERTY = auto()
    """A property of the cluster that may change while it runs, by its name."""


TARGETS: Final[dict[FaultKind, Target]] = {
    FaultKind.KILL: Target.NODE,
    FaultKind.START: Target.NAMED_NODE,
    FaultKind.START_FORCED: Target.NAMED_NODE,
    FaultKind.START_PREVENTED: Target.NAMED_NODE,
    FaultKind.START_IGNORING: Target.NAMED_NODE,
    FaultKind.FREEZE: Target.NODE,
    FaultKind.THAW: Target.NAMED_NODE,
    FaultKind.STOP: Target.NODE,
    FaultKind.SHUTDOWN: Target.NODE,
    FaultKind.CRASH: Target.NODE,
    FaultKind.WIPE: Target.NAMED_NODE,
    FaultKind.PAUSE: Target.NODE,
    FaultKind.RESUME: Target.NAMED_NODE,
    FaultKind.DRAIN: Target.NODE,
    FaultKind.SET_WEIGHT: Target.NODE,
    FaultKind.EVICT: Target.NODE,
    FaultKind.ADD_NODE: Target.NAMED_NODE,
    FaultKind.MOVE: Target.VM,
    FaultKind.CANCEL_MOVE: Target.VM,
    FaultKind.FAIL_RESOURCE: Target.RESOURCE,
    FaultKind.OFFLINE_RESOURCE: Target.RESOURCE,
    FaultKind.ONLINE_RESOURCE: Target.RESOURCE,
    FaultKind.CRASH_RESOURCE: Target.RESOURCE,
    FaultKind.CRASH_MONITOR: Target.NODE,
    FaultKind.HANG_MONITOR: Target.NODE,
    FaultKind.OFFLINE: Target.VM,
    FaultKind.ONLINE: Target.VM,
    FaultKind.HANG_VM: Target.VM,
    FaultKind.CRASH_APP: Target.VM,
    FaultKind.CORRUPT_OS: Target.VM,
    FaultKind.CORRUPT_APP: Target.VM,
    FaultKind.INFECT: Target.VM,
    FaultKind.FILL_DISK: Target.VM,
    FaultKind.CHECKPOINT_VM: Target.VM,
    FaultKind.RESTORE_VM: Target.VM,
    FaultKind.CRASH_VM: Target.VM,
    FaultKind.CUT_BUSES: Target.NODE,
    FaultKind.CUT_PEERS: Target.NODE,
    FaultKind.CUT_ARRAY: Target.NODE,
    FaultKind.CUT_WITNESS: Target.NODE,
    FaultKind.CUT_NETWORK: Target.NODE,
    FaultKind.HOLD_PATH: Target.NODE,
    FaultKind.SLOW_OFF: Target.NODE,
    FaultKind.HEAL: Target.NODE_OR_ALL,
    FaultKind.DRIFT: Target.NAMED_NODE,
    FaultKind.BUS_KILL: Target.BUS,
    FaultKind.BUS_START: Target.BUS,
    FaultKind.SET_PROPERTY: Target.PROPERTY,
}
"""Faults that hit somebody; the others concern the whole lab."""


@dataclass(frozen=True, slots=True)
class Amount:
    """How much of a fault: its unit, and what makes sense. One that is `optional` is 0 when nothing is said."""

    unit: str
    minimum: float
    maximum: float
    optional: bool = False


AMOUNTS: Final[dict[FaultKind, Amount]] = {
    FaultKind.CRASH: Amount("effects", 1, 1000),
    FaultKind.FREEZE: Amount("effects", 0, 1000, optional=True),
    FaultKind.SET_WEIGHT: Amount("NodeWeight", 0, 1),
    FaultKind.USE_WITNESS: Amount("used", 0, 2),
    FaultKind.SET_PROPERTY: Amount("value", -1, 3001),
    FaultKind.HOLD_PATH: Amount("seconds", 0.001, 600),
    FaultKind.SLOW_OFF: Amount("seconds", 0, 60),
    FaultKind.SAN_CRASH: Amount("effects", 1, 1000),
    FaultKind.SAN_SLOW: Amount("ms", 0, 60_000),
    FaultKind.WITNESS_SLOW: Amount("ms", 0, 60_000),
    FaultKind.LOSS: Amount("share", 0.0, 0.9),
    FaultKind.DUPLICATION: Amount("share", 0.0, 0.9),
    FaultKind.SLOWDOWN: Amount("factor", 1.0, 1000.0),
    FaultKind.DRIFT: Amount("share", -MAX_CLOCK_DRIFT / 2, MAX_CLOCK_DRIFT / 2),
}
"""Faults of which there is more or less; the others have no amount."""

WITH_DIRECTION: Final = (
    FaultKind.CUT_BUSES, FaultKind.CUT_PEERS, FaultKind.CUT_ARRAY, FaultKind.CUT_WITNESS, FaultKind.HOLD_PATH,
)  # fmt: skip
"""Faults that may hit one direction of a wire alone."""
WITH_SIDE: Final = (FaultKind.PARTITION, FaultKind.CUT_PEERS)
"""Faults that may name several nodes in `side`."""
REQUESTS: Final = (
    FaultKind.MOVE, FaultKind.CANCEL_MOVE, FaultKind.OFFLINE, FaultKind.ONLINE, FaultKind.STOP, FaultKind.PAUSE,
    FaultKind.DRAIN, FaultKind.RESUME, FaultKind.FAIL_RESOURCE, FaultKind.OFFLINE_RESOURCE, FaultKind.ONLINE_RESOURCE,
    FaultKind.SET_WEIGHT, FaultKind.USE_WITNESS, FaultKind.EVICT, FaultKind.ADD_NODE, FaultKind.SET_PROPERTY,
)  # fmt: skip
"""What an operator asks of the cluster; `via` may name the node that is asked."""
WITH_LINK: Final = (FaultKind.CUT_BUSES, FaultKind.CUT_ARRAY, FaultKind.HOLD_PATH, FaultKind.CUT_NETWORK)
"""Faults that may hit one wire of several."""
FILE_WITNESS_FAULTS: Final = (
    FaultKind.WITNESS_KILL, FaultKind.WITNESS_START, FaultKind.WITNESS_SLOW, FaultKind.CUT_WITNESS,
)  # fmt: skip
"""Faults of a lab whose witness is a file share or in the cloud."""
RESOURCE_FAULTS: Final = (
    FaultKind.FAIL_RESOURCE, FaultKind.OFFLINE_RESOURCE, FaultKind.ONLINE_RESOURCE, FaultKind.CRASH_RESOURCE,
)  # fmt: skip
"""Faults of a role of resources."""
CHECKPOINT_FAULTS: Final = (FaultKind.CHECKPOINT_VM, FaultKind.RESTORE_VM)
"""Not for guest nodes: one with an older disk would not know any more what it has voted for."""
GUEST_FAULTS: Final = frozenset(
    {
        FaultKind.KILL, FaultKind.FREEZE, FaultKind.THAW, FaultKind.PAUSE, FaultKind.DRAIN, FaultKind.RESUME,
        FaultKind.CUT_BUSES, FaultKind.CUT_PEERS, FaultKind.CUT_ARRAY, FaultKind.PARTITION, FaultKind.HEAL,
        FaultKind.MOVE, FaultKind.OFFLINE, FaultKind.ONLINE, FaultKind.CRASH_APP,
    }
)  # fmt: skip
"""What may befall a guest node as a node, and its roles. What else befalls it, befalls its VM."""
LAB_WIDE_FAULTS: Final = frozenset(
    {FaultKind.HEAL, FaultKind.REPAIR, FaultKind.LOSS, FaultKind.DUPLICATION, FaultKind.SLOWDOWN, FaultKind.SAN_SLOW}
)
"""Without a target they concern every wire, those of guest nodes as well."""
VM_FAULTS: Final = {
    FaultKind.CRASH_VM: "crash",
    FaultKind.HANG_VM: "hang",
    FaultKind.CRASH_APP: "application",
    FaultKind.CORRUPT_OS: "os-corruption",
    FaultKind.CORRUPT_APP: "app-corruption",
    FaultKind.INFECT: "virus",
    FaultKind.FILL_DISK: "disk-full",
}
"""Faults inside a VM, as its host is asked for them."""
SIMULATED_ONLY: Final = {
    FaultKind.DRIFT: "all processes of one machine share its clock",
    FaultKind.HOLD_PATH: "a real connection that stalls also ends, and what it held is gone",
    FaultKind.CRASH_RESOURCE: "a real resource that fails is a script or an application of the lab's own",
    FaultKind.SLOW_OFF: "the VM of a real process is off when the process says so",
}
"""Faults that real processes cannot be given, each with the reason."""

MOVE_TYPES: Final = ("live", "quick", "shutdown", "shutdown-force", "turn-off")
"""How an operator may have a group moved."""

LEADER: Final = "leader"
A_FOLLOWER: Final = "a follower"
HOLDER: Final = "holder of the witness"
OWNER_OF: Final = "owner of "
"""Followed by the name of a VM."""
ROLE_TARGETS: Final = (LEADER, A_FOLLOWER, HOLDER)
OTHER_SIDE: Final = "the other side"
"""In an expectation: the nodes that the last partition did not name."""


class Direction(Enum):
    """Which way a cut works, seen from the node that is cut."""

    BOTH = "nothing passes"
    OUT = "what it sends is lost"
    IN = "what is sent to it is lost"


@dataclass(frozen=True, slots=True)
class Fault:
    """One fault to make. `target`: what TARGETS says, "" where the word has none; `amount`: in the unit of AMOUNTS.

    `link`: one bus, path or network instead of all. `via`: the node that an operator asks, "" for the leader. `type`:
    how a group is moved, one of MOVE_TYPES, "" for the usual way.
    """

    kind: FaultKind
    target: str = ""
    direction: Direction = Direction.BOTH
    side: tuple[str, ...] = ()
    amount: float = 0.0
    link: str = ""
    via: str = ""
    type: str = ""
