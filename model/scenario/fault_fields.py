"""The fields that several faults share, and the words with which a step names its target."""

from __future__ import annotations

from enum import Enum
from typing import Annotated, Final, TypeAlias

from model.links.table import Direction
from model.operations.definition import Between, Cli, Ref

LEADER: Final = "leader"
A_FOLLOWER: Final = "a follower"
HOLDER: Final = "holder of the witness"
OWNER_OF: Final = "owner of "
"""This prefix is followed by the name of a VM."""
ROLE_TARGETS: Final = (LEADER, A_FOLLOWER, HOLDER)
OTHER_SIDE: Final = "the other side"
"""In an expectation, this refers to the nodes that were not in the `side` of the latest partition."""

WayField: TypeAlias = Annotated[
    Direction, Cli("--way"), "`out` drops what a node sends, and `in` drops what it receives."
]
ProcessField: TypeAlias = Annotated[
    str, Ref.PROCESS, "A node's name or id, san, witness, switch, or a broker such as bus-A (case-insensitive)."
]
ProcessOrDomainField: TypeAlias = Annotated[
    str,
    Ref.PROCESS_OR_DOMAIN,
    "A node's name or id, san, witness, switch, a broker such as bus-A, site:NAME or rack:NAME (case-insensitive).",
]
NodeOrDomainField: TypeAlias = Annotated[
    str, Ref.NODE_OR_DOMAIN, "A node's name or id, site:NAME or rack:NAME (case-insensitive)."
]
LinksField: TypeAlias = Annotated[
    tuple[str, ...],
    Ref.LINK,
    Cli(metavar="[LINK...]"),
    "A node's bus[:NETWORK], adapter:NAME, route[:NODE], peers[:NODE], array[:PATH], network[:NAME] or witness; "
    "a site's site:NAME. Compose's names work too, such as heartbeat-a, bus-a and storage.",
]
PathField: TypeAlias = Annotated[str, Ref.PATH, "One path to the array. Default: all paths."]
EffectField: TypeAlias = Annotated[
    int, Between(1, 1000), "Act just before this message, write or timer, counted from now. A running lab acts at once."
]


class StepTarget(Enum):
    """What a step accepts as a fault's `target`. Each value is the text for the reference."""

    NODE = "A node, by name or role."
    NAMED_NODE = "A node, by name."  # a dead or frozen node has no role
    NODE_OR_ALL = "A node, by name or role. Default: all nodes."
    DOMAIN = "A site or rack."
    VM = "A VM."
    RESOURCE = "A resource of a role."
    BUS = "A cluster network, by letter or name."
