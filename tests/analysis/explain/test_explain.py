"""`hvc explain` on sample logs that are modelled on real incidents, with invented names."""

import json
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

import pytest

from analysis.explain import html_report, report
from analysis.explain.analyse import LogReport, analyse
from analysis.explain.document import as_document
from analysis.explain.logs.case import Case, read
from analysis.explain.quorum import quorum
from model.errors import Failure
from tests.analysis.explain.inline_logs import causes, read_lines

LOGS = Path(__file__).with_name("logs")


@dataclass(frozen=True)
class Expected:
    """The expected result for one log. The cause's text must contain all of `contains` and none of `excludes`."""

    cause: str
    node: str
    lost: str
    quorum: str
    event_ids: tuple[int, ...]
    contains: tuple[str, ...]
    excludes: tuple[str, ...] = ()
    groups: tuple[str, ...] = ()


EXPECTED = {
    "csv-paused-then-lost": Expected(
        "volume-lost", "HV-03", "", "unknown", (5120, 5142), ("the volume's owner", "Volume2"), ("its storage",)
    ),
    "disk-reserved-by-stranger": Expected(
        "disk-held", "DB-02", "", "not reached", (1069, 1573), ("170", "another host", "node 1"), ("258", "5038")
    ),
    "file-in-root-starts-chkdsk": Expected(
        "file-refused", "this node", "", "unknown", (1066,), ("readme.txt", "is checked"), ("damaged",)
    ),
    "heartbeat-port-blocked": Expected(
        "cannot-join", "node 3", "", "unknown", (1572,), ("cannot reach node 2.",), ("1226",)
    ),
    "missed-heartbeats": Expected(
        "cut-off", "node 3", "node 3", "lost on node 3", (1135, 1177), ("node 1 and node 2", "no other node"), ("died",)
    ),
    "name-deleted-from-directory": Expected(
        "account-missing", "this node", "", "unknown", (1069, 1207), ("FILES", "on any node"), ("5015", "C0000225")
    ),
    "owner-dies-disks-taken": Expected(
        "node-died", "HV-11", "HV-12", "at risk for 6.4 s, then kept", (1135,),
        ("HV-12 stopped responding",), ("HV-11 stopped responding",),
        ("Cluster Group", "Billing"),
    ),
    "quarantined": Expected(
        "quarantined", "node 2", "SQL-01", "unknown", (1135, 1672),
        ("SQL-01", "3 times"), ("is down",),
    ),
    "service-stopped-from-outside": Expected(
        "stopped-on-purpose", "APP-02", "APP-02", "unknown", (7036, 7040),
        ("asked the cluster service on APP-02 to stop",), ("vote", "witness"),
    ),
    "witness-share-hangs": Expected(
        "deadlock", "this node", "", "unknown", (1146, 1230, 1562, 1564),
        ("File Share Witness did not respond", "FS-09", "went down with it"), ("Orders did not respond",), ("Orders",),
    ),
    "address-in-network-closed-to-clients": Expected(
        "address-network", "LAB-SQL1", "", "unknown", (1069,), ("reserved for cluster traffic",), ("failed",)
    ),
    "backslash-in-disk-name": Expected(
        "bad-name", "this node", "", "unknown", (1035, 1066, 1069),
        ("character in its name",), ("drive letter", "budget"),
    ),
    "database-lease-expired-busy-processor": Expected(
        "lease-expired", "PAY-SQL1", "", "unknown", (1069, 1153, 1641),
        ("its lease", "PayAG"), ("Usually", "network", "10060"),
    ),
    "member-refuses-newcomer-tls13": Expected(
        "tls-refused", "this node", "", "unknown", (1070,), ("TLS", "80090327"), ("1226",)
    ),
    "mirror-lost-too-many-copies": Expected(
        "copies-missing", "HCI-1", "", "unknown", (1069,), ("Vol-B", "on purpose"), ("10060",)
    ),
    "move-to-busy-database-fails": Expected(
        "start-failed", "ORD-SQL2", "", "unknown", (1069, 1153, 1205, 1641),
        ("OrdersAG", "Failed to connect to SQL Server"), ("ORD-SQL1",),
    ),
    "name-taken-for-foreign-hosts-file": Expected(
        "name-elsewhere", "this node", "", "unknown", (1069,),
        ("PRINT7", "hosts file"), ("5015", "no longer exists"),
    ),
    "old-database-copy-is-only-a-symptom": Expected(
        "cannot-join", "ROOMB-SQL3", "", "not reached", (1573, 1652, 5398),
        ("ROOMA-SQL1 and ROOMA-SQL2", "10060"), ("copy",),
    ),
    "other-site-cut-off-stops-addresses": Expected(
        "adapter-isolated", "LIL-01", "", "unknown", (1069, 1127, 1205), ("the other site",), ("One heartbeat network",)
    ),
    "restarting-node-takes-witness": Expected(
        "outrun", "node 1", "node 1", "lost on node 1: another node won the witness", (1135, 1177),
        ("Another node won the witness",), ("stopped responding", "share"),
    ),
    "role-start-exceeds-deadlock-time": Expected(
        "deadlock", "this node", "", "unknown", (1230,), ("Backup-Server-1 did not finish starting",), ("BKP1",)
    ),
    "users-named-like-nodes": Expected(
        "wrong-principal", "node 1", "", "not reached", (1070,), ("authenticate", "80090322"), ("258", "firewall")
    ),
}  # fmt: skip


def incident(*cases: Case) -> LogReport:
    """Return the report on the logs of one cluster."""
    (found,) = analyse(cases)
    return found


def case(name: str) -> Case:
    return read(LOGS / f"{name}.log")


@pytest.mark.parametrize("name", EXPECTED)
def test_sample_log_yields_root_cause_only(name: str) -> None:
    """Each log contains a consequence that is easy to mistake for the cause."""
    found, expected = case(name), EXPECTED[name]
    focus = incident(found).focus
    cause, *others = *focus.causes, *focus.also_seen
    assert (cause.name, found.here, quorum(found)) == (expected.cause, expected.node, expected.quorum)
    assert cause.lost == ((expected.lost,) if expected.lost else ())
    assert {other.name for other in others} <= {"moved-on-request"}, "a consequence was reported as a cause"
    assert cause.groups == expected.groups
    (log,) = as_document(incident(found))["logs"]
    assert tuple(log["event_ids"]) == expected.event_ids
    assert all(text in cause.text for text in expected.contains)
    assert not any(text in cause.text for text in expected.excludes)
    assert cause.evidence


def test_every_sample_log_has_an_expected_result() -> None:
    assert {file.stem for file in LOGS.glob("*.log")} == set(EXPECTED)


def test_takeover_from_dead_node_names_the_new_owner() -> None:
    """The log says `from HV-11 to HV-11` because the previous owner is down."""
    assert "group Billing moved to HV-11 (NodeDown)" in "\n".join(
        report.text_lines(incident(case("owner-dies-disks-taken")), evidence=False)
    )


def test_times_use_the_time_zone_of_the_log() -> None:
    """With -UseLocalTime, the header gives the offset from UTC."""
    document = as_document(incident(case("csv-paused-then-lost")))
    assert document["logs"][0]["clock"] == "local time (UTC+1)"
    assert document["steps"][0]["at"] == "2016-01-19T14:20:02+01:00"


@pytest.mark.parametrize(
    "line",
    [
        "00000b1c.00000a00::2024/05/21-17:26:53.200 INFO  [CS] Service Stopping...",
        "[Verbose] 00000b1c.00000a00::2024/05/21-17:26:53.200 INFO [CS] Service Stopping...",
        "360329 [Operational] 00000b1c.00000a00::2024/05/21-17:26:53.200 INFO  [CS] Service Stopping...",
        "17:26:53.200 INFO   Service Stopping...",
    ],
)
def test_edited_line_is_still_parsed(line: str) -> None:
    """Channel prefixes, a viewer's line numbers, and removed ids and dates are accepted."""
    (cause,) = causes(read_lines("x", [line]))
    assert cause.name == "stopped-on-purpose"


def test_utf8_and_utf16_are_read_with_or_without_bom(tmp_path: Path) -> None:
    line = "00000b1c.00000a00::2024/05/21-17:26:53.200 INFO  [NETWORK] Lost connection to node Käse-01\r\n"
    for encoding in ("utf-16", "utf-16-le", "utf-8", "utf-8-sig"):
        (tmp_path / "x.log").write_bytes(line.encode(encoding))
        assert read(tmp_path / "x.log").events[0].about == {"node": "Käse-01"}


def test_log_without_failure_reports_no_cause() -> None:
    line = "00000b1c.00000a00::2024/05/21-17:26:53.200 INFO  [RCM] scheduling next RunRestartTasks task..."
    found = read_lines("x.log", [line])
    assert not causes(found)
    assert "No cause was found" in "\n".join(report.text_lines(incident(found), evidence=True))


def test_non_log_file_is_rejected_with_a_remedy(tmp_path: Path) -> None:
    (tmp_path / "notes.log").write_text("buy milk\n")
    with pytest.raises(Failure, match="no cluster log lines") as refused:
        read(tmp_path / "notes.log")
    assert "Get-ClusterLog" in refused.value.remedy


def test_html_report_escapes_names_from_the_log() -> None:
    line = "00000b1c.00000a00::2024/05/21-17:26:53.200 WARN  [NETWORK] Lost connection to node <i>HV</i>"
    page = html_report.render([incident(read_lines("x.log", [line])), incident(case("owner-dies-disks-taken"))])
    assert "&lt;i&gt;HV&lt;/i&gt;" in page
    assert "<i>" not in page
    assert "HV-12 stopped responding" in page


@pytest.mark.system
def test_command_explains_every_log_in_a_folder(tmp_path: Path) -> None:
    hvc = [sys.executable, "-m", "hvcluster", "explain", str(LOGS)]
    output = subprocess.run(
        [*hvc, "--evidence", "--html", tmp_path / "page.html"], capture_output=True, text=True, check=True
    ).stdout
    assert output.count("Most likely cause") == len(EXPECTED)
    assert (tmp_path / "page.html").read_text(encoding="utf-8").startswith("<!doctype html>")
    documents = json.loads(subprocess.run([*hvc, "--json"], capture_output=True, text=True, check=True).stdout)
    assert {document["causes"][0]["name"] for document in documents} == {
        expected.cause for expected in EXPECTED.values()
    }
