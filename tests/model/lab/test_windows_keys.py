"""The `[windows]` table of a lab file."""

import json

import pytest

from model.formats.toml_reader import Report
from model.lab import lab_file
from model.lab.lab_document import document_of

LAB = 'cluster.name = "C"\nnode = [{ name = "HV1" }, { name = "HV2" }]\n[windows]\n'


def test_entries_keep_only_their_given_keys_and_survive_being_written() -> None:
    lab = lab_file.parse(
        LAB
        + """service = [{ name = "Agent", start_type = "Disabled", nodes = ["HV2"] }]
        hotfix = [{ id = "KB1", installed_on = "2024-01-09" }]
        cim = [{ class = "win32_bios", properties = { serialnumber = "S1", ReleaseDate = 2020-02-03T04:05:06+01:00 } }]
        """
    )
    assert json.loads(json.dumps(lab.windows)) == {
        "service": [{"name": "Agent", "start_type": "Disabled", "status": "Stopped", "nodes": ["HV2"]}],
        "hotfix": [{"id": "KB1", "installed_on": "2024-01-09"}],
        "cim": [
            {
                "class": "win32_bios",
                "properties": {"SerialNumber": "S1", "ReleaseDate": {"datetime": "2020-02-03T04:05:06+01:00"}},
            }
        ],
    }
    report = Report()
    assert lab_file.read(report, document_of(lab)).windows == lab.windows
    assert not report.problems


def test_the_table_is_not_part_of_the_cluster_definition() -> None:
    """Otherwise a lab with data could not start after the table has changed."""
    changed = lab_file.parse(LAB + 'service = [{ name = "Agent" }]')
    assert changed.running_definition("1") == lab_file.parse(LAB).running_definition("1")


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ('services = [{ name = "A" }]', "did you mean 'service'"),
        ('service = [{ status = "Running" }]', "name is missing"),
        ('service = [{ name = "A", nodes = ["HV3"] }]', "invalid value for nodes: 'HV3'"),
        ('service = [{ name = "VMMS", status = "Stopped" }]', "the lab decides the status of VMMS"),
        ('hotfix = [{ id = "123", installed_on = "2024-01-09" }]', "such as KB5034439"),
        ('hotfix = [{ id = "KB1", installed_on = "2024-02-30" }]', "use a date"),
        ("counter = [{ path = 'Memory', value = 1 }]", "a path such as"),
        ("counter = [{ path = '\\Disk(*)\\Reads', value = 1 }]", "a path such as"),
        ("counter = [{ path = '\\Disk\\Reads', value = nan }]", "invalid value for value"),
        ("registry = [{ key = 'SOFTWARE\\A' }]", "a path such as"),
        ("registry = [{ key = 'HKLM\\A', values = { On = true } }]", "cannot store the value 'On'"),
        ("registry = [{ key = 'HKLM\\A', values = { Bytes = [256] } }]", "cannot store the value 'Bytes'"),
        ("registry = [{ key = 'HKLM\\A', absent = true, values = { A = 1 } }]", "has no values"),
        ('cim = [{ class = "Win32_BIOS", properties = { SerialNumbr = "1" } }]', "did you mean 'SerialNumber'"),
        ('cim = [{ class = "Win32_BIOS", namespace = "root/wmi" }]', "Win32_BIOS is in root/cimv2"),
        ('cim = [{ class = "Fan", properties = { "A b" = 1 } }]', "Fan has no property 'A b'"),
        ('cim = [{ class = "Fan", properties = { A = { B = 1 } } }]', "cannot have the value of A"),
        ('cim = [{ class = "Fan", properties = { A = inf } }]', "cannot have the value of A"),
        ('system_drive_free = "129 GiB"', "more free space than its size"),
        ('system_drive_size = "0 B"', "C: has no size"),
    ],
)
def test_a_mistake_is_reported_with_its_line(text: str, message: str) -> None:
    with pytest.raises(lab_file.LabInvalid) as raised:
        lab_file.parse(LAB + text)
    (problem,) = raised.value.problems
    assert problem.line == 4
    assert message in problem.message
