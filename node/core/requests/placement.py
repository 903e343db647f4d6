"""Decides the operations on affinity rules and group sets. They constrain future placements, and move nothing."""

import shlex
from collections.abc import Iterable
from typing import Final

from model import operations as op
from model.cluster.policy import AffinityRule, FaultDomain, GroupSet, RuleKind, placement_problems
from model.errors import Exit, Failure, find
from model.values import replace
from node.core.interface.commands import DropRule, PutRule, PutSet

from .decision import Cluster, Decision, decide, done, ensured, refused
from .names import resolve
from .vms import require_role

MAX_RULES: Final = 1000  # far more than an operator can manage
MAX_SETS: Final = 1000
MAX_DELAY_S: Final = 3600


def _named[T: (AffinityRule, GroupSet)](name: str, known: Iterable[T]) -> T | None:
    """Return the rule or set with this name, preferably in the same case."""
    found = [group_set for group_set in known if group_set.name.lower() == name.lower()]
    return min(found, key=lambda group_set: group_set.name != name, default=None)


def _require[T: (AffinityRule, GroupSet)](
    new: bool | None, ref: op.Ref, name: str, before: T | None, cluster: Cluster
) -> None:
    """Raise Failure if a rule or set exists although it must be `new`, or the reverse."""
    if new and before is not None:
        raise Failure(Exit.REFUSED, f"{before.name} already exists", "choose another name", code="exists")
    if new is False:
        resolve(ref, name, cluster.database)


@decide.register
def _set_rule(operation: op.SetAffinityRule, cluster: Cluster) -> Decision:
    before = _named(operation.name, cluster.database.rules)
    if not operation.name.strip():
        return refused("refused", "a rule must have a name")
    require_role(cluster, *operation.add)
    _require(operation.new, op.Ref.RULE, operation.name, before, cluster)
    if before is None and operation.kind is None:
        remedy = f"create it with `hvc set affinityrule {shlex.quote(operation.name)} --kind KIND`"
        return refused("unknown-rule", f"there is no affinity rule {operation.name!r}", remedy)
    rule = before or AffinityRule(operation.name, RuleKind(operation.kind), ())
    rule = replace(
        rule,
        kind=RuleKind(operation.kind or rule.kind),
        groups=tuple(sorted({*rule.groups, *operation.add} - {*operation.drop})),
        soft=rule.soft if operation.soft is None else operation.soft,
        level=FaultDomain(operation.level or rule.level),
    )
    others = [rule for rule in cluster.database.rules if rule is not before]
    if len(others) >= MAX_RULES:
        return refused("busy", f"the limit of {MAX_RULES} rules has been reached; remove one first")
    if wrong := placement_problems((*others, rule), ()):
        return refused("refused", wrong[0][1])
    text = f"rule {rule.name} is set: {rule.kind.value} for {', '.join(rule.groups) or 'no groups'}"
    return ensured(text, PutRule(rule), holds=rule == before)


@decide.register
def _remove_rule(operation: op.RemoveAffinityRule, cluster: Cluster) -> Decision:
    return done(f"rule {operation.name} is removed", DropRule(operation.name))


@decide.register
def _set_group_set(operation: op.SetGroupSet, cluster: Cluster) -> Decision:
    before = _named(operation.name, cluster.database.sets)
    delay_ms = operation.startup_delay_ms if operation.startup_delay_s is None else operation.startup_delay_s * 1000
    if not operation.name.strip():
        return refused("refused", "a group set must have a name")
    require_role(cluster, *operation.add)
    _require(operation.new, op.Ref.GROUP_SET, operation.name, before, cluster)
    if delay_ms is not None and not 0 <= delay_ms <= MAX_DELAY_S * 1000:
        return refused("refused", f"the startup delay must be between 0 and {MAX_DELAY_S} s")
    old = before or GroupSet(operation.name, ())
    dropped = {find("group in this set named", name, old.groups) for name in operation.drop}
    unwanted = {find("provider of this set named", provider, old.after) for provider in operation.drop_providers}
    new = replace(
        old,
        groups=tuple(sorted({*old.groups, *operation.add} - dropped)),
        after=tuple(
            provider for provider in dict.fromkeys((*old.after, *operation.add_providers)) if provider not in unwanted
        ),
        startup_delay_ms=old.startup_delay_ms if delay_ms is None else delay_ms,
        trigger_delay=old.trigger_delay if operation.trigger is None else operation.trigger == "delay",
    )
    others = [group_set for group_set in cluster.database.sets if group_set is not before]
    if len(others) >= MAX_SETS:
        return refused("busy", f"the limit of {MAX_SETS} group sets has been reached; remove one first")
    if wrong := placement_problems((), (*others, new)):
        return refused("refused", wrong[0][1])
    return ensured(f"group set {new.name} is set", PutSet(new.name, new), holds=new == before)


@decide.register
def _remove_group_set(operation: op.RemoveGroupSet, cluster: Cluster) -> Decision:
    if wrong := placement_problems(
        (), [group_set for group_set in cluster.database.sets if group_set.name != operation.name]
    ):
        return refused("refused", wrong[0][1])
    return done(f"group set {operation.name} is removed", PutSet(operation.name, None))
