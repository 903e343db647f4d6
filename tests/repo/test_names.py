"""A name says what a thing is, and a search for a class finds one definition."""

import ast
from collections import defaultdict

import pytest

from tests.repo import tree

pytestmark = [pytest.mark.xdist_group("syntax-trees"), pytest.mark.lint]

OWN_NAMESPACES = ("clients/", "examples/", "orchestrator/observe/documents/json_models.py")
"""The HTTP API and its clients publish a type under the name of the value that it presents."""


def test_no_variable_is_called_each() -> None:
    found = set()
    for path in tree.python_files():
        for node in ast.walk(tree.parsed(path)):
            if isinstance(node, ast.Name) and node.id == "each":
                found.add(f"{tree.relative(path)}:{node.lineno}")
    assert not found, f"name these variables after what they hold: {sorted(found)}"


def test_public_class_names_are_unique() -> None:
    files_by_name = defaultdict(list)
    for path in tree.product_files():
        if tree.relative(path).startswith(OWN_NAMESPACES):
            continue
        for node in tree.parsed(path).body:
            if isinstance(node, ast.ClassDef) and not node.name.startswith("_"):
                files_by_name[node.name].append(tree.relative(path))
    repeated = {name: files for name, files in files_by_name.items() if len(files) > 1}
    assert not repeated, f"use one class, or names that tell them apart: {repeated}"
