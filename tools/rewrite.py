"""Rewrites a module into the Python that mypyc makes fast; `compile` builds the result. No source changes.

Each rewrite keeps the meaning. Values and frozen dataclasses become plain classes, `match` on classes becomes
`isinstance`, constants become `Final`, and `ev.Started` becomes a name of its own: mypyc would leave each of these to
the interpreter's own, general functions.
"""

from __future__ import annotations

import ast
import importlib
import re
from collections.abc import Iterator
from itertools import takewhile
from operator import attrgetter
from types import ModuleType

ORDER = {"__lt__": "<", "__le__": "<=", "__gt__": ">", "__ge__": ">="}

ONLY_DATA = re.compile(r"model\..*|.*\.interface(\..*)?|.*\.records")
"""Modules whose values hold nothing but other values. They are in no cycle, so the garbage collector skips them."""

OURS = re.compile(r"(model|node|san|sim)\..*")

COPY = re.compile(r"(tuple|sorted)\((self(?:\.\w+)+?)(?:\.values\(\)|\.items\(\))\)")

NEEDED = """\
import typing as types_of_fields
from mypy_extensions import mypyc_attr
from model.values import has_fields, has_quick_names
"""
"""What a module imports so that it can be written out."""

HEAP = """\
def heappush(heap: list[{kind}], item: {kind}) -> None:
    low, high = 0, len(heap)
    while low < high:
        middle = (low + high) >> 1
        if item.__lt__(heap[middle]):
            low = middle + 1
        else:
            high = middle
    heap.insert(low, item)

def heappop(heap: list[{kind}]) -> {kind}:
    return heap.pop()
"""
"""In place of `heapq`, which would ask Python how to compare, for every two entries.

The list is sorted, with the least entry last: most events are due soon, so few others make room for them.
"""
HEAPS = {"sim.world.simulation": "Due"}
"""The modules that get it, and what is in their heaps."""


class Plainer(ast.NodeTransformer):
    """All rewrites of one module."""

    def __init__(self, module: str) -> None:
        self._module = importlib.import_module(module)
        self._acyclic = ONLY_DATA.fullmatch(module) is not None
        self.borrowed: dict[str, str] = {}
        """The imports of what was named by way of its module, by their new names."""

    def visit_Module(self, node: ast.Module) -> ast.Module:
        """A constant that is not `Final` is looked up by its name each time."""
        self.generic_visit(node)
        node.body = [each for line in node.body for each in _final(line)]
        return node

    def visit_Attribute(self, node: ast.Attribute) -> ast.expr:
        """What is named by way of its module is looked up there each time."""
        self.generic_visit(node)
        owner = vars(self._module).get(node.value.id) if isinstance(node.value, ast.Name) else None
        if not isinstance(owner, ModuleType) or not OURS.fullmatch(owner.__name__) or not node.attr[0].isupper():
            return node
        name = f"{ast.unparse(node.value)}__{node.attr}"
        self.borrowed[name] = f"from {owner.__name__} import {node.attr} as {name}"
        return ast.Name(name, ast.Load())

    def visit_Match(self, node: ast.Match) -> ast.Match | list[ast.stmt]:
        """A chain of `if` for a `match` whose cases name classes, and at most give names to their fields."""
        if not isinstance(node.subject, ast.Name) or not all(_is_simple(case) for case in node.cases):
            self.generic_visit(node)
            return node
        subject = node.subject.id
        chain: list[ast.stmt] = []
        for case in reversed(node.cases):
            classes = _classes(case.pattern)
            if not classes:
                chain = case.body
                continue
            tests = [f"isinstance({subject}, ({', '.join(ast.unparse(each.cls) for each in classes)}))"]
            truths = zip(classes[0].kwd_attrs, classes[0].kwd_patterns, strict=True)
            tests += [f"{subject}.{field} is {ast.unparse(truth)}" for field, truth in truths]
            test = _expression(" and ".join(tests))
            chain = [ast.If(test, [*self._captures(subject, classes[0]), *case.body], chain)]
        block = ast.Module(chain, [])
        self.generic_visit(block)
        return block.body

    def _captures(self, subject: str, pattern: ast.MatchClass) -> list[ast.stmt]:
        if not pattern.patterns:
            return []
        fields = attrgetter(ast.unparse(pattern.cls))(self._module).__match_args__
        names = [ast.unparse(each) for each in pattern.patterns]
        assert subject not in names, "the fields after it would be read from the wrong object"
        lines = (f"{name} = {subject}.{field}" for name, field in zip(names, fields, strict=False) if name != "_")
        return ast.parse("\n".join(lines)).body

    def visit_ClassDef(self, node: ast.ClassDef) -> ast.ClassDef | list[ast.stmt]:
        """One class, and for a dataclass what tells `dataclasses` of its fields."""
        self.generic_visit(node)
        marks = {ast.unparse(mark).partition("(")[0]: ast.unparse(mark) for mark in node.decorator_list}
        if "value" in marks:
            return WrittenOut(node, self._acyclic).plain()
        if "dataclass" in marks:
            assert "frozen=True" in marks["dataclass"], f"{node.name} can be changed"
            assert not node.bases, f"{node.name} has inherited fields"
            return WrittenOut(node, self._acyclic).dataclass(ordered="order=True" in marks["dataclass"])
        bases = [ast.unparse(base) for base in node.bases]
        if bases == ["NamedTuple"]:
            node.bases = []
            return WrittenOut(node, acyclic=False).named_tuple()
        if bases == ["Enum"]:
            return [node, *ast.parse(f"has_quick_names({node.name})").body]
        if any(base.endswith("Error") for base in bases):  # mypyc makes no native exceptions
            node.decorator_list.append(_expression("mypyc_attr(native_class=False)"))
        return node

    def visit_Call(self, node: ast.Call) -> ast.expr:
        """`isinstance(it, A | B)` makes the union anew for each call, and `replace` asks for the fields each time."""
        self.generic_visit(node)
        if isinstance(node.func, ast.Name) and node.func.id == "replace":
            names: list[ast.expr | None] = [ast.Constant(each.arg) if each.arg else None for each in node.keywords]
            changes = ast.Dict(names, [each.value for each in node.keywords])
            return ast.Call(ast.Attribute(node.args[0], "with_fields", ast.Load()), [changes], [])
        if isinstance(node.func, ast.Name) and node.func.id == "isinstance" and isinstance(node.args[1], ast.BinOp):
            node.args[1] = ast.Tuple(list(_alternatives(node.args[1])), ast.Load())
        if copy := COPY.fullmatch(ast.unparse(node)):  # what is empty is known sooner than it is copied
            return _expression(f"{copy[0]} if {copy[2]} else {'()' if copy[1] == 'tuple' else '[]'}")
        if ast.unparse(node.func) in ("min", "max") and len(node.args) > 2 and not node.keywords:
            if any(isinstance(each, ast.Starred) for each in node.args):
                return node
            return ast.Call(node.func, [ast.Call(node.func, node.args[:-1], []), node.args[-1]], [])  # of two it knows
        return node


def _expression(text: str) -> ast.expr:
    return ast.parse(text, mode="eval").body


def _final(line: ast.stmt) -> list[ast.stmt]:
    """A line of a module; one that sets constants as one `Final` for each."""
    match line:
        case ast.Assign([ast.Name(name) as target], value) if name.isupper() and len(name) > 1:
            return [ast.AnnAssign(target, _expression("types_of_fields.Final"), value, 1)]
        case ast.Assign([ast.Tuple(targets)], ast.Tuple(values)):
            pairs = zip(targets, values, strict=True)
            return [each for target, value in pairs for each in _final(ast.Assign([target], value))]
        case _:
            return [line]


def _classes(pattern: ast.pattern) -> list[ast.MatchClass]:
    each = pattern.patterns if isinstance(pattern, ast.MatchOr) else [pattern]
    return [one for one in each if isinstance(one, ast.MatchClass)]


def _is_simple(case: ast.match_case) -> bool:
    """Whether a case is `_`, `A() | B()`, `A(name, _)` or `A(name, field=True)`, without a guard."""
    kind = r"(\w+\.)?_?[A-Z]\w*"
    shapes = rf"_|{kind}\(\)( \| {kind}\(\))*|{kind}\([a-z_]+(, [a-z_]+)*(, \w+=(True|False))*\)"
    return case.guard is None and re.fullmatch(shapes, ast.unparse(case.pattern)) is not None


def _alternatives(union: ast.expr) -> Iterator[ast.expr]:
    if isinstance(union, ast.BinOp):
        yield from _alternatives(union.left)
        yield from _alternatives(union.right)
    else:
        yield union


class WrittenOut:
    """A class without its decorator: fields declared, and the methods that `dataclass` would have made."""

    def __init__(self, node: ast.ClassDef, acyclic: bool) -> None:
        self._node = node
        self._types: dict[str, str] = {}
        self._defaults: dict[str, str] = {}
        body: list[ast.stmt] = []
        for line in node.body:
            if isinstance(line, ast.AnnAssign) and "ClassVar" not in ast.unparse(line.annotation):
                assert isinstance(line.target, ast.Name)
                self._types[line.target.id] = ast.unparse(line.annotation)
                if line.value is not None:
                    made = re.fullmatch(r"field\(default_factory=(\w+)\)", ast.unparse(line.value))
                    self._defaults[line.target.id] = f"{made[1]}()" if made else ast.unparse(line.value)
                line = ast.AnnAssign(line.target, line.annotation, None, 1)
            body.append(line)
        node.body = body
        kept = f"mypyc_attr(acyclic={acyclic}, free_list_len=1)"  # most are gone before the next of their kind is made
        node.decorator_list = [_expression("types_of_fields.final"), _expression(kept)]
        self._key = "".join(f"self.{name}, " for name in self._types)

    def plain(self) -> ast.ClassDef:
        """The class of a value."""
        name, names = self._node.name, list(self._types)
        arguments = "".join(
            f", {each}: {kind}" + (f" = {self._defaults[each]}" if each in self._defaults else "")
            for each, kind in self._types.items()
        )
        same = " and ".join(f"self.{each} == other.{each}" for each in names) or "True"
        shown = ", ".join(f"{each}={{self.{each}!r}}" for each in names)
        self._add(
            f"__match_args__: types_of_fields.Final = {tuple(names)!r}",  # else mypyc makes it a field
            f"def __init__(self{arguments}) -> None:",
            *([f"    self.{each} = {each}" for each in names] or ["    pass"]),
            "def __eq__(self, other: object) -> bool:",
            f"    return self is other or (isinstance(other, {name}) and {same})",
            "def __hash__(self) -> int:",
            f"    return hash(({self._key}))",
            "def __repr__(self) -> str:",
            f"    return f'{name}({shown})'",
        )
        return self._node

    def named_tuple(self) -> ast.ClassDef:
        """The class of a named tuple that is read by names alone, and ordered by the numbers that it begins with."""
        self.plain()
        numbers = takewhile(lambda each: self._types[each] == "int", self._types)
        decided = [f"    if self.{each} != other.{each}: return self.{each} < other.{each}" for each in numbers]
        self._add(f"def __lt__(self, other: {self._node.name}) -> bool:", *decided, "    return False")
        return self._node

    def dataclass(self, ordered: bool) -> list[ast.stmt]:
        """The class of a frozen dataclass: it can be sent to other processes, and `dataclasses` knows its fields."""
        self.plain()
        name, theirs = self._node.name, self._key.replace("self.", "other.")
        self._node.body.insert(
            0, ast.parse("__dataclass_fields__: types_of_fields.ClassVar[dict[str, types_of_fields.Any]]").body[0]
        )
        self._add("def __reduce__(self) -> tuple[object, ...]:", f"    return ({name}, ({self._key}))")
        changed = ", ".join(f"new.get({each!r}, self.{each})" for each in self._types)
        self._add(
            f"def with_fields(self, new: dict[str, types_of_fields.Any]) -> {name}:", f"    return {name}({changed})"
        )
        for method, sign in ORDER.items() if ordered else ():
            self._add(f"def {method}(self, other: {name}) -> bool:", f"    return ({self._key}) {sign} ({theirs})")
        defaults = ", ".join(f"{each!r}: {value}" for each, value in self._defaults.items())
        return [self._node, *ast.parse(f"has_fields({name}, {self._types!r}, {{{defaults}}})").body]

    def _add(self, *lines: str) -> None:
        self._node.body.extend(ast.parse("\n".join(lines)).body)


def plain_text(module: str, text: str) -> str:
    """A module as mypyc gets it."""
    plainer = Plainer(module)
    tree = plainer.visit(ast.parse(text.replace("heap[0]", "heap[-1]") if module in HEAPS else text))
    if module in HEAPS:
        tree.body = [line for line in tree.body if not ast.unparse(line).startswith("from heapq ")]
        tree.body += ast.parse(HEAP.format(kind=HEAPS[module])).body
    at = next(at for at, line in enumerate(tree.body) if isinstance(line, ast.ImportFrom)) + 1
    tree.body[at:at] = ast.parse(NEEDED + "\n".join(plainer.borrowed.values())).body
    return ast.unparse(ast.fix_missing_locations(tree))
