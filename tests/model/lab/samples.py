"""Sample lab files, and the means to validate one."""

import json

import jsonschema_rs
import pytest

from model.lab import lab_file
from model.lab.lab_file import LabInvalid
from model.lab.schema import render_json_schema

GOOD = """[cluster]
name = "C1"
[[node]]
name = "A"
[[node]]
name = "B"
[[lun]]
id = 1
size = "1 MiB"
[[lun]]
id = 2
size = "64 MiB"
[witness]
lun = 1
[[vm]]
name = "D1"
lun = 2
"""


def problems(text: str) -> list[tuple[int, str]]:
    """Return the problems of an invalid lab file as (line, message)."""
    with pytest.raises(LabInvalid) as raised:
        lab_file.parse(text, "x.toml")
    for problem in raised.value.problems:
        assert problem.file == "x.toml"
        assert "; " in problem.message, f"no remedy for: {problem.text}"
    return [(problem.line, problem.message) for problem in raised.value.problems]


VALIDATOR = jsonschema_rs.validator_for(json.loads(render_json_schema()))
