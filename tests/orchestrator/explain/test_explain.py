"""`hvc explain`: logs of real incidents, retold with other names, and what is wrong in each."""

from __future__ import annotations

import json
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

import pytest

from orchestrator.errors import Failure
from orchestrator.explain import story
from orchestrator.explain.causes import find, quorum
from orchestrator.explain.logs.case import Case, read, read_lines
from orchestrator.explain.together import Incident, incidents

LOGS = Path(__file__).with_name("logs")


@dataclass(frozen=True)
class Answer:
    """What is right about one log. `says`: words that the cause needs; `never`: what a hasty reader would say."""

    cause: str
    node: str
    lost: str
    quorum: str
    event_ids: tuple[int, ...]
    says: tuple[str, ...]
    never: tuple[str, ...] = ()
    groups: tuple[str, ...] = ()


ANSWERS = {
    "csv-paused-then-lost": Answer(
        "volume-lost", "HV-03", "", "untouched", (5120, 5142), ("the node that owns it", "Volume2"), ("its storage",)
    ),
    "disk-reserved-by-stranger": Answer(
        "disk-held", "DB-02", "", "never reached", (1069, 1573), ("170", "somebody else", "node 1"), ("258", "5038")
    ),
    "file-in-root-starts-chkdsk": Answer(
        "file-refused", "this node", "", "untouched", (1066,), ("readme.txt", "is checked"), ("damaged",)
    ),
    "heartbeat-port-blocked": Answer(
        "cannot-join", "node 3", "", "untouched", (1572,), ("does not reach node 2.",), ("1226",)
    ),
    "missed-heartbeats": Answer(
        "cut-off", "node 3", "node 3", "lost on node 3", (1135, 1177), ("node 1 and node 2", "nobody else"), ("died",)
    ),
    "name-deleted-from-directory": Answer(
        "account-missing", "this node", "", "untouched", (1069, 1207), ("FILES", "on no node"), ("5015", "C0000225")
    ),
    "owner-dies-disks-taken": Answer(
        "node-died", "HV-11", "HV-12", "at risk for 6.4 s, then kept", (1135,),
        ("HV-12 vanished",), ("HV-11 vanished",),
        ("Cluster Group", "Billing"),
    ),
    "quarantined": Answer(
        "quarantined", "node 2", "SQL-01", "kept by node 2 and node 3", (1135, 1672),
        ("SQL-01", "3 times"), ("is down",),
    ),
    "service-stopped-from-outside": Answer(
        "stopped-on-purpose", "APP-02", "APP-02", "not the cause", (7036, 7040),
        ("Nothing failed",), ("vote", "witness"),
    ),
    "witness-share-hangs": Answer(
        "deadlock", "this node", "", "kept, without the witness's vote", (1146, 1230, 1562, 1564),
        ("File Share Witness did not answer", "FS-09", "went down with it"), ("Orders did not answer",), ("Orders",),
    ),
    "address-in-network-closed-to-clients": Answer(
        "address-network", "LAB-SQL1", "", "untouched", (1069,), ("the cluster keeps for itself",), ("failed",)
    ),
    "backslash-in-disk-name": Answer(
        "bad-name", "this node", "", "untouched", (1035, 1066, 1069),
        ("character in its name",), ("drive letter", "budget"),
    ),
    "database-lease-expired-busy-processor": Answer(
        "lease-expired", "PAY-SQL1", "", "untouched", (1069,), ("its lease", "PayAG", "too busy"), ("network", "10060")
    ),
    "member-refuses-newcomer-tls13": Answer(
        "tls-refused", "this node", "", "untouched", (1070,), ("TLS", "80090327"), ("1226",)
    ),
    "mirror-lost-too-many-copies": Answer(
        "copies-missing", "HCI-1", "", "untouched", (1069,), ("Vol-B", "on purpose"), ("10060",)
    ),
    "move-to-busy-database-fails": Answer(
        "start-failed", "ORD-SQL2", "", "untouched", (1069,),
        ("OrdersAG", "Failed to connect to SQL Server"), ("ORD-SQL1",),
    ),
    "name-taken-for-foreign-hosts-file": Answer(
        "name-elsewhere", "this node", "", "untouched", (1069,),
        ("PRINT7", "hosts file"), ("5015", "not in Active Directory"),
    ),
    "old-database-copy-is-only-a-symptom": Answer(
        "cannot-join", "ROOMB-SQL3", "", "never reached", (1573, 1652),
        ("ROOMA-SQL1 and ROOMA-SQL2", "10060"), ("copy",),
    ),
    "other-site-cut-off-stops-addresses": Answer(
        "adapter-isolated", "LIL-01", "", "untouched", (1069, 1127), ("the other site",), ("One network less",)
    ),
    "restarting-node-takes-witness": Answer(
        "outrun", "node 1", "node 1", "lost on node 1: the witness belonged to another node", (1135, 1177),
        ("Another node reached the witness",), ("vanished", "share"),
    ),
    "role-start-exceeds-deadlock-time": Answer(
        "deadlock", "this node", "", "untouched", (1230,), ("Backup-Server-1 did not finish starting",), ("BKP1",)
    ),
    "users-named-like-nodes": Answer(
        "wrong-principal", "node 1", "", "never reached", (1070,), ("who they are", "80090322"), ("258", "firewall")
    ),
}  # fmt: skip


def incident(*cases: Case) -> Incident:
    """Logs that belong together."""
    (found,) = incidents(cases)
    return found


def case(name: str) -> Case:
    return read(LOGS / f"{name}.log")


@pytest.mark.parametrize("name", ANSWERS)
def test_the_cause_is_found_and_the_trap_avoided(name: str) -> None:
    """Each log has a consequence that is easily taken for the cause."""
    found, right = case(name), ANSWERS[name]
    cause, *others = find(found)
    assert (cause.name, found.here, quorum(found)) == (right.cause, right.node, right.quorum)
    assert cause.lost == ((right.lost,) if right.lost else ())
    assert {other.name for other in others} <= {"moved-on-request"}, "a consequence is no cause"
    assert cause.groups == right.groups
    (log,) = story.as_document(incident(found))["logs"]
    assert tuple(log["event_ids"]) == right.event_ids
    assert all(words in cause.text for words in right.says)
    assert not any(words in cause.text for words in right.never)
    assert cause.evidence


def test_every_log_here_has_an_answer() -> None:
    """None is left out."""
    assert {file.stem for file in LOGS.glob("*.log")} == set(ANSWERS)


def test_a_move_of_a_lost_node_is_no_move_from_the_one_that_tells() -> None:
    """`from HV-11 to HV-11`: the old owner is gone, and is told from the membership."""
    assert "group Billing moved to HV-11 (NodeDown)" in "\n".join(
        story.told(incident(case("owner-dies-disks-taken")), evidence=False)
    )


def test_times_are_told_by_the_clock_of_the_log() -> None:
    """-UseLocalTime: the head of the log says so, and how far that is from UTC."""
    document = story.as_document(incident(case("csv-paused-then-lost")))
    assert document["logs"][0]["clock"] == "local time of that machine (UTC+1)"
    assert document["story"][0]["at"] == "2016-01-19T14:20:02+01:00"


@pytest.mark.parametrize(
    "line",
    [
        "00000b1c.00000a00::2024/05/21-17:26:53.200 INFO  [CS] Service Stopping...",
        "[Verbose] 00000b1c.00000a00::2024/05/21-17:26:53.200 INFO [CS] Service Stopping...",
        "360329 [Operational] 00000b1c.00000a00::2024/05/21-17:26:53.200 INFO  [CS] Service Stopping...",
        "17:26:53.200 INFO   Service Stopping...",
    ],
)
def test_whatever_people_did_to_a_line_it_is_read(line: str) -> None:
    """Channels, line numbers of a viewer, ids and dates that were cut off."""
    (cause,) = find(read_lines("x", [line]))
    assert cause.name == "stopped-on-purpose"


def test_a_log_may_be_of_any_encoding(tmp_path: Path) -> None:
    """UTF-16 with and without its mark, UTF-8 with and without."""
    line = "00000b1c.00000a00::2024/05/21-17:26:53.200 INFO  [NETWORK] Lost connection to node Käse-01\r\n"
    for encoding in ("utf-16", "utf-16-le", "utf-8", "utf-8-sig"):
        (tmp_path / "x.log").write_bytes(line.encode(encoding))
        assert read(tmp_path / "x.log").events[0].about == {"node": "Käse-01"}


def test_a_log_without_an_incident_says_so() -> None:
    """No cause is made up."""
    line = "00000b1c.00000a00::2024/05/21-17:26:53.200 INFO  [RCM] scheduling next RunRestartTasks task..."
    found = read_lines("x.log", [line])
    assert not find(found)
    assert "Nothing in it says that something failed" in "\n".join(story.told(incident(found), evidence=True))


def test_what_is_not_known_is_counted_and_shown() -> None:
    """Warnings and errors without a known phrase, with # for their numbers; never hidden."""
    begin = "00000b1c.00000a00::2024/05/21-17:26:5"
    rows = [f"{begin}{second}.200 WARN  [XYZ] Flux {second} too low" for second in range(5)]
    found = incident(read_lines("x.log", [f"{begin}0.100 INFO  [CS] hello", *rows], unknown=True))
    assert found.cases[0].log.total == 6
    assert [line.split() for line in story.unknown(found)][1:] == [["5", "[XYZ]", "Flux", "#", "too", "low"]]


def test_a_file_that_is_no_log_is_refused(tmp_path: Path) -> None:
    """With the command that makes one."""
    (tmp_path / "notes.log").write_text("buy milk\n")
    with pytest.raises(Failure, match="no line of a cluster log") as refused:
        read(tmp_path / "notes.log")
    assert "Get-ClusterLog" in refused.value.remedy


def test_a_page_holds_what_a_log_says_and_nothing_runs_in_it() -> None:
    """Names in a log are text, whatever they look like."""
    line = "00000b1c.00000a00::2024/05/21-17:26:53.200 WARN  [NETWORK] Lost connection to node <i>HV</i>"
    shown = story.render([incident(read_lines("x.log", [line])), incident(case("owner-dies-disks-taken"))])
    assert "&lt;i&gt;HV&lt;/i&gt;" in shown
    assert "<i>" not in shown
    assert "HV-12 vanished without a word" in shown


def test_the_command_explains_a_folder(tmp_path: Path) -> None:
    """Every log in it, for people and for programs."""
    hvc = [sys.executable, "-c", "from orchestrator.cli import main; main()", "explain", str(LOGS)]
    told = subprocess.run(
        [*hvc, "--evidence", "--html", tmp_path / "page.html"], capture_output=True, text=True, check=True
    ).stdout
    assert told.count("Most likely cause") == len(ANSWERS)
    assert (tmp_path / "page.html").read_text(encoding="utf-8").startswith("<!doctype html>")
    documents = json.loads(subprocess.run([*hvc, "--json"], capture_output=True, text=True, check=True).stdout)
    assert {each["causes"][0]["name"] for each in documents} == {answer.cause for answer in ANSWERS.values()}
