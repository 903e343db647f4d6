"""Makes what must hold independent of the moments at which a lab is observed.

A restart violates it even between two observations. The handover of a live migration does not, even if it is observed.
"""

from model import operations as op
from model.scenario.actions import Submit
from model.scenario.scenario import Expectation, GroupObservation, Observation, ScenarioStep
from model.scenario.targets import ALL_NODES
from model.status.served import NO_REPLY
from model.values import replace


def holds_from_action(step: ScenarioStep) -> bool:
    """Return True if a step's expectation must hold from the moment of its action, because nothing is waited for."""
    if step.action is None or step.expect is None or not step.expect.hold or step.wait_s:
        return False
    action = step.action
    return not (isinstance(action, Submit) and (action.retry or isinstance(action.operation, op.Stop | op.Shutdown)))


def in_transit(seen: Observation) -> list[str]:
    """Return the groups that look as a VM does while a live migration hands it over."""
    found = []
    for name, group in seen.groups.items():
        is_elsewhere = seen.running.get(name) != (group.owner,)
        is_cut_off = seen.why_unserved.get(name, "") not in ("", NO_REPLY)  # the request went to the source
        if group.state == "PENDING" or (group.state == "ONLINE" and (is_elsewhere or is_cut_off)):
            found.append(name)
    return found


def after_handovers(earlier: Observation, seen: Observation, later: Observation) -> Observation:
    """Return `seen` with the later state of each VM that a live migration has handed over since `earlier`."""
    for name in in_transit(seen):
        group = later.groups.get(name)
        if group is None or (group.state, group.migration) != ("ONLINE", "live"):
            continue
        # The nodes reply at different moments, so `seen` may already have the new fencing token.
        is_same_instance = group == earlier.groups.get(name, seen.groups[name])
        if is_same_instance or later.running.get(name) != (group.owner,):
            continue
        seen = _with_state_of(name, seen, later)
    return seen


def _with_state_of(name: str, seen: Observation, later: Observation) -> Observation:
    why_unserved = dict(seen.why_unserved)
    if name in later.why_unserved:
        why_unserved[name] = later.why_unserved[name]
    problems = seen.problems
    if problems is not None and later.problems is not None:
        others = [text for text in problems if not text.startswith(f"{name} ")]
        problems = (*others, *(text for text in later.problems if text.startswith(f"{name} ")))
    groups = {**seen.groups, name: later.groups[name]}
    running = {**seen.running, name: later.running[name]}
    return replace(seen, groups=groups, running=running, why_unserved=why_unserved, problems=problems)


class Continuity:
    """Follows the instances of the groups and of the node that must stay up during one expectation."""

    def __init__(self, expect: Expectation) -> None:
        self._names = {*expect.online, *expect.served}
        self._follows_all = expect.healthy or ALL_NODES in self._names
        self._node = expect.node if expect.state in ("UP", "PAUSED") else ""
        online = {*expect.online, *expect.stayed, *expect.moved, *expect.restarted}
        self._online_names = {ALL_NODES} if expect.healthy else online
        self._since_us: int | None = None
        self._groups: dict[str, GroupObservation] = {}  # by key
        self._incarnation: int | None = None

    def has_new_instance(self, seen: Observation) -> bool:
        """Return True if `interruption` needs an observation that tells how the groups were started."""
        groups = self._online(seen).values()
        return any(self._groups.get(group.key, group).fencing_token != group.fencing_token for group in groups)

    def interruption(self, seen: Observation) -> str:
        """Note an observation, and return what was interrupted since the previous one, or ""."""
        if self._since_us is None and seen.at_us:
            self._since_us = seen.at_us
        for name, group in self._online(seen).items():
            before = self._groups.get(group.key, group)
            if before.fencing_token < group.start_token <= group.fencing_token:
                return f"{name} has stopped and started again: it was {before} and is {group}"
            self._groups[group.key] = group
        if (incarnation := seen.incarnations.get(self._node)) is not None:
            if self._incarnation not in (None, incarnation):
                return f"{self._node} has left the cluster and joined it again"
            self._incarnation = incarnation
        return ""

    def changed_resource(self, seen: Observation) -> str:
        """Return which role has not stayed online since the first observation, or "". `seen` must be from its facts.

        A resource that restarts in place does not change the fencing token of its role.
        """
        for name, group in seen.groups.items():
            changed_us, resource = group.last_change
            is_followed = name in self._online_names or ALL_NODES in self._online_names
            if is_followed and self._since_us is not None and changed_us > self._since_us:
                return f"{name} has not stayed online: its resource {resource} has changed its state"
        return ""

    def _online(self, seen: Observation) -> dict[str, GroupObservation]:
        followed = seen.groups.keys() if self._follows_all else seen.groups.keys() & self._names
        return {name: seen.groups[name] for name in sorted(followed) if seen.groups[name].state == "ONLINE"}
