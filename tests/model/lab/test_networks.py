"""The `[[cluster_network]]` and `[[adapter]]` tables, and the names that commands take from them."""

import pytest

from model.cluster.networks import DEFAULT_NETWORKS, Adapter, NetworkOrder
from model.cluster.vocabulary import NodeId
from model.errors import Failure
from model.formats.toml_reader import Report
from model.lab import lab_file
from model.lab.lab_document import document_of, lab_of
from model.links.names import parse_link

PLAIN = """\
cluster = { name = "NETS" }
node = [{ name = "HV1" }, { name = "HV2" }]
"""
CONVERGED = (
    PLAIN
    + """\
adapter = [{ name = "Team", speed = "10Gbit", cables = 2 }]
cluster_network = [
    { name = "iSCSI", role = "none" },
    { name = "Management", adapter = "Team", live_migration = false },
    { name = "Live Migration", role = "cluster", adapter = "team", migration_rank = 1, migration_limit = "500Mbit" },
    { name = "Cluster", role = "cluster", metric = 0 },
]
"""
)


def test_lab_that_lists_no_network_has_two() -> None:
    lab = lab_file.parse(PLAIN)
    assert lab.cluster_networks == DEFAULT_NETWORKS
    assert lab.definition("id").settings.network_order() == NetworkOrder(cluster=("B", "A"), migration=("A", "B"))
    assert "cluster_network" not in document_of(lab)


def test_networks_have_letters_adapters_and_an_order() -> None:
    cluster = lab_file.parse(CONVERGED).definition("id")
    assert (cluster.buses, cluster.enabled_buses) == (("A", "B", "C", "D"), ("B", "C", "D"))
    assert cluster.settings.network("C").adapter == Adapter("Team", 1_250_000_000, 2)
    assert cluster.settings.network_order() == NetworkOrder(cluster=("D", "C", "B"), migration=("C", "D"))
    assert cluster.settings.client_bus == "B"
    assert list(map(cluster.settings.interface_name, "AB")) == ["iSCSI", "vEthernet (Management)"]


def test_networks_are_written_back() -> None:
    lab = lab_file.parse(CONVERGED)
    report = Report()
    assert lab_file.read(report, document_of(lab_of(lab.definition("id")))).cluster_networks == lab.cluster_networks
    assert report.problems == []


@pytest.mark.parametrize(
    ("link", "buses"), [("bus", "ABCD"), ("bus:c", "C"), ("bus:live migration", "C"), ("adapter:TEAM", "BC")]
)
def test_link_names_a_network_or_an_adapter(link: str, buses: str) -> None:
    assert parse_link(lab_file.parse(CONVERGED).definition("id"), NodeId(1), link).ends == tuple(buses)


@pytest.mark.parametrize("link", ["bus:E", "adapter:Management", "bus:Team"])
def test_unknown_network_or_adapter_is_refused(link: str) -> None:
    with pytest.raises(Failure, match=link.partition(":")[2]):
        parse_link(lab_file.parse(CONVERGED).definition("id"), NodeId(1), link)


@pytest.mark.parametrize(
    ("old", "new", "words"),
    [
        ('adapter = "team"', 'adapter = "Taem"', "there is no adapter 'Taem'"),
        ("10Gbit", "fast", "invalid rate 'fast'"),
        ("cables = 2 }", 'cables = 2 }, { name = "Idle" }', "no network lies on the adapter 'Idle'"),
        ('"iSCSI"', '"Team"', "an adapter is also named 'Team'"),
        ('"iSCSI"', '"b"', "the letter of another network"),
        ('"iSCSI"', '"cluster"', "network name"),
        *[('"HV2"', f'"{name}"', "reserved") for name in ("bus-c", "bus-1", "Leader", "all", "orchestrator")],
        ("adapter = [", "buses = { ports = [0, 0] }\nadapter = [", "2 ports for 4 cluster networks"),
    ],
)
def test_mistake_is_reported(old: str, new: str, words: str) -> None:
    with pytest.raises(lab_file.LabInvalid, match=words):
        lab_file.parse(CONVERGED.replace(old, new))
