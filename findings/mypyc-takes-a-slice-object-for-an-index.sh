#!/usr/bin/env bash
# mypyc 2.4.1: indexing bytes with a variable of type slice raises TypeError in compiled code.
#
# Expected: data[at] with `at = slice(1, 3)` equals data[1:3]. mypy accepts it, and it compiles without a warning.
#
# Seen: the compiled function raises "TypeError: 'slice' object cannot be interpreted as an integer".
# A literal slice works.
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
