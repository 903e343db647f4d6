"""Guest clusters in lab files: what cannot work is refused before anything starts, each with its reason and rule."""

from __future__ import annotations

import pytest

from model.storage.scsi import Transport
from orchestrator.driver import compose
from orchestrator.errors import Failure
from orchestrator.lab import guest_clusters, lab_file
from tests.orchestrator.lab.test_lab_file import problems
from tests.orchestrator.test_guest_clusters import LAB

HOSTS = LAB[: LAB.index("[[guest_cluster]]")]
PORTS = """[buses]
ports = [5001, 0]
[san]
ports = [5002]
[iscsi]
port = 5003
[[volume]]
name = "V"
lun = 3
"""


def changed(old: str, new: str, text: str = LAB) -> str:
    """The good lab with one thing different."""
    assert old in text
    return text.replace(old, new, 1)


def test_a_guest_cluster_is_a_lab_within_the_lab() -> None:
    """Lab files: guest nodes are VMs of the hosts and nodes of their own cluster, over iSCSI, kept apart."""
    lab = lab_file.parse(LAB)
    (guest,) = lab.guests
    assert [vm.name for vm in lab.vms] == [node.name for node in guest.nodes] == ["G1", "G2"]
    assert {vm.policy.anti_affinity_class_names for vm in lab.vms} == {("GUESTS",)}
    assert {node.transports for node in guest.nodes} == {(Transport.ISCSI,)}
    assert ([lun.id for lun in lab.luns], [lun.id for lun in guest.luns]) == ([1, 2, 3], [10, 11])
    assert (guest.witness_lun, guest.vms[0].name, guest.vms[0].owner) == (10, "Orders", 1)
    assert list(guest_clusters.warnings(lab)) == []
    scale = lab.properties.time_scale
    assert lab.properties.pending_timeout_ms * scale == 180_000, "guest nodes start in real time"


def test_one_host_for_all_guests_is_allowed_and_said() -> None:
    """Topologies: on a single host a VM's failure is survived and the host's is not, and the lab says so."""
    one = changed('[[node]]\nname = "HyperV-2"\n', "").replace('owner = "HyperV-2"', "")
    assert list(guest_clusters.warnings(lab_file.parse(one))) == [
        "all nodes of GUESTS run on HyperV-1: the cluster survives a VM failure, but not a host failure"
    ]
    later = changed('name = "HyperV-2"\n', 'name = "HyperV-2"\noutside = true\n').replace('owner = "HyperV-2"', "")
    assert len(list(guest_clusters.warnings(lab_file.parse(later)))) == 1, "a host that is not there yet takes no VM"
    confined = LAB.replace('name = "G1"\n', 'name = "G1"\npossible = ["HyperV-1"]\n').replace(
        'owner = "HyperV-2"', 'possible = ["HyperV-1"]'
    )
    assert len(list(guest_clusters.warnings(lab_file.parse(confined)))) == 1


@pytest.mark.parametrize(
    ("old", "new", "blamed", "words"),
    [
        ('name = "G1"', 'name = "G1"\ntransport = "fc"', 'transport = "fc"', ("Fibre Channel", "ws2012 or later")),
        (
            'name = "G1"',
            'name = "G1"\ntransport = "sas"',
            'transport = "sas"',
            ("cannot use SAS", "iscsi"),
        ),
        (
            'name = "G1"',
            'name = "G1"\ntransport = []',
            "transport = []",
            ("no path to the shared disks", "iscsi"),
        ),
        ("id = 11", "id = 3", "id = 3", ("LUN 3 belongs to the hosts", "cannot share a LUN")),
        (
            'name = "GUESTS"',
            'name = "hosts"',
            'name = "hosts"',
            ("the host cluster is already named 'hosts'", "--lab"),
        ),
        (
            "witness.lun = 10",
            'buses = { kind = "embedded" }',
            'buses = { kind = "embedded" }',
            ("unknown key 'buses'", "valid keys"),
        ),
        ('name = "G1"', 'name = "HyperV-1"', 'name = "HyperV-1"', ("a host is already named 'HyperV-1'", "initiators")),
        (
            "witness.lun = 10",
            'witness.kind = "file-share"',
            "witness.kind = ",
            ("a file-share witness", "disk witness"),
        ),
        ("witness.lun = 10", "witness.lun = 14", "witness.lun = 14", ("uses LUN 14", "add [[guest_cluster.lun]]")),
        ("lun = 11", "lun = 13", "lun = 13", ("role 'Orders' uses LUN 13", "add [[guest_cluster.lun]] with id = 13")),
        ("lun = 11", 'volume = "V"', 'volume = "V"', ("no volume 'V'", "set lun")),
        ('owner = "G1"', 'owner = "HyperV-1"', 'owner = "HyperV-1"', ("unknown node", "nodes are: G1, G2")),
        (
            "lun = 11",
            "lun = 11\nport = 5001",
            "port = 5001",
            ("port 5001 of role 'Orders' is taken by bus A", "free one"),
        ),
        (
            "lun = 11",
            "lun = 11\nport = 5002",
            "port = 5002",
            ("port 5002 of role 'Orders' is taken by the array", "free"),
        ),
        ("lun = 11", "lun = 11\nport = 5003", "port = 5003", ("is taken by the iSCSI portal", "free one")),
        ("lun = 3", 'volume = "V"\nsize = "1 MiB"', 'size = "1 MiB"', ("too small for the disk of guest", "16 MiB")),
    ],
)
def test_what_cannot_work_in_a_guest_is_refused_with_the_rule(
    old: str, new: str, blamed: str, words: tuple[str, str]
) -> None:
    """Bad input: storage that no guest has, disks, names and ports of two owners, told where they stand, once."""
    text = changed('name = "GUESTS"', 'name = "GUESTS"\nprofile = "ws2008r2"')
    guests = text.index("[[guest_cluster]]")
    text = text[:guests] + PORTS + changed(old, new, text[guests:])
    lines = text.splitlines()
    found = [lines[at - 1] for at, said in problems(text) if all(word in said for word in words)]
    assert len(found) == 1, problems(text)
    assert found[0].startswith(blamed)


@pytest.mark.parametrize(
    ("text", "line", "said"),
    [
        (f"guest_cluster = 5\n{HOSTS}", 1, "guest_cluster must be an array of tables"),
        (f"[guest_cluster]\nname = 'GUESTS'\n{HOSTS}", 1, "write each as [[guest_cluster]]"),
        (f"[[guest_cluster]]\nname = 'GUESTS'\n{HOSTS}", 1, "add [[guest_cluster.node]]"),
        (f"[[guest_cluster]]\nname = 'GUESTS'\n[guest_cluster.node]\n{HOSTS}", 3, "each as [[guest_cluster.node]]"),
        (
            f"[[guest_cluster]]\nname = 'GUESTS'\n[[guest_cluster.node]]\nname = 5\nlun = 2\n{HOSTS}",
            4,
            "invalid value for name",
        ),
    ],
)
def test_one_mistake_is_one_problem(text: str, line: int, said: str) -> None:
    """Bad input: a table that both levels read is complained about once, in the words of the file."""
    ((at, found),) = problems(text)
    assert at == line
    assert said in found


def test_the_disk_of_a_guest_node_is_large_enough_on_a_volume() -> None:
    """Lab files: what a guest node saves lies on its VM's disk, which has 16 MiB wherever that is."""
    lab = lab_file.parse(PORTS + changed("lun = 3", 'volume = "V"'))
    (disk,) = [vm.extent for vm in lab.vms if vm.extent is not None]
    assert disk.disk_blocks * 512 == 16 << 20


def test_a_guest_node_on_a_volume_needs_as_large_a_disk_as_any() -> None:
    """Bad input: a disk that holds no cluster's state for long is refused where it is asked for."""
    asked = 'volume = "Volume1"\nsize = "1 MiB"\n'
    ((_, said),) = problems(changed("lun = 2\n", asked) + '[[volume]]\nname = "Volume1"\nlun = 2\n')
    assert "1 MiB is too small for the disk of guest node 'G1'" in said


def test_the_compose_project_refuses_guest_clusters() -> None:
    """Bad input: what would be left out silently is refused."""
    with pytest.raises(Failure, match="no guest clusters"):
        compose.definition_of(lab_file.parse(LAB))


def test_virtual_fibre_channel_came_with_ws2012() -> None:
    """Storage in guests, by version: later guests may have Fibre Channel."""
    text = changed('name = "G1"', 'name = "G1"\ntransport = "fc"')
    assert lab_file.parse(text).guests[0].nodes[0].transports == (Transport.FC,)


def test_all_that_is_wrong_at_both_levels_is_told_at_once() -> None:
    """Lab files: a person corrects a file once, and not level by level."""
    text = changed('name = "G2"', 'name = "HyperV-2"', changed("id = 11", "id = 3"))
    text = text.replace("lun = 1\n", "lun = 99\n").replace("64 MiB", "1 MiB")
    said = " ".join(sentence for _, sentence in problems(text))
    for word in (
        "LUN 99",
        "too small for the disk of guest node 'G1'",
        "belongs to the hosts",
        "a host is already named 'HyperV-2'",
    ):
        assert word in said
