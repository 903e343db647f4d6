"""The words with which a fault names its target. They are the same in a command, a step and the API."""

from enum import Enum
from typing import Final

ARRAY: Final = "san"
WITNESS: Final = "witness"
SWITCH: Final = "switch"
BUS: Final = "bus-"
"""This prefix is followed by the letter of a cluster network."""
ALL_NODES: Final = "all"
ORCHESTRATOR: Final = "orchestrator"
"""The process that started the lab. Only a step can name it."""
SITE: Final = "site:"
RACK: Final = "rack:"

# In a step, a node may also be named by its role.
LEADER: Final = "leader"
A_FOLLOWER: Final = "a follower"
HOLDER: Final = "holder of the witness"
OWNER_OF: Final = "owner of "
"""This prefix is followed by the name of a VM."""
ROLE_TARGETS: Final = (LEADER, A_FOLLOWER, HOLDER)
OTHER_SIDE: Final = "the other side"
"""In an expectation, this refers to the nodes that were not in the `side` of the latest partition."""


class TargetKind(Enum):
    """What the target of a fault is. The value follows the verb in a fault's category, as in "kill-bus"."""

    NODE = ""
    ALL_NODES = "all"
    DOMAIN = "site"
    ARRAY = "san"
    BUS = "bus"
    WITNESS = "witness"
    SWITCH = "switch"
    ORCHESTRATOR = "orchestrator"


_SINGLE_TARGETS: Final = {
    ALL_NODES: TargetKind.ALL_NODES,
    ARRAY: TargetKind.ARRAY,
    WITNESS: TargetKind.WITNESS,
    SWITCH: TargetKind.SWITCH,
    ORCHESTRATOR: TargetKind.ORCHESTRATOR,
}


def target_kind(target: str) -> TargetKind:
    """Return what a process, site or rack is by the form of its name, whether or not it exists."""
    if is_domain(target):
        return TargetKind.DOMAIN
    if target.startswith(BUS) and len(target) == len(BUS) + 1:
        return TargetKind.BUS
    return _SINGLE_TARGETS.get(target, TargetKind.NODE)


def is_domain(target: str) -> bool:
    """Return True if a target has the form of a site or rack, whether or not that exists."""
    return target.lower().startswith((SITE, RACK))


def is_role(name: str) -> bool:
    """Return True if a name stands for whichever node has a role."""
    return name in ROLE_TARGETS or name.startswith(OWNER_OF)
