"""Tests for the format of the cluster log and the event log."""

import json
from pathlib import Path

import pytest

from model.cluster.definition import ClusterDefinition
from model.cluster.properties import PROFILES, defaults
from model.cluster.vocabulary import NodeId
from model.history.recorded import RecordedFact
from model.lab import lab_file
from model.lab.template import render
from model.values import replace
from orchestrator.observe.events import logs
from orchestrator.observe.events.records import from_folder, merged
from tests.orchestrator.observe.log_lines import LINE

BEGAN_US = 1_402_386_874_099_000
"""2014/06/10-07:54:34.099 GMT."""


def definition(profile: str = "ws2012r2") -> ClusterDefinition:
    """Return the template cluster with the given profile."""
    return replace(lab_file.parse(render("HVCLUSTER", "x")).definition("c0ffee"), properties=defaults(profile))


def fact(kind: str, line: str, node: int = 1, event_id: int = 0, after_us: int = 0, **about: str) -> RecordedFact:
    return RecordedFact(
        NodeId(node), after_us + 1, BEGAN_US + after_us, after_us, kind, "because", line, event_id, 0xAB34, about
    )


DOWN = fact("ROUTE_DOWN", "[IM] a route to a peer is down: because", peer="2", route="A")
GONE = fact("NODE_DOWN", "[CORE] a node was removed from membership: because", event_id=1135, after_us=7, peer="2")
TAKEN = fact("DISK_ONLINE", "[RES] the disk is reserved: because", after_us=8, group="D1", lun="2")
WITNESS = fact("WITNESS_HELD", "[RES] this node holds the witness: because", after_us=9, lun="1")
VERBOSE = fact("TERM_SEEN", "[CORE] this node learned of a newer term: because", after_us=10, term="4")
ALL = (DOWN, GONE, TAKEN, WITNESS, VERBOSE)


@pytest.mark.conforms("cluster-log")
def test_line_has_the_windows_server_format() -> None:
    assert logs.line(DOWN, definition()) == (
        "0000ab34.0000ab34::2014/06/10-07:54:34.099 INFO  [IM] a route to a peer is down: because"
    )
    assert logs.line(GONE, definition()).split()[1:3] == ["ERR", "[CORE]"]
    for entry in ALL:
        for profile in PROFILES:
            assert LINE.fullmatch(logs.line(entry, definition(profile)))


@pytest.mark.conforms("cluster-log")
def test_disk_lines_name_their_resource() -> None:
    assert "[RES] Physical Disk <Cluster Disk 2>: the disk" in logs.line(TAKEN, definition())
    assert "[RES] Physical Disk <Quorum Disk>: this node" in logs.line(WITNESS, definition())


@pytest.mark.conforms("cluster-log")
def test_log_has_sections_and_verbose_prefix_from_2016() -> None:
    old = list(logs.of_node(ALL, definition("ws2012r2"), NodeId(1)))
    assert len(old) == 4
    assert len(list(logs.of_node(ALL, definition("ws2012r2"), NodeId(1), log_level=4))) == 5
    new = list(logs.of_node(ALL, definition("ws2016"), NodeId(1)))
    assert "[=== Cluster ===]" in new
    assert new[new.index("[=== Cluster Logs ===]") + 1 :][:4] == old
    assert new[-1].startswith("[Verbose] 0000ab34.")
    assert any("1135" in line for line in new[new.index("[=== System ===]") : new.index("[=== Cluster Logs ===]")])
    assert list(logs.of_node(ALL, definition(), NodeId(2))) == [], "a log holds only its own node's facts"


@pytest.mark.conforms("event-log")
def test_only_facts_that_windows_logs_become_events() -> None:
    route, entry = logs.entries(ALL, definition())
    assert route.event.id == 1650
    row = logs.row(entry, definition())
    assert (row["id"], row["level"], row["channel"], row["computer"]) == (1135, "Critical", "System", "HyperV-1")
    assert row["time"] == "2014-06-10T07:54:34.099Z"
    message = row["message"]
    assert isinstance(message, str)
    assert "'HyperV-2'" in message
    assert message.endswith(": because")


def test_resource_event_names_the_resource_and_its_role() -> None:
    failed = fact("RESOURCE_FAILED", "[RCM] a resource failed: because", event_id=1069, group="Shop", resource="Till")
    (entry,) = logs.entries([failed], definition())
    assert "(resource 'Till', role 'Shop')" in entry.message


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("90m", BEGAN_US - 5_400_000_000),
        ("90", None),
        ("30s", BEGAN_US - 30_000_000),
        ("2h", BEGAN_US - 7_200_000_000),
        ("2014/06/10-07:54:34.099", BEGAN_US - 99_000),
        ("2014-06-10T07:54:34Z", BEGAN_US - 99_000),
        ("2014-06-10", BEGAN_US - 28_474_099_000),
        ("yesterday", None),
        ("", None),
        ("-3", None),
    ],
)
def test_since_accepts_an_age_or_a_date(text: str, expected: int | None) -> None:
    assert logs.since_us(text, BEGAN_US) == expected


def test_fact_files_are_merged_in_order_without_truncated_or_duplicate_lines(tmp_path: Path) -> None:
    rows = [
        json.dumps(
            {
                "sequence": n,
                "wall_us": n,
                "monotonic_us": n,
                "kind": "ROUTE_UP",
                "reason": "r",
                "line": "[IM] l",
                "pid": 5,
            }
        )
        for n in (1, 2, 3)
    ]
    (tmp_path / "facts.jsonl.1").write_text(rows[0] + "\n")
    (tmp_path / "facts.jsonl").write_text(f"{rows[1]}\nnull\n[]\n{rows[2]}\n{rows[2][:20]}")
    kept = from_folder(NodeId(1), tmp_path)
    assert kept is not None
    assert [entry.sequence for entry in kept] == [1, 2, 3]
    asked = replace(kept[2], pid=0)
    newer = replace(kept[2], sequence=4, monotonic_us=4)
    assert merged([*kept, asked, newer]) == [*kept, newer]
    assert from_folder(NodeId(1), tmp_path / "nowhere") is None
    assert from_folder(NodeId(1), None) is None
