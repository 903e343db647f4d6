"""No product code reads meaning from our own messages, so that any message can be reworded (decision 0083)."""

import ast
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator
from functools import cache
from typing import Any, Final

import pytest

from model.errors import DEFAULT_CODES
from model.reply_codes import CODES

from .tree import ROOT, parsed, product_files, relative

MESSAGE: Final = re.compile(r"(\w+_)?(text|reason|remedy|message|detail|problem|why|note|description|error|cause)s?")
"""The names of variables, attributes and keys that hold a message."""
METHODS: Final = frozenset(
    {"startswith", "endswith", "partition", "rpartition", "removeprefix", "removesuffix", "split", "find", "replace"}
)
SEARCHES: Final = frozenset({"search", "match", "fullmatch", "findall", "finditer"})
WORDS: Final = re.compile(r"[a-zA-Z]+(?: [a-zA-Z]+)+| [a-z]{2,}")
CS_MATCH: Final = re.compile(
    r'"(message|detail|remedy|reason|problem)"\)(\s*\.GetString\(\))?'
    r"\s*\.(Contains|StartsWith|EndsWith|IndexOf|Split)\("
    r'|Regex\.\w+\([^;]*("(message|detail|remedy|reason|problem)"\)|hvcluster)'
)
FOREIGN_TEXT: Final = (
    "analysis/explain/logs/codes",
    "analysis/explain/logs/exported_events",
    "analysis/explain/logs/records",
)
"""These read the logs of Windows Server, whose words we also imitate."""
_BRANCHES: Final = {kind for kind in vars(ast).values() if isinstance(kind, type) and issubclass(kind, ast.AST)} - {
    ast.Name
}


class Sources:
    """Finds the places that match a message against words which the same modules write.

    The words of other programs, such as Docker's errors, appear only in the pattern, so they need no exceptions.
    """

    def __init__(self, modules: dict[str, ast.Module]) -> None:
        self.constants = defaultdict[str, list[ast.expr]](list)
        self.operations: list[tuple[str, ast.Call | ast.Compare]] = []
        self._strings: list[str] = []
        for name, module in modules.items():
            self._read(name, module)
        self._written = "\n".join(self._strings)

    def _read(self, name: str, module: ast.Module) -> None:
        for statement in module.body:
            match statement:
                case ast.Assign([ast.Name(constant)], value) | ast.AnnAssign(
                    ast.Name(constant), _, ast.expr() as value
                ):
                    self.constants[constant].append(value)
                case _:
                    pass
        pending: list[Any] = [module]
        while pending:
            node = pending.pop()
            kind = type(node)  # `ast.walk` and `isinstance` would take three times as long
            if kind is list:
                pending += node
            elif kind is ast.Constant:
                self._strings.append(str(node.value))
            elif kind in _BRANCHES and not (kind is ast.Expr and type(node.value) is ast.Constant):  # no docstrings
                pending += vars(node).values()
                if kind is ast.Call or kind is ast.Compare:
                    self.operations.append((name, node))

    def literals(self, node: ast.expr) -> Iterator[ast.Constant]:
        """Yield the literal strings of a pattern, also through constants."""
        match node:
            case ast.Constant(str()):
                yield node
            case ast.Attribute(ast.Name(owner)) if not owner.islower():
                pass  # a member of an enum
            case ast.Name(name) | ast.Attribute(ast.Name(), name) if name.isupper():
                for value in self.constants.get(name, ()):
                    if not isinstance(value, ast.Name | ast.Attribute):
                        yield from self.literals(value)
            case ast.Tuple(parts) | ast.Set(parts) | ast.JoinedStr(parts):
                for part in parts:
                    yield from self.literals(part)
            case ast.FormattedValue(inner) | ast.Call(ast.Attribute(ast.Name("re"), "compile"), [inner, *_]):
                yield from self.literals(inner)
            case _:
                pass

    def offences(self) -> list[str]:
        """Return each place with its code."""
        found = []
        for name, node in self.operations:
            for subject, pattern, is_partial in _matches(node):
                if _is_message(subject) and self._is_ours(pattern, subject, is_partial=is_partial):
                    found.append(f"{name}:{node.lineno}: {ast.unparse(node)}")
        return sorted(set(found))

    def _is_ours(self, pattern: ast.expr, subject: ast.expr, *, is_partial: bool) -> bool:
        if not is_partial and ast.unparse(subject).endswith("cause"):
            return False  # a whole cause is a code
        is_field = not isinstance(subject, ast.Name)  # a bare `text` is often a user's input
        for literal in self.literals(pattern):
            text = str(literal.value)
            if text == "; " and literal is pattern and is_partial:
                return True
            phrases = [] if text.startswith("`") else WORDS.findall(text)  # a command is syntax, and not prose
            if is_partial and is_field and text.strip().isalpha():
                phrases.append(text)
            if phrases and all(self._is_written(phrase, pattern) for phrase in phrases):
                return True
            if phrases and is_field and not isinstance(pattern, ast.Constant) and _is_shared(literal, pattern):
                return True
        return False

    def _is_written(self, phrase: str, pattern: ast.expr) -> bool:
        in_pattern = sum(str(literal.value).count(phrase) for literal in self.literals(pattern))
        return self._written.count(phrase) > in_pattern


def _is_shared(literal: ast.Constant, pattern: ast.expr) -> bool:
    """Return True if a literal is behind a named constant, which the writer of the message may use too."""
    return literal not in ast.walk(pattern) and "\\" not in str(literal.value)


def _matches(node: ast.Call | ast.Compare) -> Iterator[tuple[ast.expr, ast.expr, bool]]:
    """Yield the subject and the pattern of a comparison, and whether the pattern may match a part of the subject."""
    match node:
        case ast.Compare(left, [ast.In() | ast.NotIn()], [right]):
            yield right, left, True
            yield left, right, False
        case ast.Compare(left, [ast.Eq() | ast.NotEq()], [right]):
            yield left, right, False
            yield right, left, False
        case ast.Call(ast.Attribute(ast.Name("re"), method), [pattern, subject, *_]) if method in SEARCHES:
            yield subject, pattern, True
        case ast.Call(ast.Attribute(pattern, method), [subject, *_]) if method in SEARCHES:
            yield subject, pattern, True
        case ast.Call(ast.Attribute(subject, method), [pattern, *_]) if method in METHODS:
            yield subject, pattern, True
        case _:
            pass


def _is_message(node: ast.expr) -> bool:
    match node:
        case ast.Attribute(ast.Attribute(_, "line"), "text"):
            return False  # a line of a Windows log, whose words we also imitate
        case ast.Name(name) | ast.Attribute(_, name) | ast.Subscript(_, ast.Constant(str(name))):
            return MESSAGE.fullmatch(name) is not None
        case ast.Call(ast.Name("str"), [ast.Name(name)]):
            return name in ("error", "failure")
        case ast.Call(ast.Attribute(inner, "lower" | "strip"), []):
            return _is_message(inner)
        case _:
            return False


@cache
def product() -> Sources:
    files = (path for path in product_files() if not relative(path).startswith(("tools/", "docs/", *FOREIGN_TEXT)))
    return Sources({relative(path): parsed(path) for path in files})


@pytest.mark.lint
def test_no_code_matches_our_own_messages() -> None:
    """If this fails, give the reply a note (model/reply_codes.py), or the fact a code (model/history/fact_codes.py)."""
    assert product().offences() == []


def test_no_cmdlet_matches_our_own_messages() -> None:
    files = (ROOT / "clients/powershell").rglob("*.cs")
    assert [file.name for file in files if CS_MATCH.search(file.read_text())] == []
    assert CS_MATCH.search('if (Post(action).GetProperty("message").GetString().EndsWith("already"))')
    assert CS_MATCH.search('Post(action)\n    .GetProperty("message")\n    .GetString()\n    .EndsWith("already")')


WRITER: Final = 'RESET = "it was reset"\nfail(f"the VM booted, but {name} is not in the cluster; add it already")\n'


@pytest.mark.parametrize(
    ("code", "is_offence"),
    [
        ('"is not in the cluster" in failure.text', True),
        ('"booted" in fact.reason', True),
        ('text.endswith(" already")', True),
        ('reply.text.partition("; ")', True),
        ('str(error).rpartition("; ")', True),
        ("fact.reason.startswith(RESET)", True),
        ("fact.reason == RESET", True),
        ('re.search(r"but \\w+ is not in", str(failure))', True),
        ('"not in" in group["note"]', True),
        ('"has active endpoints" in error.text', False),
        ('fact.code == "booted"', False),
        ('cause == "booted"', False),
        ('text.partition("=")', False),
    ],
)
def test_check_tells_our_words_from_codes_and_foreign_text(code: str, is_offence: bool) -> None:
    assert bool(Sources({"module.py": ast.parse(WRITER + code)}).offences()) is is_offence


def _code_arguments(call: ast.Call) -> Iterable[ast.expr]:
    name = call.func.id if isinstance(call.func, ast.Name) else getattr(call.func, "attr", "")
    if name in ("Failure", "OperatorReply", "failed"):
        yield from (keyword.value for keyword in call.keywords if keyword.arg == "code")
    position = {"refused": 0, "failed": 1, "Outcome": 1, "Reply": 2}.get(name)
    if position is not None and isinstance(call.func, ast.Name):
        yield from call.args[position : position + 1]


@pytest.mark.lint
def test_every_code_of_a_reply_is_documented() -> None:
    """If this fails, add the code to CODES in model/reply_codes.py, and run `make generate`."""
    used = set(DEFAULT_CODES.values())
    for _, node in product().operations:
        for argument in _code_arguments(node) if isinstance(node, ast.Call) else ():
            used.update(str(literal.value) for literal in product().literals(argument))
    undocumented = {code for code in used - CODES.keys() if re.fullmatch(r"[a-z][a-z-]*", code)}
    assert {"in-use", "catalog-busy", "drain-failed"} <= used
    assert undocumented == set()
