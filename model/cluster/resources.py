"""The resources of a group besides its Physical Disk: type, properties, dependencies and policy of each.

Only values, and what is wrong with the resources of one group together (`complaints`). Names and defaults are the
common properties of the product. Durations are those before `time_scale` is applied.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum
from functools import lru_cache
from typing import Final, TypeAlias

from .policy import RestartAction
from .vocabulary import LunId

# ----------------------------------------------------------------------------------------------------------------------
# Reads and writes dependency expressions between the resources of a group, as Set-ClusterResourceDependency takes them.
#
# Also says whether an expression holds while certain resources are online. Which resources exist is not known here
# (`complaints` checks that). Whatever a person or a peer may write raises `BadExpression` and nothing else.

MAX_TEXT: Final = 4096
"""Most characters of one expression: some sixty names of the usual length."""
MAX_DEPTH: Final = 32
"""Most brackets within brackets; nobody reads so many."""

_TOKEN: Final = re.compile(r"\s*(?:\[([^\[\]]*)\]|([()])|([A-Za-z]+)|(\S))")


class BadExpression(ValueError):
    """The text is no dependency expression; the message says where, and what to write."""


@dataclass(frozen=True, slots=True)
class Needs:
    """One resource must be online."""

    name: str


@dataclass(frozen=True, slots=True)
class All:
    """Each of these must hold."""

    of: tuple[Expression, ...]


@dataclass(frozen=True, slots=True)
class Any:
    """One of these must hold."""

    of: tuple[Expression, ...]


Expression: TypeAlias = "Needs | All | Any"
NOTHING: Final = All(())
"""What a resource without dependencies needs."""


@lru_cache(maxsize=4096)
def parse(text: str) -> Expression:
    """The tree of an expression such as "[A] AND ([B] OR [C])"; AND binds more closely than OR, "" needs nothing.

    Raises BadExpression.
    """
    if len(text) > MAX_TEXT:
        raise BadExpression(f"it has {len(text)} characters; {MAX_TEXT} are the most")
    if not text.strip():
        return NOTHING
    reader = _Reader(text)
    found = reader.either(0)
    reader.end()
    return found


class _Reader:
    """Reads one text from the left to the right."""

    def __init__(self, text: str) -> None:
        self._tokens: list[tuple[str, str, int]] = []
        for match in _TOKEN.finditer(text):
            name, bracket, word, other = match.groups()
            at = match.start(match.lastindex or 0) + 1
            if name is not None:
                if not name.strip():
                    raise BadExpression(f"there is no name in the brackets at character {at}")
                self._tokens.append(("name", name.strip(), at))
            elif bracket:
                self._tokens.append((bracket, bracket, at))
            elif word and word.upper() in ("AND", "OR"):
                self._tokens.append((word.upper(), word, at))
            else:
                raise BadExpression(f"{word or other!r} at character {at}; write names in [brackets], AND, OR")
        self._next = 0

    def _kind(self) -> str:
        return self._tokens[self._next][0] if self._next < len(self._tokens) else ""

    def either(self, depth: int) -> Expression:
        """Terms with OR between them."""
        return self._several("OR", Any, lambda: self._both(depth))

    def _both(self, depth: int) -> Expression:
        return self._several("AND", All, lambda: self._one(depth))

    def _several(self, word: str, kind: type[All] | type[Any], term: Callable[[], Expression]) -> Expression:
        terms = [term()]
        while self._kind() == word:
            self._next += 1
            terms.append(term())
        return terms[0] if len(terms) == 1 else kind(tuple(terms))

    def _one(self, depth: int) -> Expression:
        kind = self._kind()
        if kind == "name":
            self._next += 1
            return Needs(self._tokens[self._next - 1][1])
        if kind != "(":
            raise BadExpression(f"a name in [brackets] is missing {self._where()}")
        if depth >= MAX_DEPTH:
            raise BadExpression(f"there are more than {MAX_DEPTH} brackets within each other")
        self._next += 1
        found = self.either(depth + 1)
        if self._kind() != ")":
            raise BadExpression(f"a closing bracket is missing {self._where()}")
        self._next += 1
        return found

    def end(self) -> None:
        """Raise BadExpression if any of the text is left."""
        if self._kind():
            raise BadExpression(f"AND or OR is missing {self._where()}")

    def _where(self) -> str:
        if self._next == len(self._tokens):
            return "at the end"
        _, text, at = self._tokens[self._next]
        return f"before {text!r} at character {at}"


def holds(expression: Expression, online: Collection[str]) -> bool:
    """Whether it is satisfied when these resources, and no others, are online."""
    match expression:
        case Needs(name):
            return name in online
        case All(of):
            return all(holds(term, online) for term in of)
        case Any(of):
            return any(holds(term, online) for term in of)


def names(expression: Expression) -> tuple[str, ...]:
    """The resources that an expression names, each once, in the order of the text."""
    if isinstance(expression, Needs):
        return (expression.name,)
    return tuple(dict.fromkeys(name for term in expression.of for name in names(term)))


def written(expression: Expression) -> str:
    """The expression as the product prints it; parse(written(e)) says the same as e."""
    match expression:
        case Needs(name):
            return f"[{name}]"
        case All(of):
            return " AND ".join(f"({written(term)})" if isinstance(term, All | Any) else written(term) for term in of)
        case Any(of):
            return " OR ".join(f"({written(term)})" if isinstance(term, All | Any) else written(term) for term in of)


def circle(needs: Mapping[str, Collection[str]]) -> tuple[str, ...]:
    """Names that depend on each other in a circle, the first one again at the end; () where there is none."""
    done: set[str] = set()
    for start in sorted(needs):
        trail: list[str] = []
        ahead: list[tuple[str, list[str]]] = [(start, sorted(needs[start], reverse=True))]
        if start in done:
            continue
        trail.append(start)
        while ahead:
            name, left = ahead[-1]
            if not left:
                ahead.pop()
                trail.pop()
                done.add(name)
                continue
            following = left.pop()
            if following in trail:
                return (*trail[trail.index(following) :], following)
            if following not in done:
                trail.append(following)
                ahead.append((following, sorted(needs.get(following, ()), reverse=True)))
    return ()


# ----------------------------------------------------------------------------------------------------------------------
# Resources, and what can be wrong with them.

PHYSICAL_DISK: Final = "Physical Disk"
VIRTUAL_MACHINE: Final = "Virtual Machine"
SERVICES: Final = ("Database", "File Server", "Print Spooler", "Web Server")
"""Resource types that serve clients over HTTP and keep what they acknowledge on the disk of their group."""
ON_DISK: Final = (*SERVICES, VIRTUAL_MACHINE)
"""Resource types that use the disk of their group. A group has one such resource at most."""


class Entry(Enum):
    """The entry points of a resource type. The value is the sentence shown to people."""

    ONLINE = "bring it online"
    OFFLINE = "take it offline"
    TERMINATE = "end it at once"
    LOOKS_ALIVE = "see whether it looks alive"
    IS_ALIVE = "make sure that it is alive"


@dataclass(frozen=True, slots=True)
class ResourcePolicy:
    """Common properties of a resource. 0xFFFFFFFF of the product's RetryPeriodOnFailure (never) is written as 0."""

    restart_action: RestartAction = RestartAction.RESTART_NOTIFY
    restart_threshold: int = 1
    restart_period_ms: int = 900_000
    restart_delay_ms: int = 500
    retry_period_on_failure_ms: int = 3_600_000
    pending_timeout_ms: int = 180_000
    deadlock_timeout_ms: int = 300_000
    looks_alive_poll_interval_ms: int = 5_000
    is_alive_poll_interval_ms: int = 60_000


@dataclass(frozen=True, slots=True)
class ResourceDefinition:
    """One resource. `depends`: a dependency expression over names of its group, "" for none."""

    name: str
    type: str
    properties: tuple[tuple[str, str], ...] = ()
    depends: str = ""
    policy: ResourcePolicy = field(default_factory=ResourcePolicy)

    def needs(self) -> Expression:
        """Its dependencies; one that cannot be read needs nothing, for a core never raises for what it was sent."""
        try:
            return parse(self.depends)
        except BadExpression:
            return NOTHING


HEALTH_PATH: Final = "/.well-known/hvcluster-health"
"""A role's service replies 507 here while its disk is full, and 200 otherwise."""


def disk_name(lun: LunId) -> str:
    """How the Physical Disk of a group is called."""
    return f"Cluster Disk {lun}"


def complaints(lun: LunId, resources: Sequence[ResourceDefinition]) -> list[tuple[int, str, str]]:
    """What is wrong with the resources of one group: (which one, the key, a sentence with a remedy)."""
    found: list[tuple[int, str, str]] = []
    disk = disk_name(lun)
    known = [disk, *(each.name for each in resources)]
    needs: dict[str, tuple[str, ...]] = {}
    for at, each in enumerate(resources):
        try:
            expression = parse(each.depends)
        except BadExpression as error:
            found.append(
                (at, "depends", f'no dependency expression: {error}; write one such as "[A] AND ([B] OR [C])"')
            )
            continue
        needs[each.name] = names(expression)
        for name in needs[each.name]:
            if name not in known:
                text = (
                    f"{each.name!r} depends on {name!r}, which is not in its group; a dependency stays inside a group"
                )
                found.append((at, "depends", f"{text} ({', '.join(known)})"))
    users = [at for at, each in enumerate(resources) if each.type in ON_DISK]
    for at in users[1:]:
        text = f"{resources[users[0]].name!r} has the disk for itself; give {resources[at].name!r} a group of its own"
        found.append((at, "type", text))
    around = circle({name: [other for other in wanted if other in needs] for name, wanted in needs.items()})
    if around:
        at = next(n for n, each in enumerate(resources) if each.name == around[0])
        found.append((at, "depends", f"{' needs '.join(around)}: a circle never comes online; break it"))
    return found
