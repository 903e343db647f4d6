"""Parsing and validation of guest clusters in lab files."""

import pytest

from model.lab import guest_clusters, lab_file
from model.storage.scsi import Transport
from tests.model.lab.samples import problems
from tests.support.nested_lab import LAB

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
    """Return the valid lab with one replacement."""
    assert old in text
    return text.replace(old, new, 1)


def test_guest_nodes_are_both_vms_and_cluster_members() -> None:
    lab = lab_file.parse(LAB)
    (guest,) = lab.nested
    assert [vm.name for vm in lab.vms] == [node.name for node in guest.nodes] == ["G1", "G2"]
    assert {vm.role.policy.anti_affinity_class_names for vm in lab.vms} == {("GUESTS",)}
    assert {node.transports for node in guest.nodes} == {(Transport.ISCSI,)}
    assert ([lun.id for lun in lab.luns], [lun.id for lun in guest.luns]) == ([1, 2, 3], [10, 11])
    assert (guest.witness_lun, guest.vms[0].name, guest.vms[0].role.owner) == (10, "Orders", 1)
    assert list(guest_clusters.warnings(lab)) == []
    scale = lab.properties.time_scale
    assert lab.properties.pending_timeout_ms * scale == 180_000, "guest nodes start in real time"


def test_guest_cluster_on_one_host_gives_a_warning() -> None:
    one = changed('[[node]]\nname = "HyperV-2"\n', "").replace('owner = "HyperV-2"', "")
    assert list(guest_clusters.warnings(lab_file.parse(one))) == [
        "all nodes of GUESTS run on HyperV-1: the cluster survives a VM failure, but not a host failure"
    ]
    later = changed('name = "HyperV-2"\n', 'name = "HyperV-2"\noutside = true\n').replace('owner = "HyperV-2"', "")
    assert len(list(guest_clusters.warnings(lab_file.parse(later)))) == 1, "a host outside the cluster cannot run VMs"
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
def test_invalid_guest_setting_is_reported_once_at_its_line(
    old: str, new: str, blamed: str, words: tuple[str, str]
) -> None:
    text = changed('name = "GUESTS"', 'name = "GUESTS"\nprofile = "ws2008r2"')
    guests = text.index("[[guest_cluster]]")
    text = text[:guests] + PORTS + changed(old, new, text[guests:])
    lines = text.splitlines()
    found = [lines[at - 1] for at, message in problems(text) if all(word in message for word in words)]
    assert len(found) == 1, problems(text)
    assert found[0].startswith(blamed)


@pytest.mark.parametrize(
    ("text", "line", "message"),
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
def test_table_read_by_both_levels_is_reported_once(text: str, line: int, message: str) -> None:
    ((at, found),) = problems(text)
    assert at == line
    assert message in found


def test_guest_node_on_a_volume_defaults_to_16_mib() -> None:
    lab = lab_file.parse(PORTS + changed("lun = 3", 'volume = "V"'))
    (disk,) = [vm.role.disk.extent for vm in lab.vms if vm.role.disk.extent is not None]
    assert disk.disk_blocks * 512 == 16 << 20


def test_small_guest_disk_on_a_volume_is_rejected() -> None:
    asked = 'volume = "Volume1"\nsize = "1 MiB"\n'
    ((_, message),) = problems(changed("lun = 2\n", asked) + '[[volume]]\nname = "Volume1"\nlun = 2\n')
    assert "1 MiB is too small for the disk of guest node 'G1'" in message


def test_guests_can_use_fibre_channel_from_ws2012() -> None:
    text = changed('name = "G1"', 'name = "G1"\ntransport = "fc"')
    assert lab_file.parse(text).nested[0].nodes[0].transports == (Transport.FC,)


def test_problems_of_both_levels_are_reported_together() -> None:
    text = changed('name = "G2"', 'name = "HyperV-2"', changed("id = 11", "id = 3"))
    text = text.replace("lun = 1\n", "lun = 99\n").replace("64 MiB", "1 MiB")
    message = " ".join(sentence for _, sentence in problems(text))
    for word in (
        "LUN 99",
        "too small for the disk of guest node 'G1'",
        "belongs to the hosts",
        "a host is already named 'HyperV-2'",
    ):
        assert word in message
