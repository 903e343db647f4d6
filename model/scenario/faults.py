"""The faults shared by the simulator, process labs and container labs. They act on processes and links.

A node is identified by name ("HyperV-1") or by role: "owner of D1", "leader", "a follower" or "holder of the witness".
`fault_domains` describes the faults of sites and racks.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum, auto
from typing import Final

from model.cluster.properties import MAX_CLOCK_DRIFT
from model.cluster.vocabulary import MAX_LUNS


class FaultKind(Enum):
    """A kind of fault. Each value describes the fault. Kinds that are not in TARGETS affect the whole lab."""

    KILL = "kill a node's process"
    START = "start a node's process"
    START_FORCED = "start a node's process with forced quorum"
    START_PREVENTED = "start a node's process with prevented quorum: it can join a cluster but not form one"
    START_IGNORING = "start a node's process; if it helps to form the cluster, all groups stay offline"
    FREEZE = "suspend a node's process (SIGSTOP), now or just before effect number `amount`, counted from now"
    THAW = "resume a frozen node's process (SIGCONT)"
    CRASH = "kill a node's process just before effect number `amount`, counted from now"
    WIPE = "erase the store of a node that is down"
    HANG_VM = "hang a VM's guest: it stops serving requests and sending heartbeats"
    CRASH_APP = "crash the application in a VM"
    CORRUPT_OS = "corrupt the operating system on a VM's disk: the VM crashes and cannot boot on any node"
    CORRUPT_APP = "corrupt the application on a VM's disk: the application fails after every start"
    INFECT = "infect a VM, so that it returns wrong replies and infects other VMs on its network"
    FILL_DISK = "fill the disk of a VM: it rejects further writes"
    CRASH_VM = "stop a VM as if its worker process had died"
    CRASH_RESOURCE = "make a resource fail silently"
    CRASH_MONITOR = "kill a node's resource monitor"
    HANG_MONITOR = "hang every call to a node's resource monitor"
    CUT_BUSES = "cut a node from every bus, or only from `link`"
    CUT_PEERS = "cut a node's direct connections to all peers, or only to those in `side`"
    CUT_ARRAY = "cut a node from the array, or only its path `link`"
    HOLD_PATH = "delay a node's traffic to the array by `amount` seconds, preserving its order"
    SLOW_OFF = "make a node take `amount` seconds to turn off a VM"
    PARTITION = "cut the nodes of `side` from all others, but not from the array"
    CUT = "cut a site or rack off from everything else, or only from the site in `side`"
    HEAL = "restore all cut links, or those of one node, site or rack"
    LOSS = "drop a fraction (`amount`) of the messages between nodes"
    DUPLICATION = "deliver a fraction (`amount`) of the calls between nodes a second time, after a delay"
    SLOWDOWN = "multiply the latency between nodes by `amount`"
    DRIFT = "change the rate of a node's clock by a fraction (`amount`)"
    BUS_KILL = "kill a bus"
    BUS_START = "start a bus"
    SAN_KILL = "kill the array"
    SAN_CRASH = "kill the array just before effect number `amount`, counted from now, possibly during a write"
    SAN_POWER_LOSS = "cut the array's power: unflushed writes may be lost"
    SAN_SLOW = "delay every command to the array by `amount` ms"
    SAN_START = "start the array"
    MASK_LUN = "hide the LUN with the number `amount` from every node, until REPAIR"
    WITNESS_KILL = "kill the process that hosts the file share or cloud witness"
    WITNESS_START = "start the file share or cloud witness"
    WITNESS_SLOW = "delay every request to the file share or cloud witness by `amount` ms"
    CUT_NETWORK = "disconnect a node from all VM networks, or only from `link`"
    CUT_WITNESS = "cut a node from a file share or cloud witness"
    KILL_ALL = "kill all nodes simultaneously"
    START_ALL = "start all nodes"
    REPAIR = "restore all links, the array and the buses, and start, thaw and resume every node"
    ORCHESTRATOR_KILL = "kill the process that started the lab"


class Target(Enum):
    """The kinds of target that a fault accepts."""

    NODE = auto()
    """A node, by name or by its current role."""
    NAMED_NODE = auto()
    """A node, by name only, because a dead or frozen node has no role."""
    NODE_OR_ALL = auto()
    """A node, or the whole lab if the name is empty."""
    DOMAIN = auto()
    """A site or rack."""
    VM = auto()
    RESOURCE = auto()
    """A resource of a role, by its name."""
    BUS = auto()


TARGETS: Final[dict[FaultKind, Target]] = {
    FaultKind.KILL: Target.NODE,
    FaultKind.START: Target.NAMED_NODE,
    FaultKind.START_FORCED: Target.NAMED_NODE,
    FaultKind.START_PREVENTED: Target.NAMED_NODE,
    FaultKind.START_IGNORING: Target.NAMED_NODE,
    FaultKind.FREEZE: Target.NODE,
    FaultKind.THAW: Target.NAMED_NODE,
    FaultKind.CRASH: Target.NODE,
    FaultKind.WIPE: Target.NAMED_NODE,
    FaultKind.CRASH_RESOURCE: Target.RESOURCE,
    FaultKind.CRASH_MONITOR: Target.NODE,
    FaultKind.HANG_MONITOR: Target.NODE,
    FaultKind.HANG_VM: Target.VM,
    FaultKind.CRASH_APP: Target.VM,
    FaultKind.CORRUPT_OS: Target.VM,
    FaultKind.CORRUPT_APP: Target.VM,
    FaultKind.INFECT: Target.VM,
    FaultKind.FILL_DISK: Target.VM,
    FaultKind.CRASH_VM: Target.VM,
    FaultKind.CUT_BUSES: Target.NODE,
    FaultKind.CUT_PEERS: Target.NODE,
    FaultKind.CUT_ARRAY: Target.NODE,
    FaultKind.CUT_WITNESS: Target.NODE,
    FaultKind.CUT_NETWORK: Target.NODE,
    FaultKind.HOLD_PATH: Target.NODE,
    FaultKind.SLOW_OFF: Target.NODE,
    FaultKind.CUT: Target.DOMAIN,
    FaultKind.HEAL: Target.NODE_OR_ALL,
    FaultKind.DRIFT: Target.NAMED_NODE,
    FaultKind.BUS_KILL: Target.BUS,
    FaultKind.BUS_START: Target.BUS,
}


@dataclass(frozen=True, slots=True)
class Amount:
    """The unit and range of a fault's `amount`. An optional amount defaults to 0."""

    unit: str
    minimum: float
    maximum: float
    optional: bool = False


AMOUNTS: Final[dict[FaultKind, Amount]] = {
    FaultKind.CRASH: Amount("effects", 1, 1000),
    FaultKind.FREEZE: Amount("effects", 0, 1000, optional=True),
    FaultKind.HOLD_PATH: Amount("seconds", 0.001, 600),
    FaultKind.SLOW_OFF: Amount("seconds", 0, 60),
    FaultKind.SAN_CRASH: Amount("effects", 1, 1000),
    FaultKind.MASK_LUN: Amount("LUN", 0, MAX_LUNS - 1),
    FaultKind.SAN_SLOW: Amount("ms", 0, 60_000),
    FaultKind.WITNESS_SLOW: Amount("ms", 0, 60_000),
    FaultKind.LOSS: Amount("fraction", 0.0, 0.9),
    FaultKind.DUPLICATION: Amount("fraction", 0.0, 0.9),
    FaultKind.SLOWDOWN: Amount("factor", 1.0, 1000.0),
    FaultKind.DRIFT: Amount("fraction", -MAX_CLOCK_DRIFT / 2, MAX_CLOCK_DRIFT / 2),
}

LINK_CUTS: Final = (
    FaultKind.CUT_BUSES, FaultKind.CUT_PEERS, FaultKind.CUT_ARRAY, FaultKind.CUT_WITNESS, FaultKind.CUT_NETWORK,
)  # fmt: skip
"""Faults that cut one kind of link at one node."""
WITH_DIRECTION: Final = (
    FaultKind.CUT_BUSES, FaultKind.CUT_PEERS, FaultKind.CUT_ARRAY, FaultKind.CUT_WITNESS, FaultKind.HOLD_PATH,
)  # fmt: skip
"""Faults that can affect a single direction of a link."""
WITH_SIDE: Final = (FaultKind.PARTITION, FaultKind.CUT_PEERS)
"""Faults that may name several nodes in `side`."""
WITH_LINK: Final = (FaultKind.CUT_BUSES, FaultKind.CUT_ARRAY, FaultKind.HOLD_PATH, FaultKind.CUT_NETWORK)
"""Faults that can be limited to one bus, path or network."""
FILE_WITNESS_FAULTS: Final = (
    FaultKind.WITNESS_KILL, FaultKind.WITNESS_START, FaultKind.WITNESS_SLOW, FaultKind.CUT_WITNESS,
)  # fmt: skip
"""Faults that require a file share or cloud witness."""
LAB_WIDE_FAULTS: Final = frozenset(
    {FaultKind.HEAL, FaultKind.REPAIR, FaultKind.LOSS, FaultKind.DUPLICATION, FaultKind.SLOWDOWN, FaultKind.SAN_SLOW}
)
"""When given without a target, these faults also affect the links of guest nodes."""
VM_FAULTS: Final = {
    FaultKind.CRASH_VM: "crash",
    FaultKind.HANG_VM: "hang",
    FaultKind.CRASH_APP: "application",
    FaultKind.CORRUPT_OS: "os-corruption",
    FaultKind.CORRUPT_APP: "app-corruption",
    FaultKind.INFECT: "virus",
    FaultKind.FILL_DISK: "disk-full",
}
"""Faults inside a VM, with the names used in requests to its host."""
SIMULATED_ONLY: Final = {
    FaultKind.DRIFT: "all processes of one machine share its clock",
    FaultKind.HOLD_PATH: "a stalled real connection is closed, and its queued data is lost",
    FaultKind.CRASH_RESOURCE: "real resources are the user's own scripts and applications",
    FaultKind.SLOW_OFF: "a real node turns its VMs off immediately",
}
"""Faults that cannot be injected into real processes, and why."""

WITNESS_LINK: Final = "witness"
ARRAY_LINKS: Final = "array"
"""As the `link` of a HEAL, these restore only a node's link to the witness or its paths to the array."""

LEADER: Final = "leader"
A_FOLLOWER: Final = "a follower"
HOLDER: Final = "holder of the witness"
OWNER_OF: Final = "owner of "
"""This prefix is followed by the name of a VM."""
ROLE_TARGETS: Final = (LEADER, A_FOLLOWER, HOLDER)
OTHER_SIDE: Final = "the other side"
"""In an expectation, this refers to the nodes that were not in the `side` of the latest partition."""


class Direction(Enum):
    """The direction of a cut, as seen from the affected node."""

    BOTH = "traffic is dropped in both directions"
    OUT = "outgoing traffic is dropped"
    IN = "incoming traffic is dropped"


@dataclass(frozen=True, slots=True)
class Fault:
    """A fault to inject. TARGETS and AMOUNTS define `target` and `amount` for each kind.

    `link` limits the fault to one bus, path or network.
    """

    kind: FaultKind
    target: str = ""
    direction: Direction = Direction.BOTH
    side: tuple[str, ...] = ()
    amount: float = 0.0
    link: str = ""
