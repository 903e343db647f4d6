"""Inputs of the kinds that invite a confident wrong answer, in the formats that administrators have."""

from dataclasses import dataclass
from pathlib import Path

import pytest
from click.testing import CliRunner

from analysis.explain import report
from analysis.explain.document import as_document
from analysis.explain.logs.case import read
from frontends import cli
from frontends.cli.lab.explain import explain
from model.errors import Exit
from tests.analysis.explain.inline_logs import explained

CASES = Path(__file__).with_name("cases")


@dataclass(frozen=True)
class Expected:
    """The only cause of a file. `text` and `advice` list what each must contain; the report must lack `excludes`."""

    cause: str
    sure: str
    event_ids: list[int]
    text: tuple[str, ...]
    advice: str
    excludes: tuple[str, ...] = ()
    quorum: str = "unknown"


EXPECTED = {
    "copied-from-event-viewer.txt": Expected(
        "volume-lost", "likely", [5142], ("hv-81", "Volume4", "1460, timed out"), "storage of hv-81"
    ),
    "get-eventlog.csv": Expected("node-died", "likely", [1135], ("HV-72 left the membership",), "HV-72"),
    "migration-image-in-drive.log": Expected(
        "migration-failed", "certain", [21502], ("Wiki", "HV-52", "setup.iso", "0xC03A0014"), "Remove the image",
        ("6600", "trust"),
    ),
    "migration-other-processor.csv": Expected(
        "migration-failed", "certain", [21502], ("Billing to HV-42", "processor"), "processor compatibility", ("6600",)
    ),
    "moved-by-the-balancer.log": Expected(
        "load-balanced", "likely", [1641, 1808], ("load balancer", "Shop from HV-91 to HV-92"), "AutoBalancerMode"
    ),
    "names-in-another-order.csv": Expected(
        "resource-failed", "likely", [1069], ("Disk 7 of the role Ledger", "0x5, access denied"), "permissions"
    ),
    "plain-restart.xml": Expected(
        "stopped-on-purpose", "certain", [1074], ("HV-61", "restart", "svchost.exe", "Service pack"), "drain",
        ("ClusSvc", "group policy"),
    ),
    "quorum-lost-in-system-section.log": Expected(
        "cut-off", "likely", [1135, 1146, 1177, 1650], ("lost contact with HV-31", "stopped its cluster service"),
        "network of this node", ("kept.",), "lost on this node",
    ),
    "share-denies-access.log": Expected(
        "shares-failed", "likely", [1069], ("Files (Cluster Disk 4)", "denied access (5)"), "DNS suffixes"
    ),
    "vm-finds-no-memory.csv": Expected(
        "vm-start-failed", "certain", [1069, 1205, 21502], ("Mail", "free memory", "0x8007000E"), "Free memory"
    ),
}  # fmt: skip


@pytest.mark.parametrize("file", sorted(CASES.iterdir()), ids=lambda file: file.name)
def test_file_has_the_expected_cause_and_no_other(file: Path) -> None:
    """The cause, its certainty, the advice and the quorum all follow from the file."""
    expected, incident = EXPECTED[file.name], explained(read(file))
    document = as_document(incident)
    ((cause,), (log,)) = document["causes"], document["logs"]
    assert (cause["name"], cause["sure"]) == (expected.cause, expected.sure)
    assert (log["event_ids"], log["quorum"]) == (expected.event_ids, expected.quorum)
    assert [text for text in expected.text if text not in cause["text"]] == []
    assert expected.advice in cause["advice"]
    output = "\n".join(report.text_lines(incident, evidence=False))
    assert [text for text in expected.excludes if text in output] == []
    assert ("has no cluster events" in output) == (file.name == "plain-restart.xml")


def run(*rows: str) -> tuple[int, str]:
    """Return the exit status and the output of `hvc explain` for lines on standard input."""
    lines = "".join(f"00000b1c.00000a0c::2024/05/01-10:00:0{at}.000 {row}\n" for at, row in enumerate(rows))
    result = CliRunner().invoke(explain, ["-"], input=lines, catch_exceptions=False)
    return result.exit_code, result.output


def test_errors_without_a_cause_are_grouped_and_decoded() -> None:
    """Messages that differ in a number are one group, unless that number is the error code."""
    status, output = run(
        *(f"ERR   [RES] Widget <W>: attempt {attempt} failed, status 5." for attempt in (1, 2)),
        "ERR   [RES] Widget <W>: attempt 3 failed, status 5038.",
        "ERR   The Cluster service failed to bring clustered role 'W' completely online or offline.",
    )
    assert status == 1
    assert "No cause was found" in output
    assert "2  ERR   [RES] Widget <W>: attempt 1 failed" in output
    assert "code 5, access denied" in output
    assert "code 5038, ERROR_RESOURCE_FAILED" in output
    assert "1  ERR   The Cluster service failed to bring" in output
    assert "Understood 1 of 4 warnings and errors" in output


def test_requested_move_is_not_the_cause_of_unexplained_errors() -> None:
    """The move is the answer only if the log has nothing else."""
    move = "INFO  [RCM] rcm::RcmApi::MoveGroup: (Shop, 2)"
    status, output = run(move)
    assert (status, "Finding: " in output) == (0, True)
    status, output = run(move, "ERR   [RES] Widget <W>: broken")
    assert (status, "Finding: " in output, "Also seen" in output) == (1, False, True)


@pytest.mark.parametrize("option", ["--html", "--scenario"])
def test_unwritable_output_is_a_usage_error_after_the_report(
    option: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Status 1 would mean that no cause was found."""
    source = Path(__file__).parent / "logs" / "owner-dies-disks-taken.log"
    status = cli.run(["explain", option, str(tmp_path / "absent" / "out"), str(source)])
    output, error = capsys.readouterr()
    assert (status, "Incident 1" in output) == (Exit.USAGE, True)
    assert "cannot write" in error
    assert "folder that exists" in error
