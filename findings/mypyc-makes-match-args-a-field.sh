#!/usr/bin/env bash
# mypyc 2.4.1: a compiled class that says __match_args__ = ("x",) cannot be matched by position from plain Python.
#
# Expected: the line means what it means in Python, where `case Plain(x)` then works. mypy accepts it.
#
# Seen: mypyc takes an assignment in a class body for a field of each instance, with a default. On the class,
# __match_args__ is a descriptor, and the match statement of a module that is not compiled raises
# "TypeError: Plain.__match_args__ must be a tuple (got getset_descriptor)". Annotated as Final, it stays a tuple.
#
# Needs a C compiler and Python's headers.
set -euo pipefail

folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
python3 -m venv "$folder/venv"
"$folder/venv/bin/pip" install -qq mypy==2.4.1 setuptools==80.9.0

cat >"$folder/points.py" <<'PYTHON'
from typing import Final


class Plain:
    __match_args__ = ("x",)
    x: int = 7


class Annotated:
    __match_args__: Final = ("x",)
    x: int = 7
PYTHON
cat >"$folder/look.py" <<'PYTHON'
import sys

import points


def matched(kind):
    try:
        match kind():
            case kind(x):
                return x
    except TypeError as error:
        return str(error)


seen = [matched(points.Plain), matched(points.Annotated)]
print(f"{sys.argv[1]}: {seen}")
plain = "Plain.__match_args__ must be a tuple (got getset_descriptor)" if sys.argv[1] == "compiled" else 7
assert seen == [plain, 7], "this has changed"
PYTHON
cd "$folder"
venv/bin/python look.py interpreted
venv/bin/mypyc points.py >build.log
venv/bin/python look.py compiled
