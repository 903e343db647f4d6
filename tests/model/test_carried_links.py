"""The links that lie on cluster networks, from the lab file to the faults that follow."""

import pytest

from model.cluster.vocabulary import NodeId
from model.lab import lab_file
from model.lab.lab import Lab
from model.links.carried import carried_faults
from model.links.impairment import Impairment
from model.links.table import LinkKind, LinkRule

ONE = NodeId(1)
LAB = """
cluster = {{ name = "NET" }}
node = [{{ name = "HV1" }}, {{ name = "HV2" }}]
san = {{ paths = 2 }}
lun = [{{ id = 1, size = "16 MiB" }}, {{ id = 2, size = "16 MiB" }}]
vm = [{{ name = "Web", lun = 1, network = "Production" }}]
cluster_network = [{networks}]

[[group]]
name = "Shop"
lun = 2
resource = [{{ name = "IP", type = "IP Address", properties = {{ address = "127.0.0.1", port = 0{address} }} }}]
"""
THREE = '{ name = "SAN", role = "none", carries = ["array"] }, { name = "LAN" }, { name = "Office" }'


def parse(networks: str = THREE, address: str = "") -> Lab:
    return lab_file.parse(LAB.format(networks=networks, address=address))


def test_witness_lies_on_the_client_networks_unless_a_network_lists_it() -> None:
    carried = [network.carries for network in parse().cluster_networks]
    assert carried == [("array:A", "array:B"), ("witness",), ("witness",)]
    listed = parse('{ name = "LAN" }, { name = "WAN", role = "none", carries = ["witness"] }')
    assert [network.carries for network in listed.cluster_networks] == [(), ("witness",)]


def test_default_networks_carry_nothing_else() -> None:
    lab = parse(networks="")
    assert [network.carries for network in lab.cluster_networks] == [(), ()]
    assert lab.roles[0].resources[0].bus == ""


@pytest.mark.parametrize(("address", "bus"), [("", "B"), (', network = "office"', "C"), (', network = "C"', "C")])
def test_ip_address_lies_on_its_network_or_the_first_for_clients(address: str, bus: str) -> None:
    assert parse(address=address).roles[0].resources[0].bus == bus


def test_unknown_names_are_refused_with_a_suggestion() -> None:
    with pytest.raises(lab_file.LabInvalid, match="network:Production"):
        parse('{ name = "LAN", carries = ["network:Producton"] }')
    with pytest.raises(lab_file.LabInvalid, match="Office"):
        parse(address=', network = "Ofice"')


def test_ip_address_on_a_network_without_clients_is_refused() -> None:
    with pytest.raises(lab_file.LabInvalid, match="1223"):
        parse(address=', network = "SAN"')


def test_link_is_cut_only_when_all_its_networks_are_lost() -> None:
    networks = parse().cluster_networks
    cut = [LinkRule(ONE, LinkKind.BUS, ("B",), "out")]
    assert carried_faults(networks, ONE, cut, dead_buses=[]) == []
    assert carried_faults(networks, NodeId(2), cut, dead_buses=["C"]) == []
    assert carried_faults(networks, ONE, cut, dead_buses=["C"]) == [LinkRule(ONE, LinkKind.WITNESS, ("witness",))]


def test_link_has_the_impairment_of_the_network_that_it_takes() -> None:
    networks = parse().cluster_networks
    slow = Impairment(delay_us=1000)
    rules = [LinkRule(ONE, LinkKind.BUS, ("C",), "in", slow)]
    assert carried_faults(networks, ONE, rules, dead_buses=[]) == []
    expected = LinkRule(ONE, LinkKind.WITNESS, ("witness",), "in", slow)
    assert carried_faults(networks, ONE, rules, dead_buses=["B"]) == [expected]
