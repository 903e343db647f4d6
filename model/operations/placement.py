"""Operations on affinity rules and group sets, which decide where and in which order groups start."""

from typing import Annotated, Literal, TypeAlias

from model.cluster.policy import AffinityRule

from .definition import MEASURED, Cli, Operation, Ref, Spec

RuleKindName: TypeAlias = Literal["same-node", "different-node", "same-fault-domain", "different-fault-domain"]
_Groups: TypeAlias = Annotated[tuple[str, ...], Ref.GROUP]
_Sets: TypeAlias = Annotated[tuple[str, ...], Ref.GROUP_SET]
_New: TypeAlias = Annotated[
    bool | None, Cli("--new/--existing"), "Whether the name must be new, or must exist already. Default: either."
]


class SetAffinityRule(Operation):
    """Create or change an affinity rule.

    The rule applies to future placements; it does not move any group.

    Raises:
        NOT_FOUND: A group does not exist, or the rule does not and `kind` is missing or `new` is false.
        REFUSED: The rule contradicts another one or is not `new` as required, or the cluster has no quorum.
    """

    name: Annotated[str, Ref.NEW, "The name of the rule (case-insensitive)."]
    kind: Annotated[RuleKindName | None, "The rule type. Required for a new rule."] = None
    level: Annotated[Literal["site", "rack", "chassis"] | None, "The fault domain level. Default: site."] = None
    add: Annotated[_Groups, "Groups to add to the rule."] = ()
    drop: Annotated[_Groups, "Groups to remove from the rule."] = ()
    soft: Annotated[bool | None, Cli("--soft/--hard"), "Allow a violation if no node satisfies the rule."] = None
    new: _New = None

    SPEC = Spec("cluster", "set affinityrule", {"name": "apart", "kind": "different-node", "add": ["D1", "Web"]})

    @staticmethod
    def of(rule: AffinityRule) -> SetAffinityRule:
        """Return the operation that creates a rule."""
        return SetAffinityRule(rule.name, rule.kind.value, rule.level.value, rule.groups, soft=rule.soft)


class RemoveAffinityRule(Operation):
    """Remove an affinity rule.

    Raises:
        NOT_FOUND: There is no such rule.
        REFUSED: The cluster has no quorum.
    """

    name: Annotated[str, Ref.RULE, "The name of the rule (case-insensitive)."]

    SPEC = Spec("cluster", "remove affinityrule", {"name": "apart"})


class SetGroupSet(Operation):
    """Create or change a group set, which defines the start order.

    The change applies the next time that the set's groups start.

    Raises:
        NOT_FOUND: A group or set to add does not exist, one to drop is not listed, or `new` is false for a new set.
        REFUSED: The set is not `new` as required, the sets would form a cycle, the delay is not between 0 and an hour,
            or the cluster has no quorum.
    """

    name: Annotated[str, Ref.NEW, "The name of the group set (case-insensitive)."]
    add: Annotated[_Groups, "Groups to add to the set."] = ()
    drop: Annotated[_Groups, "Groups to remove from the set."] = ()
    add_providers: Annotated[_Sets, Cli("--after"), "Sets that must be online before this set starts."] = ()
    drop_providers: Annotated[_Sets, Cli("--not-after"), "Sets that this set no longer waits for."] = ()
    startup_delay_s: Annotated[
        int | None,
        "Seconds that dependent sets wait after this set is online, before the lab's time scale is applied.",
    ] = None
    trigger: Annotated[Literal["delay", "online"] | None, "With `online`, dependent sets do not wait."] = None
    new: _New = None
    startup_delay_ms: Annotated[int | None, MEASURED, "The delay as a lab file gives it, in place of the seconds."] = (
        None
    )

    SPEC = Spec(
        "cluster",
        "set groupset",
        {"name": "databases", "add": ["D1"], "startup_delay_s": 30},
        (
            "hvc set groupset databases --add D1 --startup-delay-s 30",
            "hvc set groupset web --add Web --after databases",
        ),
    )


class RemoveGroupSet(Operation):
    """Remove a group set on which no other set depends.

    Raises:
        NOT_FOUND: There is no such set.
        REFUSED: Another set depends on it, or the cluster has no quorum.
    """

    name: Annotated[str, Ref.GROUP_SET, "The name of the group set (case-insensitive)."]

    SPEC = Spec("cluster", "remove groupset", {"name": "databases"})
