#!/usr/bin/env bash
# mypyc 2.4.1: bytes that are indexed by a variable of type slice raise TypeError once compiled.
#
# Expected: data[at] with `at: slice` is the same as data[1:3], as in Python. mypy accepts it, and it compiles silently.
#
# Seen: the compiled function takes the slice for the number of one byte, and raises
# "TypeError: 'slice' object cannot be interpreted as an integer". The same slice, written out, works.
#
# Needs a C compiler and Python's headers.
set -euo pipefail

folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
python3 -m venv "$folder/venv"
"$folder/venv/bin/pip" install -qq mypy==2.4.1 setuptools==80.9.0

cat >"$folder/fields.py" <<'PYTHON'
def named(data: bytes, at: slice) -> int:
    return sum(data[at])


def written_out(data: bytes) -> int:
    return sum(data[1:3])
PYTHON
cat >"$folder/look.py" <<'PYTHON'
import sys

import fields

data = bytes([1, 2, 3, 4])
try:
    named = fields.named(data, slice(1, 3))
except TypeError as error:
    named = str(error)
seen = [named, fields.written_out(data)]
print(f"{sys.argv[1]}: {seen}")
wanted = "'slice' object cannot be interpreted as an integer" if sys.argv[1] == "compiled" else 5
assert seen == [wanted, 5], "this has changed"
PYTHON
cd "$folder"
venv/bin/python look.py interpreted
venv/bin/mypyc fields.py >build.log
venv/bin/python look.py compiled
