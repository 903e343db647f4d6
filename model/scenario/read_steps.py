"""Reads the steps of a scenario file: faults with their targets, moments, and what must be seen.

Checks the shapes of values, and that names exist. Complaints are collected with those about the rest of the file.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any, Final

from model.cluster.properties import CHANGEABLE
from model.cluster.vocabulary import US_PER_S, NodeState
from model.formats.diagnostics import Complaints, Path
from model.formats.suggestions import format_names

from .faults import (
    A_FOLLOWER,
    AMOUNTS,
    CHECKPOINT_FAULTS,
    FILE_WITNESS_FAULTS,
    GUEST_FAULTS,
    HOLDER,
    MOVE_TYPES,
    OTHER_SIDE,
    OWNER_OF,
    REQUESTS,
    ROLE_TARGETS,
    TARGETS,
    WITH_DIRECTION,
    WITH_LINK,
    WITH_SIDE,
    Direction,
    Fault,
    FaultKind,
    Target,
)
from .guest_cluster import names_guest
from .scenario import Expectation, ScenarioStep

MAX_STEPS: Final = 200
MAX_S: Final = 1e7
BUSES: Final = ("A", "B")

_FAULT_KEYS: Final = ("amount", "direction", "side", "target", "type", "via", "link")
_STEP_KEYS: Final = (*_FAULT_KEYS, "at_s", "do", "expect", "remember", "wait_s")
_VM_LISTS: Final = ("online", "stayed", "moved", "restarted", "down", "served", "unserved")
_NODE_LISTS: Final = ("not_on", "off", "refused")
_EXPECT_KEYS: Final = (*_VM_LISTS, *_NODE_LISTS, "healthy", "hold", "node", "state", "within_s")


@dataclass(frozen=True, slots=True)
class Cast:
    """What the steps of a scenario may name."""

    nodes: tuple[str, ...]
    vms: tuple[str, ...]
    witness: bool
    file: bool = False
    """Whether the witness is a file share or a cloud witness."""
    resources: tuple[str, ...] = ()
    networks: tuple[str, ...] = ()

    def is_node(self, target: object) -> bool:
        """Whether a text names a node, by its name or by what the node does."""
        if not isinstance(target, str):
            return False
        if target == HOLDER:
            return self.witness
        owner = target.removeprefix(OWNER_OF)
        return target in self.nodes or target in ROLE_TARGETS or (owner != target and owner in self.vms)

    @property
    def somebody(self) -> str:
        """What may be written where a node is expected, for complaints."""
        return (
            f"{format_names(self.nodes)}, {format_names(ROLE_TARGETS)} or {OWNER_OF}{self.vms[0] if self.vms else 'D1'}"
        )


def read_steps(
    steps: object, cast: Cast, paths: tuple[str, ...], wrong: Complaints, guests: Cast | None = None
) -> tuple[ScenarioStep, ...]:
    """All steps of a file, in their order. `guests`: what steps may name in the guest cluster, if there is one."""
    if not isinstance(steps, list) or not 1 <= len(steps) <= MAX_STEPS:
        wrong.add((), f"there is no list of steps; write 1 to {MAX_STEPS} [[step]] tables", "step")
        return ()
    reader = _Steps(cast, paths, wrong, None if guests is None else _InGuests(guests, paths, wrong))
    read = tuple(reader.step(("step", number), step) for number, step in enumerate(steps))
    _judge_times(read, wrong)
    return read


def _judge_times(steps: tuple[ScenarioStep, ...], wrong: Complaints) -> None:
    """Times are told for the steps of the whole story or for none, and never run backwards."""
    timed = bool(steps) and steps[0].at_us is not None
    last = 0
    for number, step in enumerate(steps):
        path: Path = ("step", number)
        if step.at_us is None:
            if timed and step.fault is not None:
                wrong.add(path, "`at_s` is missing; the first step tells its time, so every fault does")
        elif not timed:
            wrong.add(path, "`at_s` needs one in the first step as well; write `wait_s` to count from the step before")
        elif step.at_us < last:
            wrong.add(path, f"`at_s` is earlier than {last / US_PER_S:g} s of a step before; put them in order", "at_s")
        last = max(last, step.at_us or 0)


class _Steps:
    """Reads one step after another."""

    def __init__(self, cast: Cast, paths: tuple[str, ...], wrong: Complaints, guests: _InGuests | None = None) -> None:
        self._cast = cast
        self._paths = paths
        self._wrong = wrong
        self._guests = guests

    def step(self, path: Path, step: object) -> ScenarioStep:
        """One [[step]]."""
        wrong = self._wrong
        if not isinstance(step, dict):
            wrong.add(path, "this is no table; write [[step]]")
            return ScenarioStep()
        wrong.known(path, step, _STEP_KEYS)
        fault = self._fault(path, step) if "do" in step else None
        if "do" not in step and step.keys() & set(_FAULT_KEYS):
            wrong.add(path, "there is a target and no fault; add `do`")
        expect = self._expect((*path, "expect"), step["expect"]) if "expect" in step else None
        seconds: dict[str, float | None] = {"wait_s": 0.0, "at_s": None}
        for key in seconds:
            if key in step:
                seconds[key] = wrong.number(path, step, key, 0.0, MAX_S, "write a number of seconds, 0 to 10000000")
        at_s = seconds["at_s"]
        at_us = None if at_s is None else round(at_s * US_PER_S)
        return ScenarioStep(fault, at_us, seconds["wait_s"] or 0.0, expect, wrong.truth(path, step, "remember", False))

    def _fault(self, path: Path, step: Mapping[str, Any]) -> Fault | None:
        wrong = self._wrong
        words = {word.name.lower(): word for word in FaultKind}
        word = words.get(str(step["do"]).replace(" ", "_").replace("-", "_"))
        if word is None:
            wrong.add(path, f"there is no fault {step['do']!r}; `do` is one of {', '.join(sorted(words))}", "do")
            return None
        if self._guests is not None and self._guests.meant(word, step):
            return self._guests.fault(path, step, word)
        return self._read_fault(path, step, word)

    def _read_fault(self, path: Path, step: Mapping[str, Any], word: FaultKind) -> Fault:
        wrong = self._wrong
        if word in FILE_WITNESS_FAULTS and not self._cast.file:
            remedy = 'write witness = "file-share" in [lab]'
            wrong.add(path, f"`{step['do']}` hits a file share or cloud witness, and there is none; {remedy}", "do")
        if word is FaultKind.CUT_NETWORK and not self._cast.networks:
            remedy = 'give one a network, such as network = "Production"'
            wrong.add(path, f"`{step['do']}` hits a network of VMs, and no VM is on one; {remedy}", "do")
        ways = {way.name.lower(): way for way in Direction}
        direction = ways.get(str(step.get("direction", "both")))
        if direction is None:
            wrong.add(path, f"`direction` is {step['direction']!r}; write both, in or out", "direction")
        for key, words_with in (("direction", WITH_DIRECTION), ("side", WITH_SIDE), ("via", REQUESTS)):
            if key in step and word not in words_with:
                wrong.add(path, f"`{step['do']}` has no {key}; leave it out", key)
        sided = word is FaultKind.PARTITION or (word is FaultKind.CUT_PEERS and "side" in step)
        most = len(self._cast.nodes) - (word is FaultKind.PARTITION)
        side = self._side(path, step, most) if sided else ()
        target = self._target(path, word, step.get("target", ""))
        via = step.get("via", "")
        if via != "" and not self._cast.is_node(via):
            wrong.add(path, f"`via` names no node: {via!r}; write {self._cast.somebody}", "via")
        return Fault(
            word, target, direction or Direction.BOTH, side, self._amount(path, word, step),
            self._wire(path, word, step), str(via), self._type(path, word, step),
        )  # fmt: skip

    def _type(self, path: Path, word: FaultKind, step: Mapping[str, Any]) -> str:
        how = step.get("type", "")
        if word is not FaultKind.MOVE and "type" in step:
            self._wrong.add(path, f"`{step['do']}` has no type; leave it out", "type")
        elif how not in ("", *MOVE_TYPES):
            self._wrong.add(path, f"`type` is {how!r}; write {format_names(MOVE_TYPES)}", "type")
        return str(how)

    def _amount(self, path: Path, word: FaultKind, step: Mapping[str, Any]) -> float:
        amount = AMOUNTS.get(word)
        if amount is not None and amount.optional and "amount" not in step:
            return 0.0
        if amount is not None:
            remedy = f"write {amount.minimum:g} to {amount.maximum:g} ({amount.unit})"
            return self._wrong.number(path, step, "amount", amount.minimum, amount.maximum, remedy) or 0.0
        if "amount" in step:
            self._wrong.add(path, f"`{step['do']}` has no amount; leave it out", "amount")
        return 0.0

    def _wire(self, path: Path, word: FaultKind, step: Mapping[str, Any]) -> str:
        wire = step.get("link", "")
        if wire == "":
            return ""
        known = {FaultKind.CUT_BUSES: BUSES, FaultKind.CUT_NETWORK: self._cast.networks}.get(word, self._paths)
        if word not in WITH_LINK:
            self._wrong.add(path, f"`{step['do']}` has no link; leave it out", "link")
        elif wire not in known:
            self._wrong.add(path, f"`link` is {wire!r}; write {format_names(known)}, or leave it out for all", "link")
        return str(wire)

    def _target(self, path: Path, word: FaultKind, target: Any) -> str:
        wanted, cast = TARGETS.get(word), self._cast
        if wanted is None:
            if target != "":
                self._wrong.add(path, f"`{word.name.lower()}` has no target; leave it out", "target")
            return ""
        if wanted is Target.BUS:
            good, known = target in BUSES, "A or B"
        elif wanted is Target.PROPERTY:
            good, known = target in CHANGEABLE, format_names(CHANGEABLE)
        elif wanted is Target.VM:
            guests = self._guests.names if self._guests is not None and word in CHECKPOINT_FAULTS else ()
            vms = tuple(name for name in cast.vms if name not in guests)
            good, known = target in vms, format_names(vms)
        elif wanted is Target.RESOURCE:
            good, known = (
                target in cast.resources,
                format_names(cast.resources) if cast.resources else "[[lab.group]] first",
            )
        elif wanted is Target.NAMED_NODE:
            good, known = target in cast.nodes, format_names(cast.nodes)
        else:
            whole = wanted is Target.NODE_OR_ALL and target == ""
            good, known = whole or cast.is_node(target), cast.somebody
        if not good:
            self._wrong.add(path, f"{target!r} is no target of `{word.name.lower()}`; write {known}", "target")
        return str(target)

    def _side(self, path: Path, step: Mapping[str, Any], most: int) -> tuple[str, ...]:
        side, cast = step.get("side"), self._cast
        good = isinstance(side, list) and 1 <= len(side) <= most
        if not good or not isinstance(side, list):
            remedy = f"write one such as [{cast.nodes[0]!r}]"
            self._wrong.add(path, f"`side` is no list of some of the nodes, but not all; {remedy}", "side")
            return ()
        for target in side:
            if not cast.is_node(target):
                self._wrong.add(path, f"`side` names no node: {target!r}; write {cast.somebody}", "side")
            elif target != A_FOLLOWER and side.count(target) > 1:
                self._wrong.add(path, f"`side` names {target!r} twice; name it once", "side")
                break
        return tuple(str(target) for target in side)

    def _expect(self, path: Path, table: Any) -> Expectation | None:
        wrong = self._wrong
        cast = self._cast if self._guests is None else self._guests.beside(self._cast)
        if not isinstance(table, dict):
            wrong.add(path, "this is no table; write { within_s = 20, ... }")
            return None
        wrong.known(path, table, _EXPECT_KEYS)
        within_s = wrong.number(path, table, "within_s", 0.0, MAX_S, "write how many seconds it may take")
        lists = {key: self._names(path, table, key, (*self._groups(key, cast), "all")) for key in _VM_LISTS}
        for key, names in lists.items():
            if "all" in names and len(names) > 1:
                wrong.add(path, f"`{key}` says 'all' and more; write one or the other", key)
        if self._guests is not None:  # also while nobody leads one of the clusters
            lists = {key: self._groups(key, cast) if "all" in names else names for key, names in lists.items()}
        lists |= {
            key: self._names(path, table, key, (*cast.nodes, OTHER_SIDE) if key == "off" else cast.nodes)
            for key in _NODE_LISTS
        }
        node, state = table.get("node", ""), table.get("state", "")
        states = tuple(word.name for word in NodeState)
        if ("node" in table) != ("state" in table):
            wrong.add(path, "`node` and `state` belong together; write both or none")
        if "node" in table and node not in cast.nodes:
            wrong.add(path, f"`node` names no node: {node!r}; write {format_names(cast.nodes)}", "node")
        if "state" in table and state not in states:
            wrong.add(path, f"there is no state {state!r}; write {format_names(states)}", "state")
        hold, healthy = (wrong.truth(path, table, key, False) for key in ("hold", "healthy"))
        return Expectation(within_s or 0.0, hold, node=str(node), state=str(state), healthy=healthy, **lists)

    def _groups(self, key: str, cast: Cast) -> tuple[str, ...]:
        """Of which VMs and roles an expectation may speak: a guest node serves no clients itself."""
        nodes = cast.nodes if key in ("served", "unserved") else ()
        return tuple(name for name in cast.vms if name not in nodes)

    def _names(self, path: Path, table: Mapping[str, Any], key: str, known: tuple[str, ...]) -> tuple[str, ...]:
        value = table.get(key, [])
        names = value if isinstance(value, list) else [value]
        for name in names:
            if not isinstance(name, str):
                self._wrong.add(path, f"`{key}` has {name!r}; write names in quotes", key)
            elif name not in known:
                self._wrong.add(path, f"`{key}` names nothing of this lab: {name!r}; write {format_names(known)}", key)
        return tuple(name for name in names if isinstance(name, str))


class _InGuests(_Steps):
    """Reads faults that hit the guest cluster."""

    @property
    def names(self) -> tuple[str, ...]:
        """Its nodes."""
        return self._cast.nodes

    def meant(self, word: FaultKind, step: Mapping[str, Any]) -> bool:
        """Whether a step names somebody of this cluster."""
        return names_guest(word, step.get("target", ""), step.get("side"), self._cast.nodes, self._cast.vms)

    def beside(self, hosts: Cast) -> Cast:
        """Everybody of both clusters."""
        return replace(hosts, nodes=(*hosts.nodes, *self._cast.nodes), vms=(*hosts.vms, *self._cast.vms))

    def fault(self, path: Path, step: Mapping[str, Any], word: FaultKind) -> Fault:
        """The fault of one [[step]]."""
        if word not in GUEST_FAULTS:
            words = format_names(sorted(each.name.lower() for each in GUEST_FAULTS))
            text = f"`{step['do']}` does not hit a guest cluster; write {words}, or hit the VM"
            self._wrong.add(path, text, "do")
        return self._read_fault(path, step, word)
