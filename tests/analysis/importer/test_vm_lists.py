"""`hvc import` of RVTools workbooks and CSV files."""

import io
import zipfile
from collections.abc import Sequence
from pathlib import Path

import openpyxl
import pytest

from analysis.importer import remarks
from analysis.importer.draft import Remark
from frontends.cli import run
from model.cluster.policy import Priority, RuleKind
from model.errors import Exit
from model.lab import lab_file
from model.lab.lab import Lab
from model.lab.names import unportable_names

Sheet = Sequence[Sequence[object]]
V_INFO: Sheet = (
    ("VM", "Powerstate", "Template", "CPUs", "Memory", "Cluster", "Host", "Path",
     "HA Restart Priority", "Cluster rule(s)", "Cluster rule name(s)"),
    ("会計 #1", "poweredOn", "False", 4, 32768, "Prod", "esx2.acme.example", "[Acme A] a/a.vmx", "high"),
    ("Acme Büro", "poweredOn", False, 1, "8,192", "Prod", "esx1.acme.example", "[Acme A] b/b.vmx",
     "medium", "Anti Affinity", "Acme apart"),
    (),
    ("acme büro", "poweredOn", "False", 2, 4096.0, "Prod", "esx2.acme.example", "[Acme B] c/c.vmx",
     "disabled", "Anti Affinity", "Acme apart"),
    ("Acme old", "poweredOff", "False", 1, 4096, "Prod", "esx1.acme.example"),
    ("Acme template", "poweredOff", True, 1, 4096, "Prod", "esx1.acme.example"),
    ("vCLS-1", "poweredOn", "False", 1, 128, "Prod", "esx1.acme.example"),
    ("Acme test", "poweredOn", "False", 1, 2048, "Test", "10.0.0.3"),
)  # fmt: skip
V_DISK: Sheet = (("VM", "Disk Path"), ("会計 #1", "[Acme A] a/a.vmdk"), ("会計 #1", "[Acme B] a/a_1.vmdk"))
V_HOST: Sheet = (
    ("Host", "Cluster", "# Cores", "HT Active", "# Memory"),
    ("esx1.acme.example", "Prod", 16, "True", 131072),
    ("esx2.acme.example", "Prod", 8, "False", 65536),
    ("10.0.0.3", "Test", 8, "False", 32768),
)
PLAN = ("--hosts", "2", "--host-memory", "64GB")


def workbook(**sheets: Sheet) -> bytes:
    """Return a workbook with these sheets."""
    book, data = openpyxl.Workbook(), io.BytesIO()
    for title, rows in sheets.items():
        sheet = book.create_sheet(title)
        for row in rows:
            sheet.append(list(row))
    book.save(data)
    return data.getvalue()


RVTOOLS = workbook(vInfo=V_INFO, vDisk=V_DISK, vHost=V_HOST)


def status_of(folder: Path, name: str, data: bytes, *options: str) -> int:
    """Import a file to lab.toml, and return the exit status."""
    (folder / name).write_bytes(data)
    return run(["import", str(folder / name), str(folder / "lab.toml"), "--force", *options])


def imported(folder: Path, name: str, data: bytes, *options: str) -> Lab:
    """Import a file, and return the lab."""
    assert status_of(folder, name, data, *options) == Exit.OK
    return lab_file.load(folder / "lab.toml")


def test_workbook_keeps_names_hosts_datastores_priorities_and_rules(tmp_path: Path) -> None:
    lab = imported(tmp_path, "in.xlsx", RVTOOLS, "--cluster", "prod")
    assert [(n.name, n.memory_mb, n.processors) for n in lab.nodes] == [("esx1", 131072, 32), ("esx2", 65536, 8)]
    volumes = {volume.lun: volume.name for volume in lab.volumes}
    assert [
        (
            vm.name,
            vm.role.vm.memory_mb,
            vm.role.vm.processors,
            vm.role.owner,
            [volumes[lun] for lun in (vm.role.disk.lun, *vm.unsized_luns)],
        )
        for vm in lab.vms
    ] == [
        ("会計 #1", 32768, 4, 2, ["Acme A", "Acme B"]),
        ("Acme Büro", 8192, 1, 1, ["Acme A"]),
        ("acme büro-3", 4096, 2, 2, ["Acme B"]),
    ]
    assert [vm.role.policy.priority for vm in lab.vms] == [Priority.HIGH, Priority.MEDIUM, Priority.LOW]
    assert [(rule.kind, rule.groups) for rule in lab.rules] == [(RuleKind.DIFFERENT_NODE, ("Acme Büro", "acme büro-3"))]
    assert any("commented out: Acme old." in assumption.text for assumption in lab.assumptions)
    assert lab.unknowns == ()


def test_planned_hosts_replace_those_in_the_workbook(tmp_path: Path) -> None:
    """All clusters are merged. The VMs of a rule are left for the cluster to place."""
    lab = imported(tmp_path, "in.xlsx", RVTOOLS, *PLAN, "--host-processors", "48")
    assert [(n.name, n.memory_mb, n.processors) for n in lab.nodes] == [("HV1", 65536, 48), ("HV2", 65536, 48)]
    assert [vm.role.owner for vm in lab.vms] == [1, None, None, 2]
    assert imported(tmp_path, "in.xlsx", RVTOOLS, "--hosts", "1", "--cluster", "Prod").nodes[0].memory_mb == 65536
    assert imported(tmp_path, "in.xlsx", RVTOOLS, "--cluster", "Test").nodes[0].name == "10-0-0-3"


def test_names_can_be_made_portable_or_anonymous(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    imported(tmp_path, "in.xlsx", RVTOOLS, "--cluster", "Prod", "--anonymize")
    text = (tmp_path / "lab.toml").read_text(encoding="utf-8") + capsys.readouterr().out
    assert text.isascii()
    assert not any(word in text.replace(str(tmp_path), "").lower() for word in ("acme", "esx", "prod"))
    assert unportable_names(imported(tmp_path, "in.xlsx", RVTOOLS, *PLAN, "--portable-names")) == []


def test_older_sheet_names_internal_headings_and_a_wrong_declared_size_are_read(tmp_path: Path) -> None:
    data = workbook(tabvInfo=(("vInfoVMName", "vInfoMemory"), ("A", 1024), ("B", 2048)))
    changed = io.BytesIO()
    with zipfile.ZipFile(io.BytesIO(data)) as source, zipfile.ZipFile(changed, "w") as target:
        assert b'ref="A1:B3"' in source.read("xl/worksheets/sheet2.xml")
        for name in source.namelist():
            target.writestr(name, source.read(name).replace(b'ref="A1:B3"', b'ref="A1:B2"'))
    assert [vm.role.vm.memory_mb for vm in imported(tmp_path, "in.xlsx", changed.getvalue(), *PLAN).vms] == [1024, 2048]


@pytest.mark.parametrize(
    "data",
    [
        "name,memory GB\nСклад,1.5\nB,8\n".encode(),
        "\ufeffsep=;\r\nName;RAM (GB)\r\nСклад;1,5\r\n;\r\nB;8\r\n".encode(),
        "VM\tMemory\nСклад\t1.536\nB\t8192\n".encode("utf-16"),
        'name,memory\nСклад,1.5 GB\nB,"8,192 MB"\n'.encode(),
        '#TYPE VirtualMachine\n"Name","MemoryAssigned"\n"Склад","1610612736"\n"B","8589934592"\n'.encode(),
    ],
)
def test_common_forms_of_csv_give_the_same_vms(data: bytes, tmp_path: Path) -> None:
    lab = imported(tmp_path, "in.csv", data, *PLAN)
    assert [(vm.name, vm.role.vm.memory_mb, vm.role.owner) for vm in lab.vms] == [("Склад", 1536, 2), ("B", 8192, 1)]


def test_csv_gives_hosts_volumes_and_startup_memory(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """A VM moves if its host is full. A VM without memory makes placement unknown."""
    rows = 'name,memory GB,startup memory GB,host,volumes\nA,40,50,H1,"V1, V2"\nB,30,,H1,V2\nC,,,H2,\nD,70,,H2,V1\n'
    lab = imported(tmp_path, "in.csv", rows.encode(), "--host-memory", "64GB")
    assert [vm.role.owner for vm in lab.vms] == [1, 2, 2, None]
    assert not any(word in (tmp_path / "lab.toml").read_text(encoding="utf-8") for word in ("datastore", "VM-host"))
    assert (lab.vms[0].startup_memory_mb, lab.vms[0].unsized_luns) == (50 << 10, (lab.vms[1].role.disk.lun,))
    assert [(unknown.affects, "unknown: C." in unknown.text) for unknown in lab.unknowns] == [(("placement",), True)]
    assert "static memory: D." in " ".join(capsys.readouterr().out.split())


GET_VM = rb"""Name,State,ComputerName,IsClustered,Memory,Path,DynamicMemoryEnabled,SmartPagingFilePath,Acme site,Empty
Web,Running,HV1,True,4096,C:\ClusterStorage\Gold\Web,True,E:\Paging,Rome,
Ledger,Running,HV2,False,4096,D:\VMs\Ledger,False,,Rome,
Mail,Paused,HV2,True,4096,D:\VMs\Mail,False,,Rome,
"""


def subjects(lab: Lab, remark: Remark) -> str:
    """Return the names that an assumption lists."""
    (text,) = (found.text for found in lab.assumptions if found.text.startswith(remark.text))
    return text.removeprefix(f"{remark.text}: ").partition(".")[0]


def test_existing_cluster_keeps_vms_without_a_role_or_shared_storage_on_their_host(tmp_path: Path) -> None:
    lab = imported(tmp_path, "in.csv", GET_VM, "--host-memory", "64GB")
    assert [(vm.role.clustered, vm.role.possible) for vm in lab.vms[1:]] == [(False, (2,)), (True, (2,))]
    assert lab.volumes[0].name == "Gold"


def test_planned_cluster_names_the_vms_that_must_change_and_the_unread_columns(tmp_path: Path) -> None:
    lab = imported(tmp_path, "in.csv", GET_VM, *PLAN)
    assert subjects(lab, remarks.GETS_ROLE) == "Ledger"
    assert subjects(lab, remarks.GETS_SHARED_STORAGE) == "Ledger, Mail"
    assert subjects(lab, remarks.DYNAMIC_MEMORY) == subjects(lab, remarks.LOCAL_FOLDER) == "Web"
    assert subjects(lab, remarks.UNKNOWN_STATE) == "Mail"
    assert subjects(lab, remarks.UNREAD) == "Acme site"
    imported(tmp_path, "in.csv", GET_VM, *PLAN, "--anonymize")
    assert "Acme" not in (tmp_path / "lab.toml").read_text(encoding="utf-8")


def test_workbook_names_what_a_lab_cannot_express(tmp_path: Path) -> None:
    data = workbook(
        vInfo=(("VM", "Memory", "FT State"), ("A", 1024, "running"), ("B", 1024, "notConfigured")),
        vDisk=(("VM", "Raw"), ("A", False), ("B", True)),
        vHost=(("Host", "# Memory", "in Maintenance Mode", "CPU Model"), ("H1", 65536, True, "x"), ("H2", 65536)),
        vUSB=(("VM",), ("A",)),
    )
    lab = imported(tmp_path, "in.xlsx", data)
    assert subjects(lab, remarks.FAULT_TOLERANT) == "A"
    assert subjects(lab, remarks.SHARED_OR_RAW_DISK) == "B"
    assert subjects(lab, remarks.IN_MAINTENANCE) == "H1"
    assert subjects(lab, remarks.UNREAD) == "vHost CPU Model, sheet vUSB"


BAD_FILES = {
    "has 2 clusters": ("in.xlsx", RVTOOLS, ()),
    "did you mean 'Prod'": ("in.xlsx", RVTOOLS, ("--cluster", "Prodd")),
    "no sheet vInfo": ("in.xlsx", workbook(vHost=V_HOST), ()),
    "not a readable .xlsx": ("in.xlsx", RVTOOLS[:2000], ()),
    "without a password": ("in.xls", b"\xd0\xcf\x11\xe0", ()),
    "--hosts 4 --host-memory": ("in.csv", b"name,memory GB\nA,1\n", ("--hosts", "2")),
    "lists no VMs": ("in.csv", b"", PLAN),
    "no column with memory": ("in.csv", b"name,size\nA,1\n", PLAN),
    "has no unit": ("in.csv", b"name,memory\nA,4\nB,16\n", PLAN),
    "row 3: 'lots' is not": ("in.csv", b"name,memory GB\nA,1\nB,lots\n", PLAN),
    "row 2: the VM has no name": ("in.csv", b"name,memory GB\n,1\nB,1\n", PLAN),
    "'-1' is not a number of processors": ("in.csv", b"name,memory GB,CPUs\nA,1,-1\n", PLAN),
    "'urgent' is not a priority": ("in.csv", b"name,memory GB,priority\nA,1,urgent\n", PLAN),
    "quotation marks": ("in.csv", b'name,memory GB\n"A,1\n', PLAN),
    "CSV UTF-8": ("in.csv", b"name,memory GB\nB\xfcro,1\n", PLAN),
}


@pytest.mark.parametrize("words", BAD_FILES)
def test_bad_file_is_refused_and_keeps_the_old_lab(
    words: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    name, data, options = BAD_FILES[words]
    (tmp_path / "lab.toml").write_text("old")
    assert status_of(tmp_path, name, data, *options) == Exit.LAB_INVALID
    assert words in capsys.readouterr().err
    assert (tmp_path / "lab.toml").read_text() == "old"


def test_planned_hosts_are_refused_for_an_export_and_need_a_unit(tmp_path: Path) -> None:
    export = Path(__file__).with_name("cluster.json").read_bytes()
    assert status_of(tmp_path, "in.json", export, *PLAN) == Exit.USAGE
    assert status_of(tmp_path, "in.xlsx", RVTOOLS, "--host-memory", "512") == Exit.USAGE
