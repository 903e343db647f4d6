#!/usr/bin/env bash
# mypyc 2.4.1: isinstance(x, A | B) compiles to much slower code than the equivalent isinstance(x, (A, B)).
#
# Expected: both become a type comparison; linters rewrite one form into the other.
#
# Seen: with a tuple of native classes, the C code compares two pointers. With a union, every call builds the union
# (PyNumber_Or) and calls the generic isinstance. Use tuples in hot code.
#
# Needs no C compiler: the script only inspects the generated C.
set -euo pipefail

folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
python3 -m venv "$folder/venv"
"$folder/venv/bin/pip" install -qq mypy==2.4.1 setuptools==80.9.0

cat >"$folder/kinds.py" <<'PYTHON'
class A:
    pass


class B:
    pass


def with_union(it: object) -> bool:
    return isinstance(it, A | B)


def with_tuple(it: object) -> bool:
    return isinstance(it, (A, B))
PYTHON
cat >"$folder/look.py" <<'PYTHON'
import re
from pathlib import Path

from mypyc.build import mypycify

mypycify(["kinds.py"], target_dir="made")
code = "".join(file.read_text() for file in Path("made").rglob("*.c"))
seen = {}
for name in ("with_union", "with_tuple"):
    body = re.search(rf"^char CPyDef_{name}\(.*?^}}", code, re.DOTALL | re.MULTILINE)[0]
    seen[name] = re.findall(r"PyNumber_Or|PyObject_IsInstance", body)
    print(f"{name}: {', '.join(seen[name]) or 'pointers are compared'}")
assert seen == {"with_union": ["PyNumber_Or", "PyObject_IsInstance"], "with_tuple": []}, "this has changed"
PYTHON
cd "$folder"
venv/bin/python look.py
