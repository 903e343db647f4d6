"""`hvc import` and the export script. The script runs under real PowerShell, with stand-ins for Windows' cmdlets."""

import json
import re
import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from analysis.importer.convert import convert
from analysis.importer.export_file import SCRIPT, ExportInvalid, read_export
from analysis.importer.names import Naming
from analysis.importer.remarks import QUERY_GAPS
from frontends.cli import run
from model.cluster.definition import FileWitnessKind
from model.cluster.networks import NetworkRole, own_network
from model.cluster.policy import Priority, RuleKind
from model.errors import Exit
from model.lab import lab_file
from model.lab.lab import Lab, LabPool
from model.lab.names import unportable_names
from model.values import replace
from tests.analysis.importer.documents import Document, imported

HERE = Path(__file__).parent
EXPORT = HERE / "cluster.json"
"""What the script writes for the stand-ins. A test keeps it current, so that the other tests need no PowerShell."""


def powershell(commands: str, folder: Path) -> str:
    """Run PowerShell commands in a folder, and return what they print."""
    line = ["pwsh", "-NoProfile", "-NonInteractive", "-Command", f"$ErrorActionPreference = 'Stop'; {commands}"]
    done = subprocess.run(line, cwd=folder, capture_output=True, text=True, timeout=120, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


def document() -> Document:
    """Return a fresh copy of the recorded export."""
    found: Document = json.loads(EXPORT.read_bytes())
    return found


@pytest.mark.system
@pytest.mark.needs("pwsh")
def test_script_exports_a_cluster_with_each_kind_of_witness(tmp_path: Path) -> None:
    """`-Minimal` has one of everything and lacks the newer cmdlets, like a small Windows Server 2012 R2 cluster."""
    assert run(["new", "export-script", str(tmp_path / SCRIPT.name)]) == Exit.OK
    variants = {"cluster": "", "disk": "'Physical Disk'", "cloud": "'Cloud Witness'", "minimal": "'' -Minimal"}
    runs = (
        f"& {{ . '{HERE / 'stand_ins.ps1'}' {options}; ./{SCRIPT.name} -Path {name}.json }}"
        for name, options in variants.items()
    )
    pool = f". '{HERE / 'stand_ins.ps1'}'; $theCluster.S2DEnabled = 1; ./{SCRIPT.name} -Path pool.json"
    output = powershell("; ".join([*runs, pool]), tmp_path)
    assert imported((tmp_path / "pool.json").read_bytes())[0].pool == LabPool(1)
    data = {name: (tmp_path / f"{name}.json").read_bytes() for name in variants}
    assert "Get-VMHost failed for ACME_HV2" in output
    assert "depth" not in output
    assert json.loads(data["cluster"]) == document()
    assert not any(re.search(rb"hunter2|acmewitness|192\.0\.2", content) for content in data.values())
    assert imported(data["disk"])[0].witness_lun is not None
    assert imported(data["cloud"])[0].file_witness is FileWitnessKind.CLOUD
    lab, notes = imported(data["minimal"])
    assert (len(lab.nodes), len(lab.vms), len(lab.paths), lab.definition("").has_witness) == (1, 1, 1, False)
    assert "queries failed" not in notes


@pytest.mark.system
@pytest.mark.needs("pwsh")
def test_script_on_a_workstation_names_the_cluster_in_every_query(tmp_path: Path) -> None:
    selected_by = {
        "Name": "Cluster",
        "Cluster": "ClusterQuorum ClusterNode ClusterResource ClusterGroup ClusterSharedVolume ClusterNetwork "
        "ClusterNetworkInterface",
        "CimSession": "ClusterFaultDomain ClusterAffinityRule ClusterGroupSet",
    }
    remote = "".join(
        f"Rename-Item function:Get-{noun} Get-Local{noun}; function Get-{noun}(${parameter}) "
        f"{{ if (${parameter} -ne 'ACME-HV') {{ throw 'not a node' }}; Get-Local{noun} }}; "
        for parameter, nouns in selected_by.items()
        for noun in nouns.split()
    )
    powershell(f". '{HERE / 'stand_ins.ps1'}'; {remote} & '{SCRIPT}' -Cluster ACME-HV", tmp_path)
    assert json.loads((tmp_path / "cluster.json").read_bytes()) == document()


@pytest.mark.system
@pytest.mark.needs("pwsh")
def test_script_only_reads_and_avoids_syntax_newer_than_powershell_5(tmp_path: Path) -> None:
    """Windows PowerShell 5.1 is not available here, so this looks for the operators that version 7 added.

    The script is ASCII because 5.1 reads a file without a byte order mark in the ANSI code page.
    """
    found = json.loads(
        powershell(
            f"$tokens = $null; $tree = [Management.Automation.Language.Parser]::ParseFile('{SCRIPT}', [ref] $tokens, "
            "[ref] $null); $calls = $tree.FindAll({ $args[0].GetType().Name -eq 'CommandAst' }, $true); "
            '@{ Tokens = @($tokens.Kind | % { "$_" }); Commands = @($calls | % { $_.GetCommandName() }) } '
            "| ConvertTo-Json",
            tmp_path,
        )
    )
    newer = {"AndAnd", "OrOr", "QuestionMark", "QuestionQuestion", "QuestionQuestionEquals", "QuestionDot", "Clean"}
    assert not {*newer, "QuestionLBracket"} & set(found["Tokens"])
    assert {name for name in found["Commands"] if name and not name.startswith("Get-")} == {
        *("Read-Optional", "Read-IfPresent", "Read-VMPart", "Copy-Property"),
        *(
            "New-Object",
            "ForEach-Object",
            "Group-Object",
            "ConvertTo-Json",
            "Set-Content",
            "Write-Warning",
            "Write-Host",
        ),
    }
    assert SCRIPT.read_bytes().isascii()


def test_hosts_keep_their_votes_fault_domains_and_memory() -> None:
    """ACME-HV1 has 128 GiB, of which 80 are free and 36 assigned. Two hosts did not report their memory."""
    lab, notes = imported(document())
    assert [(n.id, n.name, n.weight, n.site, n.rack) for n in lab.nodes] == [
        (1, "ACME-HV1", 1, "Acme Zürich", "Acme Rack"),
        (2, "ACME_HV2", 1, "Acme Zürich", ""),
        (4, "ACME-HV3", 0, "Acme 東京", ""),
        (5, "ACME-HV4", 1, "Acme 東京", ""),
    ]
    assert [node.memory_mb >> 10 for node in lab.definition("").nodes] == [116, 92, 92, 92]
    assert (lab.properties.profile, lab.preferred_site, len(lab.paths)) == ("ws2022", "Acme Zürich", 2)
    assert (lab.properties.same_subnet_threshold, lab.properties.resiliency_default_period_ms) == (20, 120_000)
    assert [(node.failed, node.paused) for node in lab.nodes] == [
        (False, False),
        (False, True),
        (False, False),
        (True, False),
    ]
    assert lab.cluster_networks == (
        replace(own_network(0, "Acme LAN"), carries=("witness",)),
        own_network(1, "Acme iSCSI", NetworkRole.NONE),
    )
    assert (lab.witness_path, lab.witness_server) == (r"\\acme-fs.acme.example\Acme$", "")
    assert ("placement",) in [unknown.affects for unknown in lab.unknowns if "memory: ACME_HV2." in unknown.text]
    assert not any(assumption.confirmed for assumption in lab.assumptions)
    for text in ("smallest other host: ACME-HV4.", "QuarantineDuration = 4294967295", "synchronous copy"):
        assert any(text in assumption.text for assumption in lab.assumptions)
    assert "Get-VMHost on ACME_HV2" in notes


def test_vms_keep_their_storage_owners_and_rules() -> None:
    """The mount point Acme1 is a prefix of Acme10, and paths differ in case."""
    lab, notes = imported(document())
    volumes = {volume.lun: volume.name for volume in lab.volumes}
    assert {
        vm.name: (vm.role.vm.memory_mb >> 10, volumes.get(vm.role.disk.lun), vm.role.possible) for vm in lab.vms
    } == {
        "ACME-DC1": (4, "Cluster Virtual Disk (Acme1)", ()),
        "ACME-DC2": (4, "Cluster Virtual Disk (Acme10)", ()),
        "Acme SQL (prod)": (32, "Cluster Virtual Disk (Acme10)", (1, 2)),
        'Acme Büro/"Web" #1': (6, r"\\acme-sofs\Acme VMs", ()),
        "ACME-LOCAL": (1, "Other storage", (4,)),
        "ACME-LUN": (1, None, ()),
        "ACME-LOST": (4, "Other storage", ()),
    }
    first, second, sql = lab.vms[:3]
    assert (first.role.policy.priority, second.role.policy.priority, sql.role.preferred) == (
        Priority.HIGH,
        Priority.LOW,
        (2, 1),
    )
    assert first.role.policy.anti_affinity_class_names == ("Acme DCs",)
    assert [(rule.kind, rule.groups) for rule in lab.rules] == [(RuleKind.DIFFERENT_NODE, ("ACME-DC1", "ACME-DC2"))]
    assert [(group_set.name, group_set.after) for group_set in lab.sets] == [
        ("Acme first", ()),
        ("Acme then", ("Acme first",)),
    ]
    assert [volumes[lun] for lun in sql.unsized_luns] == ["Cluster Virtual Disk (Acme1)"]
    assert [vm.startup_memory_mb for vm in lab.vms] == [0, 0, 0, 2048, 0, 0, 0]
    assert [unknown.affects for unknown in lab.unknowns if "ACME-LOST" in unknown.text] == [("volume",), ("placement",)]
    for note in ("commented out: ACME-OLD.", "need not be assessed: ACME-FILES.", "cannot move: ACME-LOCAL."):
        assert note in notes


def test_parts_that_had_failed_stay_failed() -> None:
    """A network counts as failed if a running host has lost it."""
    export = document()
    export["Quorum"]["WitnessState"] = export["Volumes"][1]["State"] = "Failed"
    export["NetworkInterfaces"].append({"Node": "acme-hv3", "Network": "Acme iSCSI", "State": "Failed"})
    lab, _ = imported(export)
    assert (lab.witness_failed, lab.failed_luns) == (True, (lab.volumes[1].lun,))
    assert lab.failed_buses == ("B",)


@pytest.mark.parametrize(
    ("server", "runs_on"), [("acme-dc2", "ACME-DC2"), ("acme-hv3", "ACME-HV3"), ("acme-files", "ACME-HV1")]
)
def test_witness_share_inside_the_cluster_is_recognised(server: str, runs_on: str) -> None:
    export = document()
    export["Quorum"]["SharePath"] = rf"\\{server}.acme.example\Acme"
    assert imported(export)[0].witness_server == runs_on


def test_running_vm_that_starts_manually_keeps_its_memory() -> None:
    """The lab leaves such a VM off, so its 4 GiB become part of the host's reserve."""
    export = document()
    export["Groups"][0]["Priority"] = 0
    assert imported(export)[0].nodes[0].memory_reserve_mb == imported(document())[0].nodes[0].memory_reserve_mb + 4096


def test_export_is_accepted_when_every_optional_query_failed() -> None:
    queries = set(re.findall(r"Read-(?:Optional|IfPresent|VMPart) (Get-\w+)", SCRIPT.read_text()))
    assert queries == set(QUERY_GAPS)
    export = document()
    export["Failed"] = [{"Query": query, "Target": "ACME_HV2"} for query in sorted(queries)]
    unknown = " ".join(unknown.text for unknown in imported(export)[0].unknowns)
    assert "sites and racks" in unknown
    assert "affinity rules" in unknown


def as_powershell_5(value: Any) -> Any:
    """Rewrite a value in the forms that ConvertTo-Json of Windows PowerShell 5.1 can give it."""
    numbers = {"Up": 0, "Down": 1, "Paused": 2, "Running": 2, "Off": 3, "VirtualMachine": 111, "DifferentNode": 4}
    numbers |= {"Offline": 1, "Failed": 2, "Site": 1000, "AlwaysIsolate": 2, "None": 0, "ClusterAndClient": 3}
    if isinstance(value, dict) and value.get("State") == "Up" and "Id" not in value:
        value = {**value, "State": 3}  # a network or an interface, whose enums differ from a node's
    if isinstance(value, dict):
        return {key: as_powershell_5(item) for key, item in value.items()}
    if isinstance(value, list):
        items = [as_powershell_5(item) for item in value]
        return {} if not items else items[0] if len(items) == 1 else {"value": items, "Count": len(items)}
    return numbers.get(value, value) if isinstance(value, str) else value


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "utf-16-le"])
def test_forms_of_windows_powershell_give_the_same_lab(encoding: str) -> None:
    """Enums become numbers, arrays collapse or are wrapped, and lines end in CRLF."""
    text = json.dumps(as_powershell_5(document()), indent=4, ensure_ascii=False).replace("\n", "\r\n")
    assert imported(text.encode(encoding)) == imported(document())


def test_anonymized_lab_has_no_real_name_and_the_same_structure(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Every real name contains "Acme", including the file name and a witness that is hosted on a clustered VM."""
    export = document()
    export["Quorum"]["SharePath"] = r"\\acme-dc2.acme.example\Acme"
    export["Failed"].append({"Query": "Get-ClusterParameter", "Target": "ACME-DC1"})
    (tmp_path / "acme.json").write_text(json.dumps(export), encoding="utf-8")
    assert run(["import", str(tmp_path / "acme.json"), str(tmp_path / "lab.toml"), "--anonymize"]) == Exit.OK
    text = (tmp_path / "lab.toml").read_text(encoding="utf-8")
    assert "acme" not in (text + capsys.readouterr().out).lower()
    assert text.isascii()
    assert lab_file.parse(text).witness_server == "VM1"

    def structure(lab: Lab) -> object:
        vms = [
            (vm.role.disk.lun, vm.role.vm.memory_mb, vm.role.owner, vm.role.preferred, vm.role.possible)
            for vm in lab.vms
        ]
        return vms, [node.site == lab.witness_site for node in lab.nodes], len(lab.rules), len(lab.sets)

    assert structure(lab_file.parse(text)) == structure(imported(export)[0])


def test_awkward_names_become_valid_and_stay_distinct() -> None:
    """Names that are too long, have no ASCII letters or contain a line break neither collide nor escape a comment."""
    names = ["x" * 70 + "1", "x" * 70 + "2", "仮想", "マシン", "VM3", "é", "e", '"\n[[node]]\x7f', "-"]
    export = document()
    export["Groups"] = [{"Name": name, "GroupType": "VirtualMachine"} for name in names]
    export["Nodes"] = [{"Name": name} for name in ("01-HV", "witness", "a-very-long-host-01", "a-very-long-host-02")]
    lab, _ = imported(export)
    assert [vm.name for vm in lab.vms] == [*names[:7], '"-[[node]]', "-"]
    assert [node.name for node in lab.nodes] == ["01-HV", "witness-2", "a-very-long-host-01", "a-very-long-host-02"]
    lab, _ = imported(export, Naming.PORTABLE)
    assert (len(lab.vms), unportable_names(lab)) == (len(names), [])
    assert [node.name for node in lab.nodes] == ["H01-HV", "witness-2", "a-very-long-hos", "a-very-long-h-4"]


@pytest.mark.parametrize(
    ("change", "profile", "note"),
    [
        (
            lambda e: e.update(
                Cluster={"Name": "C", "S2DEnabled": 1}, VirtualDisks={"PhysicalDiskRedundancy": 1, "HealthStatus": 1}
            ),
            "ws2022",
            "was not healthy",
        ),
        (lambda e: e["Cluster"].pop("ClusterFunctionalLevel"), "ws2022", "not a VM of this cluster"),
        (lambda e: e["Cluster"].update(ClusterFunctionalLevel=8), "ws2012r2", "preferred site contains no host"),
        (lambda e: e["Cluster"].update(ClusterFunctionalLevel=13), "ws2025", "synchronous copy"),
        (lambda e: e["Quorum"].update(QuorumType=2, WitnessType="Physical Disk"), "ws2022", "disk-only quorum"),
        (lambda e: e["Quorum"].update(WitnessType="Other"), "ws2022", "witness is of an unknown type"),
        (lambda e: e["Groups"][0].update(Priority=0), "ws2022", "No Auto Start: ACME-DC1"),
        (lambda e: e["Volumes"].extend({"Name": f"V{n}"} for n in range(300)), "ws2022", "are merged"),
    ],
)
def test_unusual_clusters_import_with_a_note(change: Callable[[Document], object], profile: str, note: str) -> None:
    """Each of these still gives a valid lab."""
    export = document()
    change(export)
    lab, notes = imported(export)
    assert lab.properties.profile == profile
    assert note in notes


def test_static_quorum_is_imported() -> None:
    """Windows has no separate switch for the dynamic witness."""
    export = document()
    export["Properties"]["DynamicQuorum"] = 0
    assert not imported(export)[0].properties.dynamic_quorum


@pytest.mark.parametrize(
    ("data", "message"),
    [
        (b"", "is empty"),
        (b'{"Name": "Z\xfcrich"}', "neither UTF-8 nor UTF-16"),
        (b'{"Format": "hvcluster-export", ', "not complete JSON"),
        (b'[{"Name": "HV1"}]', "was not written by"),
        (b'{"Format": "hvcluster-export", "Version": 2}', "format version 2"),
        (b'{"Format": "hvcluster-export", "Version": 1}', "lists no nodes"),
        (b'{"Format": "hvcluster-export", "Version": 1, "Nodes": ["HV1"]}', "Nodes should be a list of objects"),
        (b'{"Format": "hvcluster-export", "Version": 1, "Nodes": {"Id": 1}}', "Nodes[0].Name should be"),
    ],
)
def test_bad_export_is_refused_and_keeps_the_old_lab(
    data: bytes, message: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """The error has a remedy, and even --force does not touch the lab file."""
    (tmp_path / "in.json").write_bytes(data)
    (tmp_path / "lab.toml").write_text("old")
    assert run(["import", str(tmp_path / "in.json"), str(tmp_path / "lab.toml"), "--force"]) == Exit.LAB_INVALID
    assert re.search(f"{re.escape(message)}.*\n  -> ", capsys.readouterr().err)
    assert (tmp_path / "lab.toml").read_text() == "old"


def test_import_replaces_neither_a_lab_nor_the_export(tmp_path: Path) -> None:
    """Only --force replaces a lab file, and nothing replaces the export."""
    export = str(shutil.copy(EXPORT, tmp_path))
    (tmp_path / "lab.toml").write_text("old")
    assert run(["import", export, str(tmp_path / "lab.toml")]) == Exit.REFUSED
    assert run(["import", export, export, "--force"]) == Exit.REFUSED
    assert run(["import", str(tmp_path / "missing.json")]) == Exit.NOT_FOUND


@pytest.mark.search
def test_a_wrong_value_anywhere_is_reported_or_tolerated() -> None:
    """Each key of the export is replaced in turn. The only exception allowed is ExportInvalid."""
    export = document()
    del export["Properties"]["SameSubnetDelay"]
    places: dict[str, Document] = {}

    def collect(path: str, value: Any) -> None:
        for item in value if isinstance(value, list) else [value]:
            for key, inner in item.items() if isinstance(item, dict) else ():
                places.setdefault(f"{path}.{key}", item)
                collect(f"{path}.{key}", inner)

    collect("", export)
    refused = 0
    for path, parent in places.items():
        key = path.rpartition(".")[2]
        original = parent[key]
        for parent[key] in (None, -1.5, "text", [[7]]):
            try:
                convert(read_export(json.dumps(export).encode()))
            except ExportInvalid:
                refused += 1
        parent[key] = original
    assert refused > len(places)


@pytest.mark.system
@pytest.mark.needs("pwsh")
def test_differences_between_hosts_are_imported(tmp_path: Path) -> None:
    """Only ACME-HV1 has the switch of ACME-DC1, whose ISO is local. ACME-HV4 is down, so its switches are unknown."""
    hardware = (
        "function Get-VMSwitch($ComputerName) { if ($ComputerName -eq 'ACME-HV1') { @{ Name = 'Acme DMZ' } } }; "
        "function Get-VMProcessor($VM) { @{ CompatibilityForMigrationEnabled = $VM.Name -eq 'ACME-DC1' } }; "
        "$theVMs[0] | Add-Member NetworkAdapters @(@{ SwitchName = $null }, @{ SwitchName = 'Acme DMZ' }); "
        r"$theVMs[0] | Add-Member DVDDrives @(@{ Path = 'D:\Acme.iso' })"
    )
    powershell(f". '{HERE / 'stand_ins.ps1'}'; {hardware}; & '{SCRIPT}' -Path out.json", tmp_path)
    export = json.loads((tmp_path / "out.json").read_bytes())
    export["Nodes"][0]["Processor"] = {"Manufacturer": "AuthenticAMD", "Name": "EPYC 7302"}
    export["Nodes"][2]["Processor"] = {"Manufacturer": "AuthenticAMD", "Name": "EPYC 9354"}
    lab, notes = imported(export)
    assert [node.missing_switches for node in lab.nodes] == [(), ("Acme DMZ",), ("Acme DMZ",), ()]
    assert {node.processor_vendor for node in lab.nodes} == {"amd"}
    vm = lab.vms[0]
    assert (vm.role.vm.network, vm.role.vm.iso, vm.role.vm.iso_hosts, vm.role.vm.processor_compatibility) == (
        "Acme DMZ",
        r"D:\Acme.iso",
        (1,),
        True,
    )
    assert "processor_generation" in notes
    assert "Acme" not in repr(imported(export, Naming.ANONYMOUS))


@pytest.mark.system
@pytest.mark.needs("pwsh")
def test_script_collects_what_ties_a_vm_to_its_host(tmp_path: Path) -> None:
    """The query for GPU partitions fails for every VM, which is recorded once per host and loses no VM."""
    ties = (
        "function Get-VMSwitch { @{ Name = 'Lab'; SwitchType = 'Private' }, "
        "@{ Name = 'LAN'; SwitchType = 'External' } }; "
        "function Get-VMSecurity($VM) { @{ TpmEnabled = $VM.Name -eq 'ACME-DC1' } }; "
        "function Get-VMAssignableDevice($VM) { if ($VM.Name -eq 'ACME-DC1') { @{ Id = 1; Path = 2 } } }; "
        "function Get-VMGpuPartitionAdapter { throw 'denied' }; "
        r"$theVMs[0] | Add-Member ConfigurationLocation 'D:\VMs'"
    )
    powershell(f". '{HERE / 'stand_ins.ps1'}'; {ties}; & '{SCRIPT}' -Path out.json", tmp_path)
    export = json.loads((tmp_path / "out.json").read_bytes())
    expected = document()["Nodes"][0]["VMs"]
    expected[0] |= {"TpmEnabled": 1, "AssignedDevices": 1, "ConfigurationLocation": r"D:\VMs"}
    assert export["Nodes"][0]["VMs"] == expected
    assert export["Nodes"][0]["PrivateSwitches"] == ["Lab"]
    assert [query["Target"] for query in export["Failed"] if "Gpu" in query["Query"]] == ["ACME-HV1", "ACME-HV3"]
