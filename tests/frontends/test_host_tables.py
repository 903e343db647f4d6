"""The tables that describe a host, on a snapshot that is written by hand."""

from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest

from frontends.api.windows import cim, updates
from frontends.api.windows.errors import INVALID_NAMESPACE, INVALID_QUERY
from frontends.api.windows.host import classes, counters, entries, events, registry, software
from frontends.api.windows.view import WindowsView
from frontends.powershell import build, table
from model.cluster.properties import PROFILES
from model.cluster.vocabulary import FencingToken, NodeId
from model.errors import NOT_EMULATED, Exit, Failure
from model.formats.toml_reader import Report, Table
from model.history.recorded import RecordedFact
from model.lab import cim_schema, lab_file
from model.lab.windows import ESSENTIAL_SERVICES, WINDOWS_KEYS, read_windows
from model.status import view as status
from model.values import replace
from orchestrator.driver import host_data
from orchestrator.driver.host_data import HostData
from orchestrator.driver.state import Unreadable
from orchestrator.observe.snapshot import Snapshot
from tests.frontends.difference_cases import PRIVATE_RUNS
from tests.repo import tree

LAB = """
cluster = { name = "C", profile = "PROFILE" }
node = [{ name = "HV1", memory_mb = 8192, memory_reserve_mb = 1024, processors = 4 }, { name = "HV2" }]
lun = [{ id = 1, size = "16 MiB" }]
vm = [{ name = "Web", lun = 1, memory_mb = 2048, processors = 2, processor_load = 100, network = "LAN" }]
[windows]
"""
SOFTWARE = "HKEY_LOCAL_MACHINE\\SOFTWARE"


def fact(kind: str, at_us: int, reason: str = "", **about: str) -> RecordedFact:
    return RecordedFact(NodeId(1), at_us, at_us, at_us, kind, reason, "", about=about)


def host(windows: str = "", *, node: int = 1, profile: str = "ws2022") -> WindowsView:
    """Return a host of a lab with this `[windows]` table. HV1 started at 10 us, and runs the VM."""
    lab = lab_file.parse(LAB.replace("PROFILE", profile) + windows)
    replies = {NodeId(1): status.View(NodeId(1), runs=(status.RunView("Web", FencingToken(1)),))}
    live = SimpleNamespace(
        driver=SimpleNamespace(host_data=HostData(lambda: lab.windows)),
        fact_log=SimpleNamespace(origin_us=10, facts=[fact("SERVICE_STARTED", 10)]),
    )
    return WindowsView(cast("Any", live), Snapshot(lab.definition("1"), replies), NodeId(node))


def query(view: WindowsView, text: str, namespace: str = "root/cimv2") -> list[dict[str, Any]]:
    return cim.Namespace(namespace, view).query(text)


def failure(call: Any, *arguments: object) -> Failure:
    with pytest.raises(Failure) as raised:
        call(*arguments)
    return raised.value


def service(view: WindowsView, name: str) -> dict[str, Any]:
    """Return a service as the next request sees it."""
    return next(service for service in software.services(replace(view)) if service["Name"] == name)


def test_built_in_entries_are_valid_in_a_lab_file() -> None:
    releases = {
        name: entries_of_kind for name, entries_of_kind in entries.built_in().items() if not name.startswith("other_")
    }
    assert set(releases) <= set(PROFILES)
    for release in releases.values():
        report = Report()
        assert read_windows(Table(report, (), release, WINDOWS_KEYS), ()) == release
        assert not report.problems
    names = {service["Name"] for service in software.services(host())}
    assert names >= set(ESSENTIAL_SERVICES)
    assert not names & set(entries.built_in()["other_services"].split())


def test_every_class_has_instances_with_only_its_real_properties() -> None:
    view, known = host(), cim_schema.classes()
    assert set(cim.ROWS) == {cim_class.name for cim_class in known.values()}
    for host_class in (one for one in known.values() if not one.name.startswith("MSCluster_")):
        for row in cim.Namespace(host_class.namespace, view).instances(host_class.name):
            assert host_class.key in row
            assert {name for name in row if name[0].isupper()} <= set(host_class.properties.values())


def test_every_filter_of_a_table_cmdlet_is_a_property_of_its_class() -> None:
    """These cmdlets have no code. The other parameters name hosts or take instances, or have code after all."""
    others = set()
    for module in table.read_modules(build.SOURCES):
        for name, entry in module.section("cmdlets").items():
            known = cim_schema.classes().get(entry.get("output", "").lower())
            if known and entry.get("base", module.table.get("base")).endswith("TableCmdlet"):
                found = {
                    key
                    for key, parameter in module.parameters(name).items()
                    if parameter.support is table.Support.EMULATED
                }
                others |= found - set(known.properties.values())
    assert others == {"CimSession", "ComputerName", "Disk", "Partition", "Volume", "FilePath", "Id"}


def test_reference_names_every_class_counter_and_log() -> None:
    page = (tree.ROOT / "docs/reference/hosts.md").read_text()
    names = [name.partition("_")[2].removeprefix("PerfFormattedData_") for name in cim.ROWS]
    names += [name for title, source in counters.SOURCES.items() for name in (title, *source.counters)]
    names += [log["LogName"] for log in events.event_logs(host())]
    assert [name for name in names if f"`{name}`" not in page] == []


def test_lab_file_changes_all_instances_or_one_or_adds_one() -> None:
    windows = """cim = [
      { class = "MSFT_NetAdapter", properties = { DriverVersion = "1" } },
      { class = "MSFT_NetAdapter", properties = { name = "lan", DriverVersion = "2" }, nodes = ["HV1"] },
      { class = "MSFT_NetAdapter", properties = { Name = "USB", DriverVersion = "3" }, nodes = ["HV1"] },
    ]"""
    for node, versions in ((1, "11213"), (2, "1111")):
        found = query(host(windows, node=node), "SELECT DriverVersion FROM MSFT_NetAdapter", "ROOT\\standardcimv2")
        assert "".join(row["DriverVersion"] for row in found) == versions


def test_lab_file_adds_classes_and_namespaces() -> None:
    view = host("""cim = [
      { class = "Fan", namespace = 'root\\Contoso', properties = { Name = "A", Speed = 1.5 } },
      { class = "Fan", namespace = "root/contoso", properties = { Name = "B", Speed = 3 } },
      { class = "Fan" },
    ]""")
    assert [row["Name"] for row in query(view, "SELECT * FROM fan WHERE Speed < 2", "root/Contoso")] == ["A"]
    assert query(view, "SELECT * FROM Fan") == []


@pytest.mark.parametrize(
    ("text", "namespace", "code", "remedy"),
    [
        ("SELECT * FROM Win32_Fan", "root/cimv2", NOT_EMULATED, "[[windows.cim]]"),
        ("SELECT * FROM Win32_Tpm", "root/cimv2/Security/MicrosoftTpm", NOT_EMULATED, "[[windows.cim]]"),
        ("SELECT * FROM CCM_ClientUtilities", "root/ccm/ClientSDK", INVALID_NAMESPACE, "[[windows.cim]]"),
        ("SELECT ReleaseDate FROM Win32_BIOS", "root/cimv2", NOT_EMULATED, "[[windows.cim]]"),
        ("SELECT Colour FROM Win32_BIOS", "root/cimv2", INVALID_QUERY, ""),
        ("SELECT NumberOfCores FROM Win32_Processor", "root/cimv2", NOT_EMULATED, "`processors` for HV2"),
        ("SELECT * FROM Win32_PerfFormattedData_PerfOS_Memory", "root/cimv2", NOT_EMULATED, "`memory_mb` for HV2"),
        ("SELECT * FROM Win32_Service WHERE Name = 'sppsvc'", "root/cimv2", NOT_EMULATED, "[[windows.service]]"),
    ],
)
def test_what_only_windows_has_is_not_emulated(text: str, namespace: str, code: str, remedy: str) -> None:
    found = failure(query, host(node=2), text, namespace)
    assert found.code == code
    assert remedy in found.remedy


def test_association_that_the_lab_lacks_is_an_error_and_not_an_empty_list() -> None:
    start = "ASSOCIATORS OF {Msvm_VirtualSystemManagementService.Name='vmms'}"
    for text in (start, f"{start} WHERE ResultClass = Msvm_ComputerSystem"):
        assert failure(query, host(), text, "root/virtualization/v2").code == NOT_EMULATED


def test_wmi_has_numbers_where_cmdlets_show_text() -> None:
    namespace = cim.Namespace("root/Microsoft/Windows/Storage", host())
    assert namespace.instances("MSFT_Disk")[0]["PartitionStyle"] == "GPT"
    assert namespace.query("SELECT * FROM MSFT_Disk")[0]["PartitionStyle"] == 2


@pytest.mark.parametrize(("windows", "size", "free"), [("", 128, 96), ('system_drive_size = "40 GiB"', 40, 30)])
def test_system_drive_has_the_size_of_the_lab_file(windows: str, size: int, free: int) -> None:
    (disk,) = query(host(windows), "SELECT * FROM Win32_LogicalDisk")
    assert (disk["DeviceID"], disk["Size"], disk["FreeSpace"]) == ("C:", size << 30, free << 30)


@pytest.mark.parametrize(
    ("path", "values"),
    [
        (r"\memory\available mbytes", {"": 5120}),
        (r"\Memory\% Committed Bytes In Use", {"": 37.5}),
        (r"\Hyper-V Hypervisor Logical Processor(_total)\% Total Run Time", {"_total": 25}),
        (r"\Hyper-V Hypervisor Virtual Processor(Web:*)\% Guest Run Time", {"web:hv vp 0": 50, "web:hv vp 1": 50}),
        (r"\Processor(_Total)\% Processor Time", {"_total": 0}),
        (r"\Hyper-V Hypervisor\Virtual Processors", {"": 6}),
        (r"\Hyper-V VM Vid Partition(*)\Physical Pages Allocated", {"web": 524288, "_total": 524288}),
        (r"\LogicalDisk(*)\% Free Space", {"c:": 5, "_total": 75}),
        (r"\PhysicalDisk(*)\Disk Reads/sec", {"0 c:": 1.5}),
    ],
)
def test_counters_follow_the_vms_and_the_lab_file(path: str, values: dict[str, float]) -> None:
    view = host(r"""counter = [
      { path = '\logicaldisk(c:)\% free space', value = 5 },
      { path = '\PhysicalDisk(0 C:)\Disk Reads/sec', value = 1.5 },
    ]""")
    assert {sample["InstanceName"]: sample["CookedValue"] for sample in counters.samples(view, path)} == values


def test_missing_counter_differs_from_missing_instance() -> None:
    assert "[[windows.counter]]" in failure(counters.samples, host(), r"\Memory\Pages/sec").remedy
    assert "`memory_mb`" in failure(counters.samples, host(node=2), r"\Memory\Available MBytes").remedy
    assert failure(counters.samples, host(), r"\Hyper-V Dynamic Memory VM(SQL)\Physical Memory").code == "no-instance"
    assert failure(counters.samples, host(), "Memory").status is Exit.USAGE


def test_services_depend_on_the_release() -> None:
    def names(profile: str) -> set[str]:
        return {service["Name"] for service in software.services(host(profile=profile))}

    assert "vmcompute" in names("ws2016") - names("ws2012r2")
    assert software.missing_service(host(), "SPPSVC").code == NOT_EMULATED
    assert software.missing_service(host(), "BackupAgent").status is Exit.NOT_FOUND


def test_restart_keeps_the_startup_type_of_a_service_but_not_its_status() -> None:
    view = host()
    software.change_service(view, service(view, "Spooler"), software.STOPPED, None)
    software.change_service(view, service(view, "W32Time"), None, 4)
    assert [service(view, name)["Status"] for name in ("Spooler", "W32Time")] == [software.STOPPED, software.RUNNING]
    assert service(replace(view, node=NodeId(2)), "Spooler")["Status"] == software.RUNNING
    view.lab.fact_log.facts.append(fact("SERVICE_STARTED", 2**62))
    assert [service(view, name)["Status"] for name in ("Spooler", "W32Time")] == [software.RUNNING, software.STOPPED]
    assert failure(software.change_service, view, service(view, "W32Time"), software.RUNNING, None).code == "disabled"
    assert failure(software.change_service, view, service(view, "WinRM"), software.STOPPED, None).code == NOT_EMULATED


def test_system_log_tells_a_crash_from_a_shutdown_and_from_a_service_restart() -> None:
    view = host('event = [{ log = "system", source = "disk", id = 153, age_s = 1 }]')
    view.lab.fact_log.facts += [
        fact("SERVICE_STOPPED", 20, "an operator stopped it", code="service-only"),
        fact("SERVICE_STARTED", 30),
        fact("SERVICE_STOPPED", 40, "its host is shutting down", code="host-shutdown"),
        fact("SERVICE_STARTED", 50),
        fact("SERVICE_STARTED", 60),
    ]
    found = events.events(view)[::-1]
    expected = [153, 6005, 7036, 7036, 7036, 7036, 1074, 6006, 6005, 7036, 41, 6008, 6005, 7036]
    assert [(event["RecordId"], event["Id"]) for event in found] == list(enumerate(expected, 1))
    assert entries.boot_us(view) == 60


def test_oldest_events_make_room_but_other_changes_are_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(entries, "MAX_CHANGES", 2)
    view = host()
    for number in (1, 2, 3):
        entries.add(view, "event", {"log": "App", "source": "S", "id": number})
        entries.add(view, "log", {"name": f"Log{number % 2}"})
    assert [event["Id"] for event in events.events(view) if event["LogName"] == "App"] == [3, 2]
    assert failure(entries.add, view, "log", {"name": "Log2"}).status is Exit.REFUSED
    assert failure(entries.add, view, "event", {"log": "App"}).status is Exit.USAGE


def test_registry_knows_which_keys_are_complete() -> None:
    view = host(r"registry = [{ key = 'HKLM:\software\Contoso\Agent', values = { Port = 1, Old = 'x' } }]")
    registry.change(view, {"key": rf"{SOFTWARE}\contoso\agent", "values": {"PORT": 2}, "absent_values": ["old"]})
    keys = {key["Name"].removeprefix(SOFTWARE): key for key in registry.keys(replace(view))}
    assert keys[r"\Contoso\Agent"]["values"] == {"PORT": 2}
    assert [keys[name]["complete"] for name in ("", r"\Contoso", r"\Microsoft")] == [True, True, False]
    assert keys[r"\Microsoft\Windows NT\CurrentVersion"]["values"]["CurrentBuild"] == "20348"
    registry.change(view, {"key": rf"{SOFTWARE}\Contoso", "absent": True})
    assert [key["absent"] for key in registry.keys(replace(view)) if "Contoso" in key["Name"]] == [True]


@pytest.mark.parametrize(
    "change",
    [{"key": r"HKLM\SYSTEM", "absent": True}, {"key": r"HKLM\Cluster", "values": {"clustername": "Other"}}],
)
def test_registry_values_that_follow_the_lab_cannot_be_changed(change: dict[str, Any]) -> None:
    assert failure(registry.change, host(), change).code == NOT_EMULATED


def test_every_collection_works_on_a_host_without_sizes() -> None:
    for rows in classes.COLLECTIONS.values():
        assert rows(host('log = [{ name = "A" }]\nevent = [{ log = "A", source = "S", id = 1 }]', node=2))


def test_stored_data_is_shared_between_processes_and_damage_is_an_error(tmp_path: Path) -> None:
    host_data.save(tmp_path, {"processor_mhz": 1})
    with HostData.stored(tmp_path).changing() as changes:
        changes["log"] = [{"name": "A"}]
    other = HostData.stored(tmp_path)
    assert (other.declared(), other.changes()) == ({"processor_mhz": 1}, {"log": [{"name": "A"}]})
    host_data.save(tmp_path, {})
    assert other.declared() == {}
    (tmp_path / host_data.CHANGES).write_text("{")
    with pytest.raises(Unreadable):
        other.changes()


def test_script_learns_that_updates_of_other_processes_are_unknown_without_a_lab_folder(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    reported: list[str] = []
    monkeypatch.setattr(updates, "report_difference", lambda name, _subject: reported.append(name))
    view = host()
    updates.cau_runs(view)
    monkeypatch.setattr(view.lab.driver, "host_data", HostData.stored(tmp_path))
    updates.cau_runs(view)
    assert reported == [PRIVATE_RUNS]
