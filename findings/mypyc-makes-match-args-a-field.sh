#!/usr/bin/env bash
# mypyc 2.4.1: a compiled class with __match_args__ = ("x",) cannot be matched by position from interpreted code.
#
# Expected: `case Plain(x)` works, as it does without compiling. mypy accepts it.
#
# Seen: mypyc treats the assignment as an instance attribute with a default, so the class has a descriptor. The match
# statement raises "TypeError: Plain.__match_args__ must be a tuple (got getset_descriptor)".
# Workaround: annotate it as Final.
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
