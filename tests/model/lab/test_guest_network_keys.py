"""The lab file's keys for the network of real VMs, and the configurations that follow from them."""

from pathlib import Path

import pytest

from model.lab import lab_file
from model.vms.guest_network import guest_initiator
from orchestrator.launch import compose_file, container_configs
from runtime.process.config import ArrayConfig, SwitchConfig

LAB = """
cluster = { name = "NET" }
node = [{ name = "H1" }]
lun = [{ id = 1, size = "16 MiB" }, { id = 2, size = "1 GiB" }, { id = 5, size = "16 MiB" }]
witness = { lun = 1 }
volume = [{ name = "Volume1", lun = 2 }]
floating_address = [{ name = "service", address = "10.0.2.200", publish = ["9090:80"] }]
vm = [
  { name = "G-1", volume = "Volume1", image = "a.raw", ports = [22], publish = ["8080:80"], iscsi_luns = [5] },
  { name = "G-2", volume = "Volume1", image = "a.raw" },
]
"""


def test_guests_lun_is_presented_only_to_its_guest() -> None:
    array = container_configs.configs_of(lab_file.parse(LAB), Path("/cluster.json"))["array"]
    assert isinstance(array, ArrayConfig)
    assert [mask.initiators for mask in array.masks if 5 in mask.luns] == [(guest_initiator("G-1"),)]
    assert array.guest_luns == {"G-1": {5}}


def test_compose_publishes_each_fixed_port_to_where_the_switch_listens() -> None:
    lab = lab_file.parse(LAB)
    switch = container_configs.configs_of(lab, Path("/cluster.json"))["switch"]
    assert isinstance(switch, SwitchConfig)
    assert switch.guests is not None
    assert switch.guests.ports == {"G-1:22": 18081, "G-1:80": 18082, "service:80": 18083}
    (service,) = compose_file.switches_of(lab, 100)
    assert {port.published: port.target for port in service.ports} == {8080: 18082, 9090: 18083}


@pytest.mark.parametrize(
    ("old", "new", "problem"),
    [
        ("[5]", "[1]", "in use by the hosts"),
        ("[5]", "[2]", "in use by the hosts"),
        ("[5]", "[6]", "does not exist"),
        ("8080:80", "80", "invalid value for publish"),
        ("8080:80", "70000:80", "invalid value for publish"),
        ('"8080:80"', '"8080:80", "8081:80"', "published twice"),
        ("9090", "8080", "is taken by VM 'G-1'"),
        ("10.0.2.200", "10.0.2.15", "invalid value for address"),
        ('"service"', '"service", network = "DMZ"', "no VM with an image is on the network"),
        ("G-2", "g 1", "already has the host name"),
        ("service", "Array", "already has the host name"),
        ('image = "a.raw" }', "iscsi_luns = [5] }", "has no image"),
    ],
)
def test_invalid_key_is_reported(old: str, new: str, problem: str) -> None:
    with pytest.raises(lab_file.LabInvalid, match=problem):
        lab_file.parse(LAB.replace(old, new))
