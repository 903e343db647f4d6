"""Parses WQL, the query language of WMI: SELECT with a WHERE clause, and ASSOCIATORS OF.

Names and strings compare without regard to case. A comparison with a null property is false.
"""

import fnmatch
import operator
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any, Final, TypeAlias

from model.errors import Exit, Failure

from .errors import INVALID_QUERY

Condition: TypeAlias = Callable[[Mapping[str, Any]], bool]
"""Tests an instance whose property names are in lower case."""
MAX_TOKENS: Final = 600
"""The limit also bounds the depth of recursion."""
_TOKEN: Final = re.compile(r"""'(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*"|-?\d+(?:\.\d+)?|\w+|<>|[<>!]=|\S""")
_ASSOCIATORS: Final = re.compile(r"\s*associators\s+of\s*\{(.*)\}([^}]*)", re.IGNORECASE | re.DOTALL)
_OPERATORS: Final[Mapping[str, Callable[[Any, Any], bool]]] = {
    "=": operator.eq, "<>": operator.ne, "!=": operator.ne, "<": operator.lt, ">": operator.gt, "<=": operator.le,
    ">=": operator.ge,
}  # fmt: skip
_KEYWORDS: Final = {"true": True, "false": False, "null": None}
_WILDCARDS: Final = {"%": "*", "_": "?", "*": "[*]", "?": "[?]"}


@dataclass(frozen=True, slots=True)
class Select:
    """A SELECT query. `selected` is empty for `*`.

    `named` has every property that the query uses, and `compared` the strings that it compares with, in lower case.
    """

    class_name: str
    selected: tuple[str, ...]
    named: frozenset[str]
    condition: Condition
    compared: frozenset[str]


@dataclass(frozen=True, slots=True)
class Associators:
    """An ASSOCIATORS OF query. `filters` may have the keys resultclass and assocclass."""

    path: str
    filters: Mapping[str, str] = field(default_factory=dict)


def invalid(reason: str) -> Failure:
    """Return the failure for a query that cannot be run."""
    return Failure(Exit.USAGE, f"invalid query: {reason}", code=INVALID_QUERY)


def parse(query: str) -> Select | Associators:
    """Parse a query. Raises Failure USAGE."""
    if found := _ASSOCIATORS.fullmatch(query):
        return Associators(found[1].strip(), _Parser(found[2]).filters())
    return _Parser(query).select()


class _Parser:
    def __init__(self, text: str) -> None:
        self._tokens: list[str] = _TOKEN.findall(text)[::-1]
        self._named: set[str] = set()
        self._compared: set[str] = set()
        if len(self._tokens) > MAX_TOKENS or self._tokens.count("(") > MAX_TOKENS // 6:
            raise invalid("it is too long")

    def _accept(self, word: str) -> bool:
        found = bool(self._tokens) and self._tokens[-1].lower() == word
        if found:
            self._tokens.pop()
        return found

    def _unexpected(self, wanted: str) -> Failure:
        return invalid(f"expected {wanted}, but found {repr(self._tokens[-1]) if self._tokens else 'the end'}")

    def _expect(self, word: str) -> None:
        if not self._accept(word):
            raise self._unexpected(word.upper())

    def _name(self) -> str:
        if not self._tokens or not self._tokens[-1].isidentifier():
            raise self._unexpected("a name")
        return self._tokens.pop()

    def _property(self) -> str:
        name = self._name().lower()
        self._named.add(name)
        return name

    def _literal(self) -> str | float | None:
        token = self._tokens[-1] if self._tokens else ""
        if len(token) > 1 and token[0] in "'\"":
            return re.sub(r"\\(.)", r"\1", self._tokens.pop()[1:-1]).lower()
        if token.lower() in _KEYWORDS:
            return _KEYWORDS[self._tokens.pop().lower()]
        if token.lstrip("-")[:1].isdecimal():
            return float(self._tokens.pop())
        raise self._unexpected("a string, a number, TRUE, FALSE or NULL")

    def filters(self) -> dict[str, str]:
        found: dict[str, str] = {}
        if self._tokens:
            self._expect("where")
        while self._tokens:
            key = self._name().lower()
            if key not in ("resultclass", "assocclass"):
                raise invalid("hvcluster emulates only the keywords ResultClass and AssocClass")
            self._expect("=")
            found[key] = self._name().lower()
        return found

    def select(self) -> Select:
        self._expect("select")
        selected = [] if self._accept("*") else [self._property()]
        while selected and self._accept(","):
            selected.append(self._property())
        self._expect("from")
        class_name = self._name()
        condition = self._any() if self._accept("where") else lambda _: True
        if self._tokens:
            raise self._unexpected("the end")
        return Select(class_name, tuple(selected), frozenset(self._named), condition, frozenset(self._compared))

    def _any(self) -> Condition:
        parts = [self._all()]
        while self._accept("or"):
            parts.append(self._all())
        return lambda row: any(part(row) for part in parts)

    def _all(self) -> Condition:
        parts = [self._negation()]
        while self._accept("and"):
            parts.append(self._negation())
        return lambda row: all(part(row) for part in parts)

    def _negation(self) -> Condition:
        negated = False
        while self._accept("not"):
            negated = not negated
        if self._accept("("):
            inner = self._any()
            self._expect(")")
        else:
            inner = self._comparison()
        return lambda row: inner(row) is not negated

    def _comparison(self) -> Condition:
        name = self._property()
        if self._accept("is"):
            negated = self._accept("not")
            self._expect("null")
            return lambda row: (row[name] is None) is not negated
        if self._accept("like"):
            pattern = re.sub(r"\[[^]]+\]|.", _glob, str(self._literal()))
            return lambda row: row[name] is not None and fnmatch.fnmatchcase(str(row[name]).lower(), pattern)
        test = next((test for symbol, test in _OPERATORS.items() if self._accept(symbol)), None)
        if test is None:
            raise self._unexpected("an operator")
        value = self._literal()
        if isinstance(value, str):
            self._compared.add(value)
        if value is None:
            return lambda row: test(row[name] is None, True)
        return lambda row: row[name] is not None and _compare(test, row[name], value)


def _glob(found: re.Match[str]) -> str:
    """Convert a character or a range of a LIKE pattern to the syntax of `fnmatch`."""
    return _WILDCARDS.get(found[0], found[0].replace("[^", "[!"))


def _compare(test: Callable[[Any, Any], bool], actual: object, wanted: str | float) -> bool:
    """Compare in the type of the property. As in WMI, a number or a boolean may be quoted."""
    if isinstance(actual, str):
        return test(actual.lower(), wanted if isinstance(wanted, str) else f"{wanted:.15g}")
    try:
        if isinstance(actual, int | float):
            return test(actual, float(_KEYWORDS.get(str(wanted), wanted)))  # type: ignore[arg-type]
    except TypeError, ValueError:
        pass
    raise invalid(f"{wanted!r} does not have the type of its property")
