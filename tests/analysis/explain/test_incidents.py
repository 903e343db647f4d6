"""Incidents, the causes that are linked to them, and the background, in logs of several days."""

import json
from collections.abc import Iterable
from datetime import UTC, datetime, timedelta, timezone
from unittest.mock import Mock

import pytest
from click.testing import CliRunner, Result

from analysis.explain import background, report, wording
from analysis.explain import causes as rules
from analysis.explain.analyse import LogReport
from analysis.explain.cause import Confidence
from analysis.explain.schedule import schedule_of
from frontends.cli.lab.explain import explain
from tests.analysis.explain.inline_logs import causes, explained, log, lost

LEFT = "ERR   Cluster node 'HV-{}' was removed from the active failover cluster membership."
NO_QUORUM = "ERR   The Cluster service is shutting down because quorum was lost."
QUARANTINED = "ERR   Cluster node 'HV-2' has been quarantined."
PAUSED = "ERR   Cluster Shared Volume 'Volume2' ('Disk 2') has entered a paused state because of '{}'."
SNAPSHOT = PAUSED.format("STATUS_CLUSTER_CSV_AUTO_PAUSE_ERROR(c0130021)")
STALL = PAUSED.format("STATUS_IO_TIMEOUT(c00000b5)")
GONE = (
    "ERR   Cluster Shared Volume 'Volume2' ('Disk 2') is no longer accessible from this cluster node because of "
    "error '(1460)'."
)
VOLUME_LOST = (f"18 02:41:07 {STALL}", f"18 02:42:17 {GONE}")
QUORUM_LOST = (f"18 02:41:07 {LEFT.format(2)}", f"18 02:41:07 {NO_QUORUM}")
DNS = "ERR   Cluster network name resource 'Cluster Name' failed registration of one or more associated DNS name(s)."
RETRIED = "WARN  The IO operation at logical block address 0x1f00 for Disk 7 was retried."
UNKNOWN = "ERR   [API] Resource Widget not found, status = 5007"
NO_ACCOUNT = "WARN  [RES] Network Name <FILES>: Search for existing computer account failed. status 80072030"
FAILED = "ERR   Cluster resource '{0}' of type 'Generic Service' in clustered role '{0}' failed."
NO_MEMORY = "ERR   Live migration of 'Virtual Machine Test' failed. 'Test' could not initialize memory: (0x8007000E)."
ADAPTER = "INFO  Cluster has received notification that Adapter Uplink7 is now in a disconnected state."


def every(minutes: float, message: str, first: str = "01 00:10:00", last: str = "18 02:59:00") -> list[str]:
    """Return rows that repeat a message."""
    start, end = (datetime.fromisoformat(f"2024-05-{at}Z") for at in (first, last))
    period = timedelta(minutes=minutes)
    return [f"{start + count * period:%d %H:%M:%S} {message}" for count in range((end - start) // period + 1)]


def report_on(*rows: str) -> LogReport:
    return explained(log(1, *sorted(rows, key=lambda row: row[:11])))


def listed(found: LogReport) -> list[tuple[str, str]]:
    return [(f"{incident.start:%d %H:%M}", incident.title) for incident in found.incidents]


def run(rows: Iterable[str], *options: str) -> Result:
    lines = "".join(f"00000b1c.00000a0c::2024/05/{row[:2]}-{row[3:11]}.000 {row[12:]}\n" for row in rows)
    return CliRunner().invoke(explain, [*options, "-"], input=lines)


@pytest.mark.parametrize("at", ["02:29:07", "02:41:05"])
@pytest.mark.parametrize("warning", ["WARN  [DCM] filter snapflt found at unsafe altitude 389400", DNS, RETRIED])
def test_warning_without_a_mechanism_is_only_also_seen(at: str, warning: str) -> None:
    focus = report_on(f"18 {at} {warning}", *QUORUM_LOST).focus
    assert [cause.name for cause in focus.causes] == ["cut-off"]
    assert [cause.confidence for cause in focus.also_seen] == [Confidence.LIKELY]


def test_stated_failure_of_another_object_is_not_the_cause_of_lost_quorum() -> None:
    found = report_on(f"18 02:41:05 {NO_ACCOUNT}", *QUORUM_LOST)
    first, second = found.focus.causes
    assert (first.name, second.name, second.confidence) == ("cut-off", "account-missing", Confidence.LIKELY)
    assert "no line states that it is why HV-1 lost quorum" in second.doubt


@pytest.mark.parametrize(
    ("vm", "names"), [("Test", ["migration-failed"]), ("Test2", ["migration-failed", "resource-failed"])]
)
def test_failed_migration_explains_only_the_failure_of_its_own_vm(vm: str, names: list[str]) -> None:
    found = report_on(f"18 02:41:05 {NO_MEMORY}", f"18 02:41:06 {FAILED.format(vm)}")
    assert [cause.name for cause in found.focus.causes] == names


def test_witness_that_has_failed_for_days_is_named_when_quorum_is_lost() -> None:
    share = "ERR   [RES] File Share Witness <FSW>: Failed to arbitrate for \\\\fs1\\wit with 53"
    found = report_on(*every(15, share, "12 00:00:00"), *QUORUM_LOST)
    assert listed(found) == [("12 00:00", "the witness failed on HV-1"), ("18 02:41", "HV-1 lost quorum")]
    assert "The witness had failed at 2024-05-18 02:30:00" in found.focus.causes[0].text


def test_distant_unknown_error_does_not_make_a_planned_stop_unexplained() -> None:
    rows = (f"01 09:00:00 {UNKNOWN}", "10 09:00:00 INFO  [CS] Service Stopping...", *VOLUME_LOST)
    assert run(rows, "--incident", "1").exit_code == 0


def test_failures_of_many_vms_are_not_compared_in_pairs(monkeypatch: pytest.MonkeyPatch) -> None:
    """No failure here explains another, which is the worst case."""
    compare = Mock(wraps=rules._follows)
    monkeypatch.setattr(rules, "_follows", compare)
    messages = (
        message for vm in range(300) for message in (NO_MEMORY.replace("Test", f"A{vm}"), FAILED.format(f"B{vm}"))
    )
    assert len(report_on(*(f"18 02:41:05 {message}" for message in messages)).focus.causes) == 600
    assert 0 < compare.call_count <= 300 * 2 * rules.MAX_CANDIDATES


def test_disconnected_adapter_is_named_in_the_cause_and_the_advice() -> None:
    (cause,) = report_on(f"18 02:40:57 {ADAPTER}", *QUORUM_LOST).focus.causes
    assert ("Uplink7" in cause.text, "Uplink7" in cause.advice, cause.confidence) == (True, True, Confidence.LIKELY)


def test_adapter_is_not_linked_from_long_before_or_from_an_uninvolved_node() -> None:
    assert "Uplink7" not in report_on(f"18 02:30:00 {ADAPTER}", *QUORUM_LOST).focus.causes[0].text
    bystander = log(3, f"18 02:40:57 {ADAPTER}", f"18 02:41:30 {DNS}")
    assert "Uplink7" not in explained(log(1, *QUORUM_LOST), bystander).focus.causes[0].text


def test_recurring_error_joins_no_incidents() -> None:
    found = report_on(*every(15, DNS), f"11 11:00:00 {NO_MEMORY}", *VOLUME_LOST)
    assert listed(found) == [("11 11:00", "the migration of Test failed"), ("18 02:41", "Volume2 became inaccessible")]
    assert ([cause.name for cause in found.focus.causes], found.focus.also_seen) == (["volume-lost"], [])
    assert [(summary.count, summary.schedule.text) for summary in background.summarise(found)] == [
        (1644, "every 15 minutes")
    ]


def test_nightly_pause_is_reported_once_with_its_schedule() -> None:
    lines = [*report.text_lines(report_on(*every(24 * 60, SNAPSHOT, "01 23:04:00"), *VOLUME_LOST))]
    (line,) = (line for line in lines if "AUTO_PAUSE" in line)
    assert line.startswith("  17 times, every night at 23:04: Volume2 paused")


def test_background_lowers_confidence_only_if_its_rate_rose() -> None:
    rows = (*every(15, UNKNOWN), f"18 02:41:00 {NO_ACCOUNT}")
    steady = report_on(*rows).focus
    assert (steady.causes[0].confidence, steady.rate_changes) == (Confidence.CERTAIN, [])
    risen = report_on(*rows, *every(1, UNKNOWN, "18 02:20:30", "18 02:41:00")).focus
    assert risen.causes[0].confidence is Confidence.LIKELY
    assert "5 minutes before the incident, normally up to 1" in wording.rate_change(risen.rate_changes[0])


def test_warning_that_began_before_the_incident_is_linked_and_one_that_was_always_there_is_not() -> None:
    began = report_on(*every(60, DNS), *every(3, RETRIED, "18 00:40:00", "18 02:41:00"), *VOLUME_LOST).focus
    assert "retry disk I/O" in began.causes[0].text
    assert "first logged 121 min before" in wording.rate_change(began.rate_changes[0])
    always = report_on(*every(3, RETRIED, "14 00:01:00"), *VOLUME_LOST).focus
    assert "retry disk I/O" not in always.causes[0].text


def test_repeated_incidents_share_a_row_that_names_their_pattern() -> None:
    found = report_on(*every(24 * 60, LEFT.format(3), "01 02:00:00"))
    assert found.chosen is found.incidents[17]
    (row,) = (line for line in report.text_lines(found) if line.startswith(("> ", "  17 ")))
    assert row == "> 18  2024-05-18 02:00  HV-3 left the cluster (node-died; 18 times, every night at 02:00)"
    assert sum("HV-3 left the cluster (" in line for line in report.text_lines(found, full=True)) == 18


def test_role_that_keeps_failing_is_one_incident_from_its_first_failure() -> None:
    """It fails in the same second as the volume, and again afterwards."""
    found = report_on(*every(15, FAILED.format("Old"), "05 00:11:07"), *VOLUME_LOST)
    assert listed(found) == [("05 00:11", "Old failed"), ("18 02:41", "Volume2 became inaccessible")]
    assert found.chosen is found.incidents[1]
    assert found.incidents[0].repeats is not None
    assert found.incidents[0].repeats.text == "1260 times, every 15 minutes"


def test_stall_that_is_chronic_still_belongs_to_the_loss_of_its_volume() -> None:
    found = report_on(*every(60, STALL, "10 00:41:07"), VOLUME_LOST[1])
    assert listed(found) == [("10 00:41", "Volume2 paused"), ("18 02:41", "Volume2 became inaccessible")]


@pytest.mark.parametrize(
    "later",
    [
        [f"18 09:00:00 {NO_MEMORY}"],
        ["18 09:00:00 INFO  [CS] Service Stopping..."],
        every(24 * 60, FAILED.format("Report"), "12 04:00:00", "18 04:00:00"),
    ],
    ids=["migration", "planned stop", "nightly failure"],
)
def test_later_minor_or_routine_incident_does_not_replace_the_outage(later: list[str]) -> None:
    assert report_on(*VOLUME_LOST, *later).focus.causes[0].name == "volume-lost"


@pytest.mark.parametrize(("at", "cause"), [("02:55:00", "cut-off"), ("05:00:00", "resource-failed")])
def test_failure_soon_after_a_node_loss_does_not_replace_it(at: str, cause: str) -> None:
    found = report_on(*QUORUM_LOST, f"18 {at} {FAILED.format('Shop')}")
    assert (len(found.incidents), found.focus.causes[0].name) == (2, cause)


@pytest.mark.parametrize("second", ["03:14:50", "02:47:00"])
def test_two_losses_of_quorum_are_two_incidents(second: str) -> None:
    """HV-2 is cut off first, while HV-1 carries on. The quarantine counts both departures but does not join them."""
    one = log(
        1,
        f"18 02:41:08 {LEFT.format(2)}",
        *(f"18 {second} {message}" for message in (LEFT.format(2), LEFT.format(3), NO_QUORUM)),
        *(f"18 03:35:00 {message}" for message in (LEFT.format(2), QUARANTINED)),
    )
    found = explained(one, log(2, f"18 02:41:07 {LEFT.format(1)}", f"18 02:41:07 {NO_QUORUM}"))
    assert listed(found) == [
        ("18 02:41", "HV-2 lost quorum"),
        (f"18 {second[:5]}", "HV-1 lost quorum"),
        ("18 03:35", "HV-2 was quarantined"),
    ]
    assert [[cause.lost for cause in incident.causes] for incident in found.incidents] == [
        [("HV-2",)],
        [("HV-1",)],
        [("HV-2",)],
    ]


def test_refused_join_belongs_to_the_quarantine_before_it() -> None:
    leaves = (f"18 {at}:00 {LEFT.format(2)}" for at in ("08:45", "09:10", "09:40"))
    found = report_on(*leaves, f"18 09:40:00 {QUARANTINED}", f"18 10:20:00 {QUARANTINED}")
    assert listed(found)[2:] == [("18 09:40", "HV-2 was quarantined")]
    assert [f"{cause.started_at:%H:%M}" for cause in found.focus.causes] == ["09:40"]


@pytest.mark.parametrize("message", [LEFT.format(1), "WARN  [NETWORK] Lost connection to node hv-1"])
def test_log_that_reports_the_loss_of_its_own_node_is_left_unnamed(message: str) -> None:
    found = report_on(f"18 02:41:07 {message}", f"18 02:41:07 {NO_QUORUM}")
    assert found.focus.causes[0].lost == ("this node",)
    assert any("may mix" in note for note in wording.notes(found))


def test_node_that_logs_its_own_isolation_keeps_its_name() -> None:
    found = report_on("18 02:41:07 ERR   Cluster node 'HV-1' has entered the isolated state.", *QUORUM_LOST)
    assert found.focus.causes[0].text.startswith("HV-1 lost contact with HV-2.")


def test_old_shutdown_does_not_hide_a_later_loss_if_the_return_was_not_logged() -> None:
    graceful = "INFO  [CORE] Graceful shutdown reported by node HV-2, reason ServiceShutdown"
    found = report_on(f"01 03:00:00 {graceful}", f"01 03:00:01 {LEFT.format(2)}", f"18 02:41:07 {LEFT.format(2)}")
    assert listed(found) == [("01 03:00", "HV-2 stopped on request"), ("18 02:41", "HV-2 left the cluster")]


def test_crash_that_a_node_logs_when_it_restarts_belongs_to_its_departure() -> None:
    crashed = "ERR   The system has rebooted without cleanly shutting down first."
    joined = "INFO  This node has successfully joined the failover cluster 'C'."
    one = log(1, f"18 02:41:07 {LEFT.format(2)}", f"18 04:00:00 {DNS}")
    (incident,) = explained(one, log(2, f"18 03:10:00 {crashed}", f"18 03:12:00 {joined}")).incidents
    assert incident.recovered is not None
    assert (f"{incident.start:%H:%M}", f"{incident.recovered:%H:%M}") == ("02:41", "03:12")


def test_quorum_is_that_of_the_chosen_incident() -> None:
    rows = (f"10 02:41:07 {NO_QUORUM}", *VOLUME_LOST)
    assert "Quorum: unknown" in run(rows).output
    assert "Quorum: lost" in run(rows, "--incident", "1").output


def test_failover_without_a_reason_is_an_incident_without_a_cause() -> None:
    moved = "INFO  [RCM] move of group Shop from HV-1(1) to HV-2(2) of type MoveType::Failover is about to succeed"
    result = run([f"10 02:41:07 {lost(3, '1 2')}", f"18 02:41:07 {moved}"])
    assert result.exit_code == 1
    assert "Shop failed over (no cause found)" in result.output


def test_advice_names_a_schedule_only_if_the_log_shows_one() -> None:
    stop = "INFO  [CS] Service Stopping..."
    assert "policy" not in causes(log(1, f"01 10:00:00 {stop}"))[0].advice
    assert "policy" not in run([f"0{day} 1{day}:00:00 {stop}" for day in (1, 2, 7)]).output
    assert "Look for a job or policy with this schedule" in run(every(90, stop, "18 00:00:00", "18 09:00:00")).output


@pytest.mark.parametrize(
    ("options", "titles"),
    [
        (("--since", "2024-05-18 02:00"), ["Volume2 became inaccessible"]),
        (("--since", "2024-05-10 14:10"), ["Volume2 became inaccessible"]),
        (("--until", "2024-05-17"), ["HV-3 left the cluster"]),
    ],
)
def test_period_limits_the_incidents(options: tuple[str, str], titles: list[str]) -> None:
    rows = (f"10 14:07:00 {LEFT.format(3)}", *VOLUME_LOST)
    (document,) = json.loads(run(rows, "--json", *options).stdout)
    assert [incident["title"] for incident in document["incidents"]] == titles
    assert ("HV-3" in run(rows, *options).output) == ("--until" in options)


@pytest.mark.parametrize("later", [VOLUME_LOST, [f"18 02:41:07 {DNS}"]])
def test_incident_just_before_the_period_is_not_in_the_timeline(later: list[str]) -> None:
    """The reader keeps a margin around the period."""
    output = run([f"18 02:35:00 {LEFT.format(3)}", *later], "--since", "2024-05-18 02:40", "--all").output
    assert ("Timeline" in output, "HV-3" in output) == (True, False)


def test_incident_is_chosen_by_its_number() -> None:
    rows = (f"10 14:07:00 {LEFT.format(3)}", *VOLUME_LOST)
    (document,) = json.loads(run(rows, "--json", "--incident", "1").stdout)
    assert (document["chosen"], document["causes"][0]["lost"]) == (1, ["HV-3"])
    assert "there is no incident 3: these logs have 2" in str(run(rows, "--incident", "3").exception)


@pytest.mark.parametrize(
    ("hours", "text"),
    [
        ([0, 0.25, 0.5, 0.75], "every 15 minutes"),
        ([0, 1.5, 3, 4.5], "every 90 minutes"),
        ([0, 6, 12, 24, 30, 36], "every 6 hours"),
        ([1, 25, 49, 73], "every night at 02:00"),
        ([22.9, 47.1, 71, 94.8], "every night at about 23:54"),
        ([11, 11.2, 11.5, 35, 35.3, 59, 59.1], "every day at 12:00"),
        ([1, 169, 337], "every Monday at 02:00"),
        ([1 + 24 * day for day in range(19) if day % 7 < 5], "every weekday at 02:00"),
        ([1, 25, 121, 217], "on 4 of 10 nights at 02:00"),
        ([0, 7, 50, 72], "irregularly, on average every day"),
        ([0, 24], ""),
    ],
)
def test_schedule_is_named_in_local_time(hours: list[float], text: str) -> None:
    monday = datetime(2024, 5, 6, tzinfo=UTC)
    times = [monday + timedelta(minutes=round(60 * hour)) for hour in hours]
    assert schedule_of(times, timezone(timedelta(hours=1))).text == text
