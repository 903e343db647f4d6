"""The key `clustered` of a VM."""

from typing import Final

import pytest

from model.formats.toml_reader import Report
from model.lab import lab_file
from model.lab.lab_document import document_of
from model.vms import unclustered

LAB: Final = """cluster = { name = "LAB" }
node = [{ name = "A" }, { name = "B" }]
lun = [{ id = 1, size = "64 MiB" }]
[[vm]]
name = "DB"
lun = 1
clustered = false
"""
ON_B: Final = LAB + 'owner = "B"\n'


def test_vm_is_pinned_to_its_owner_and_named_in_a_warning() -> None:
    lab = lab_file.parse(ON_B)
    (warning,) = unclustered.warnings(lab.definition("id"))
    assert warning.startswith("DB is not clustered, so it is down whenever B is")
    assert lab_file.read(Report("lab.toml", ""), document_of(lab)).vms == lab.vms


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        (LAB, "its host is unknown"),
        (ON_B + 'priority = "high"', "priority needs a cluster role"),
        (ON_B + '[[set]]\nname = "S"\ngroups = ["DB"]', "'DB' is not clustered"),
    ],
)
def test_key_that_needs_a_role_is_an_error(text: str, problem: str) -> None:
    with pytest.raises(lab_file.LabInvalid, match=problem):
        lab_file.parse(text)
