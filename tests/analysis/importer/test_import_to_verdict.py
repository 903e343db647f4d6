"""What an export or a list of VMs says reaches the verdicts and the advice of `hvc assess`."""

import pytest

from analysis.assess.advice import advise
from analysis.assess.engine import assess
from analysis.assess.headroom import headroom_of
from analysis.assess.headroom_text import notes
from analysis.assess.result import Verdict, VmFate
from analysis.assess.table import format_table
from analysis.importer.names import Naming
from analysis.importer.planned import PlannedCluster, plan_cluster
from analysis.importer.vm_list import read_csv
from model.lab import lab_file
from model.lab.lab import Lab
from tests.analysis.assess.designs import case, reasons, result_of
from tests.analysis.importer.documents import Document, imported

VOLUME = r"C:\ClusterStorage\Volume1"
SQL = {
    "Id": "1",
    "Name": "SQL",
    "State": "Running",
    "MemoryStartup": 4 << 30,
    "MemoryAssigned": 4 << 30,
    "Disks": [VOLUME + r"\1.vhdx"],
    "ConfigurationLocation": VOLUME,
}
PAYROLL = SQL | {"Id": "2", "Name": "Payroll"}


def export_of(*vms: Document, processors: tuple[int, ...] = (64, 32)) -> Document:
    """Return an export in which HV1 has these VMs and 52 of 64 GiB free. Only the VM with id 1 has a role."""
    nodes: list[Document] = []
    for number, logical in enumerate(processors, start=1):
        host = {"MemoryCapacity": 64 << 30, "LogicalProcessorCount": logical}
        nodes.append({"Name": f"HV{number}", "Host": host, "FreeMemoryKB": 52 << 20, "PrivateSwitches": ["Lab"]})
    nodes[0]["VMs"] = vms
    return {
        "Format": "hvcluster-export",
        "Version": 1,
        "Cluster": {"Name": "PROD", "ClusterFunctionalLevel": 11},
        "Quorum": {"WitnessType": "Cloud Witness"},
        "Nodes": nodes,
        "Groups": [{"Name": "SQL", "OwnerNode": "HV1", "Resources": [{"Type": "Virtual Machine", "VmId": "1"}]}],
        "Volumes": [{"Name": "Volume1", "Path": VOLUME}],
    }


def planned(rows: list[str], plan: PlannedCluster, naming: Naming = Naming.REAL) -> Lab:
    """Import the lines of a CSV file."""
    return lab_file.parse(plan_cluster(read_csv("\n".join(rows).encode()), plan, naming).text())


def test_running_vm_without_a_role_is_named_and_stays_down() -> None:
    off = SQL | {"Id": "3", "Name": "Template", "State": "Off", "MemoryAssigned": 0}
    lab, remarks = imported(export_of(SQL, PAYROLL, off))
    assert "Payroll" in remarks
    assert lab.nodes[0].memory_reserve_mb == 4096, "Payroll's memory counts once"
    assert reasons(result_of(lab, "host HV1").worst) == {"Payroll": "not_clustered"}
    assert "Payroll" in format_table(assess(lab, [case("host HV1")]))
    assert not result_of(lab, "drain HV1").survives
    assert result_of(lab, "host HV2").survives


def test_vm_without_a_role_on_a_paused_host_survives_the_loss_of_another_host() -> None:
    export = export_of(SQL, PAYROLL, processors=(64, 64, 64))
    export["Nodes"][0]["State"] = "Paused"
    lab, _ = imported(export)
    assert result_of(lab, "host HV2").survives
    assert result_of(lab, "host HV1").verdict is Verdict.FAILS


def test_vm_without_a_role_may_share_its_name_or_serve_the_witness() -> None:
    export = export_of(SQL, PAYROLL, SQL | {"Id": "3"})
    export["Quorum"] = {"WitnessType": "File Share Witness", "SharePath": r"\\payroll\witness"}
    lab, _ = imported(export)
    assert {vm.name: vm.role.clustered for vm in lab.vms} == {"SQL": True, "Payroll": False, "SQL-3": False}
    assert lab.witness_server == "Payroll"


@pytest.mark.parametrize("vm", [SQL, SQL | {"Name": "Renamed", "IsClustered": True}])
def test_vm_keeps_its_role_when_the_query_for_its_id_failed(vm: Document) -> None:
    export = export_of(vm)
    del export["Groups"][0]["Resources"][0]["VmId"]
    assert [found.role.clustered for found in imported(export)[0].vms] == [True]


def test_vm_with_more_processors_than_the_other_host_neither_fails_over_nor_drains() -> None:
    lab, _ = imported(export_of(SQL | {"ProcessorCount": 48}))
    assert result_of(lab, "host HV1").verdict is Verdict.FAILS
    assert reasons(result_of(lab, "drain HV1").worst, VmFate.STRANDED) == {"SQL": "incompatible"}
    assert headroom_of(lab).margins[0].not_survived


@pytest.mark.parametrize("processors", [(64, 48), (64, 32, 64), (64, 64, 32)])
def test_vm_survives_if_another_host_has_enough_processors(processors: tuple[int, ...]) -> None:
    lab, _ = imported(export_of(SQL | {"ProcessorCount": 48}, processors=processors))
    assert result_of(lab, "host HV1").survives


@pytest.mark.parametrize(
    ("tie", "word", "survives"),
    [
        ({"AssignedDevices": 1}, "device", False),
        ({"ConfigurationLocation": r"C:\ProgramData"}, "configuration", False),
        ({"Disks": [r"D:\1.vhdx"]}, "disk", False),
        ({"SnapshotFileLocation": r"D:\Checkpoints"}, "checkpoints", True),
        ({"TpmEnabled": 1}, "certificates", True),
        ({"GpuPartitions": 1}, "GPU", True),
        ({"FibreChannelAdapters": 2}, "Fibre Channel", True),
        ({"Switches": ["lab"]}, "internal switch", True),
        ({"ConfigurationLocation": None}, "does not say", True),
    ],
)
def test_tie_to_a_host_is_named_next_to_the_verdict(tie: Document, word: str, survives: bool) -> None:
    result = result_of(imported(export_of(SQL | tie))[0], "host HV1")
    (assumption,) = (text for text in result.assumptions if "SQL" in text)
    assert word in assumption
    assert result.survives is survives


def test_priority_is_advised_for_the_large_vm_instead_of_moves() -> None:
    rows = ["name,memory GB", "Large,32", *(f"Small{number},8" for number in range(68))]
    lab = planned(rows, PlannedCluster(hosts=6, memory_mb=132 << 10))
    cases = [case("host HV1"), case("drain HV1")]
    advice = advise(lab, assess(lab, cases), lambda changed, _: assess(changed, cases))
    assert advice.steps[0].changes[0].cmdlets == ("(Get-ClusterGroup -Name 'Large').Priority = 3000",)
    assert [result.case for result in advice.steps[0].fixed] == cases


def test_processor_ratio_is_per_logical_processor() -> None:
    rows = ["name,memory GB,CPUs", *(f"VM{number},8,16" for number in range(8))]
    headroom = headroom_of(planned(rows, PlannedCluster(hosts=2, memory_mb=256 << 10, processors=32)))
    assert "2.0 virtual processors (vCPUs) per logical processor" in " ".join(notes(headroom))
    assert headroom.margins[0].as_json()["virtual_processors_per_logical_processor"] == 4


def test_planned_vm_that_is_wider_than_every_host_is_down_from_the_start() -> None:
    lab = planned(
        ["name,memory GB,CPUs", "Wide,8,48", "Web,8,32"], PlannedCluster(hosts=2, memory_mb=64 << 10, processors=32)
    )
    assert [vm.name for vm in assess(lab, []).already_down] == ["Wide"]


@pytest.mark.parametrize(
    ("clusters", "naming", "name"),
    [(("prod",), Naming.REAL, "Prod"), (("prod",), Naming.ANONYMOUS, "Cluster1"), ((), Naming.REAL, "PLANNED")],
)
def test_report_has_the_name_of_the_listed_cluster(clusters: tuple[str, ...], naming: Naming, name: str) -> None:
    rows = ["name,memory GB,cluster", "A,8,Prod", "B,8,Test"]
    lab = planned(rows, PlannedCluster(hosts=2, memory_mb=64 << 10, clusters=clusters), naming)
    assert assess(lab, []).cluster == name
