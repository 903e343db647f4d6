"""Style rules that the linters do not check: module docstrings, and the size of files and functions."""

import ast
import re

import pytest

from tests.repo import tree

pytestmark = [pytest.mark.xdist_group("syntax-trees"), pytest.mark.lint]

MAX_MODULE_LINES = 800
MAX_FUNCTION_LINES = 70


def test_every_module_has_a_docstring() -> None:
    written = [path for path in tree.python_files() if path.name != "__init__.py" or path.stat().st_size > 0]
    silent = [tree.relative(path) for path in written if not (ast.get_docstring(tree.parsed(path)) or "").strip()]
    assert not silent, f"no docstring at the top of: {silent}"


def test_modules_are_within_the_size_limit() -> None:
    lengths = {tree.relative(path): len(path.read_text(encoding="utf-8").splitlines()) for path in tree.product_files()}
    long = {name: lines for name, lines in lengths.items() if lines > MAX_MODULE_LINES}
    assert not long, f"more than {MAX_MODULE_LINES} lines: {long}"


def test_functions_are_within_the_size_limit() -> None:
    """Decorators and the docstring do not count."""
    long = {}
    for path in tree.product_files():
        for node in tree.statements(tree.parsed(path)):
            if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
                lines = (node.end_lineno or node.lineno) - node.lineno + 1 - _docstring_lines(node)
                if lines > MAX_FUNCTION_LINES:
                    long[f"{tree.relative(path)}:{node.lineno} {node.name}"] = lines
    assert not long, f"more than {MAX_FUNCTION_LINES} lines: {long}"


def test_no_unfinished_work_markers() -> None:
    """Unfinished work belongs in the issue tracker."""
    remark = re.compile(r"\b(" + "|".join(("TO" + "DO", "FIX" + "ME", "XX" + "X", "HA" + "CK")) + r")\b")
    found = [
        f"{tree.relative(path)}:{number}"
        for path in tree.text_files()
        for number, line in enumerate(path.read_text(encoding="utf-8").splitlines(), 1)
        if remark.search(line)
    ]
    assert not found, f"markers of unfinished work: {found}"


def test_no_module_imports_from_a_test_file() -> None:
    found = set()
    for path in tree.python_files():
        module = tree.relative(path).removesuffix(".py").replace("/", ".")
        for line, name in tree.imports(module, path):
            if name.startswith("tests.") and ".test_" in name:
                found.add(f"{tree.relative(path)}:{line}")
    assert not found, f"move shared helpers to tests/support/, or to a module beside their tests: {sorted(found)}"


def _docstring_lines(node: ast.FunctionDef | ast.AsyncFunctionDef) -> int:
    if ast.get_docstring(node) is None:
        return 0
    return (node.body[0].end_lineno or node.body[0].lineno) - node.body[0].lineno + 1
