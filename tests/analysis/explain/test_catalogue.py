"""The event catalogue and the decoding of error codes."""

import re

import pytest

from analysis.explain.cause import WARNINGS
from analysis.explain.causes import EXPLAINS
from analysis.explain.logs import catalogue, codes
from analysis.explain.logs.case import build_case, recognise
from analysis.explain.logs.events import Kind, LogEvent
from analysis.explain.logs.records import UNTIMED, Line, Log
from tests.analysis.explain.inline_logs import explained, log

CLUSTERING = "Microsoft-Windows-FailoverClustering"


def record(number: int, text: str = "", provider: str = CLUSTERING, **data: str) -> Line:
    return Line(1, UNTIMED.replace(year=2024), "ERR", "", text, provider=provider, event_id=number, data=data)


def recognised(line: Line) -> LogEvent:
    event = recognise(line)
    assert event is not None
    return event


def test_every_event_is_recognised_by_id_and_by_each_text() -> None:
    """No entry shadows another, and a report can be written even if the event has no values."""
    for entry in catalogue.ENTRIES:
        for number in () if entry.contains else entry.ids:
            line = record(number, provider=entry.provider)
            assert recognised(line).ids == (number,)
            explained(build_case(Log("x.evtx", lines=[line], is_export=True)))
        for template in entry.text:
            text = re.sub(r"\{\w+\}", "X", template).replace("...", "")
            event = recognised(Line(1, None, "", "", text))
            assert (event.statement.name if event.statement else event.kind.name) == (entry.cause or entry.kind), text
            explained(log(1, f"01 10:00:00 ERR   {text}"))


def test_failure_of_a_resource_follows_from_each_cause_that_names_one() -> None:
    """Otherwise event 1069 would be reported as a second cause. A background fault explains no failure."""
    named = {entry.cause for entry in catalogue.ENTRIES if entry.cause and "{resource}" in entry.meaning}
    assert {name for name in named - WARNINGS if "resource-failed" not in EXPLAINS.get(name, ())} == set()


@pytest.mark.parametrize(
    ("provider", "is_known"),
    [("FailoverClustering", True), (CLUSTERING[:34], True), (f"{CLUSTERING}-Manager", False), ("Other", False)],
)
def test_id_counts_only_with_its_provider(provider: str, is_known: bool) -> None:
    """Some tools shorten the name."""
    assert (recognise(record(1177, provider=provider)) is not None) == is_known


def test_service_failure_counts_only_for_the_cluster_service() -> None:
    """Every service shares event 7031."""
    assert recognise(record(7031, provider="Service Control Manager", param1="Print Spooler")) is None
    assert recognised(record(7031, provider="Service Control Manager", param1="Cluster Service")).statement


@pytest.mark.parametrize(
    "line",
    [
        record(1069, ResourceGroup="Ledger", ResourceName="Disk 7"),
        record(1069, param1="Disk 7", param2="Ledger", param3="Physical Disk"),
        record(1069, 'Fehler in der Clusterressource "Disk 7" des Typs "Physical Disk" in der Clusterrolle "Ledger".'),
        record(1069, "群集角色“Ledger”中类型为“Physical Disk”的群集资源“Disk 7”失败。"),
    ],
)
def test_values_are_taken_by_name(line: Line) -> None:
    """Their order in the data or in a translation does not matter."""
    about = recognised(line).about
    assert (about["resource"], about["group"]) == ("Disk 7", "Ledger")


def test_removed_disk_is_named_by_its_number() -> None:
    """The first value of a driver's event is the device path."""
    assert recognised(record(157, provider="disk", param1=r"\Device\Harddisk4\DR9", param2="4")).about["disk"] == "4"


@pytest.mark.parametrize(
    ("text", "number", "cause"),
    [
        (r"The driver detected a controller error on \Device\Harddisk2\DR2.", 11, "storage-errors"),
        (r"Reset to device, \Device\RaidPort3, was issued.", 129, "storage-errors"),
        (r"A fail-over on \Device\MPIODisk3 occurred.", 16, "storage-errors"),
        (
            "A fail-over on X was attempted, however the attempt failed. The devices will be removed.",
            22,
            "storage-lost",
        ),
        (r"'Shop' is about to run out of disk space on 'V:\'.", 16050, "volume-low"),
        (r"'Shop' has been paused because it has run out of disk space on 'V:\'.", 16060, "volume-full"),
    ],
)
def test_similar_events_are_distinguished_by_their_text(text: str, number: int, cause: str) -> None:
    """A failed path is not a lost disk, and a warning about free space is not a paused VM."""
    event = recognised(Line(1, None, "", "", text))
    assert event.statement is not None
    assert (event.ids, event.statement.name) == ((number,), cause)


@pytest.mark.parametrize(("state", "cause"), [("disconnected", "adapter-disconnected"), ("connected", None)])
def test_adapter_event_is_a_cause_only_if_disconnected(state: str, cause: str | None) -> None:
    """Event 1651 has two messages."""
    text = f"Cluster has received notification that Adapter Uplink 7 is now in a {state} state."
    for line in (record(1651, text), Line(1, None, "INFO", "", text)):
        event = recognised(line)
        assert (event.about["adapter"], event.statement and event.statement.name) == ("Uplink 7", cause)


def test_adapter_event_without_its_message_is_neither_a_cause_nor_hidden() -> None:
    event = recognised(record(1651, AdapterName="Uplink 7"))
    assert (event.kind, event.about["adapter"]) == (Kind.NOTE, "Uplink 7")


@pytest.mark.parametrize(("rest", "number"), [(". It failed.", 1672), (" by 'its peers' and cannot join.", 1675)])
def test_refused_join_and_quarantine_differ_in_their_text(rest: str, number: int) -> None:
    assert recognised(Line(1, None, "", "", f"Cluster node 'HV-2' has been quarantined{rest}")).ids == (number,)


def test_adapter_reset_is_recognised_under_any_driver_name() -> None:
    """Other providers use the same id for unrelated events."""
    assert recognised(record(129, provider="acmehba", param1=r"\Device\RaidPort1")).ids == (129,)
    assert recognise(record(129, "No time source was found.", provider="Time-Service")) is None


def test_values_of_an_unknown_language_are_not_guessed() -> None:
    """The event's own text is shown instead."""
    event = recognised(record(1069, "'Ledger' kümelenmiş 'Physical Disk' türündeki 'Disk 7' başarısız."))
    assert event.about["resource"] == "a resource"
    assert "'Disk 7'" in event.description


@pytest.mark.parametrize(
    ("status", "description"),
    [
        ("(1460)", "1460, timed out"),
        ("0xe", "0xe, not enough memory"),
        ("2147942405", "2147942405, access denied"),
        ("-2147024891", "-2147024891, access denied"),
        ("c0000225", "c0000225, STATUS_NOT_FOUND"),
        ("0x80090327", "0x80090327, SEC_E_CERT_UNKNOWN"),
        ("STATUS_NOT_FOUND(c0000225)", "STATUS_NOT_FOUND(c0000225)"),
        ("64999", "64999"),
    ],
)
def test_codes_are_decoded_in_every_notation(status: str, description: str) -> None:
    """Win32 codes, HRESULTs and NTSTATUS values are written in decimal or hexadecimal."""
    assert codes.describe(status) == description


def test_other_numbers_are_not_taken_for_codes() -> None:
    """Counts, dates, GUIDs and success are no errors."""
    assert codes.in_text("Disk 5 (c0ffee12-0000) gen(3) result 0, last error 2024/05/01, status 21.") == ["21"]
