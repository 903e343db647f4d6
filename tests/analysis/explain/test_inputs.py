"""Reading cluster logs in bulk, pasted lines, archives, and the command's handling of its inputs."""

import json
import subprocess
import sys
import zipfile
from collections import Counter
from datetime import timedelta
from pathlib import Path

import pytest

from analysis.explain.analyse import analyse
from analysis.explain.document import as_document
from analysis.explain.logs import inputs, read_log
from analysis.explain.logs.case import PHRASES, build_case, read, read_source
from analysis.explain.logs.records import Log
from frontends import cli
from model.errors import Failure
from tests.analysis.explain.inline_logs import lost
from tools.bench.explain import ROUTINE, messages

LOGS = sorted(Path(__file__).with_name("logs").glob("*.log"))
PREFIX = "00000b1c.00000a0c::2024/05/01-10:00:00.000"


def pieces(text: str, size: int) -> list[str]:
    """Cut a text, with the line ends of Windows, into pieces of equal size."""
    text = text.replace("\n", "\r\n")
    return [text[at : at + size] for at in range(0, len(text), size)]


def answer(logs: list[Log]) -> object:
    """Return everything that the command reports about a log."""
    return [as_document(incident) for incident in analyse(map(build_case, logs))]


@pytest.mark.parametrize("file", LOGS, ids=lambda file: file.stem)
def test_filter_and_block_size_do_not_change_the_answer(file: Path) -> None:
    """The reference parses every message of the file as one block."""
    text = file.read_text(encoding=read_log.encoding_of(file.read_bytes()))
    assert answer(read_log.parse("x", pieces(text, 97), PHRASES)) == answer(read_log.parse("x", [text], None))


def test_folding_does_not_change_the_answer(monkeypatch: pytest.MonkeyPatch) -> None:
    """The benchmark's log has routine warnings, multi-line messages and an incident."""
    monkeypatch.setattr(read_log, "FOLD_AFTER", 20)
    text = "".join(messages(1, 600_000, timedelta(minutes=4)))
    fast, slow = read_log.parse("x", pieces(text, 50_000), PHRASES), read_log.parse("x", [text], None)
    counted = Counter[str]()
    for line in fast[0].lines:
        counted[line.level] += line.repeats
    assert max(line.repeats for line in fast[0].lines) > 1
    assert (counted["WARN"], counted["ERR"], fast[0].total) == (
        text.count(" WARN "),
        text.count(" ERR "),
        text.count("\n"),
    )
    assert answer(fast) == answer(slow)


def test_phrases_do_not_match_routine_messages() -> None:
    """A phrase such as "Virtual Machine" would let a large part of every log through the filter."""
    assert {phrase for phrase in PHRASES for _, text in ROUTINE if phrase in text} == {"has come online"}


def test_different_error_codes_are_not_folded(monkeypatch: pytest.MonkeyPatch) -> None:
    """Other numbers do not distinguish messages."""
    monkeypatch.setattr(read_log, "FOLD_AFTER", 0)
    rows = [f"{PREFIX} ERR   Flux {number} failed, status {code}\n" for number, code in enumerate((5, 170, 5))]
    assert [line.repeats for line in read_log.parse("x", rows, PHRASES)[0].lines] == [2, 1]


@pytest.mark.parametrize("size", [7, 1000])
def test_phrase_on_a_later_line_keeps_the_whole_message(size: int) -> None:
    """A message ends at the next message or section. Tables in other sections are not messages."""
    text = f"{PREFIX} INFO  [RES] one\n\ntwo needle\n{PREFIX} INFO  three\n[=== Nodes ===]\nneedle, WARN x\n"
    assert [(line.number, line.text) for line in read_log.parse("x", pieces(text, size), ["needle"])[0].lines] == [
        (1, "one\n\ntwo needle")
    ]


@pytest.mark.parametrize(
    ("row", "level", "has_time"),
    [
        ("ERR [RES] needle", "ERR", False),
        ("> WARN\xa0 [RES] needle", "WARN", False),
        ("[RES] needle", "", False),
        ("needle", "", False),
        (f"\tLine 812: {PREFIX} ERR   [RES] needle", "ERR", True),
        (f"cluster.log:812:{PREFIX} INFO  needle", "INFO", True),
        ("7c8:088.06/10[06:26:07.394](000000) WARN  [DCM] needle", "WARN", True),
        (f"[System] {PREFIX} DBG   needle", "CRIT", True),
        (f"[Verbose] {PREFIX} DBG   needle", "DBG", True),
    ],
)
def test_pasted_line_is_read(row: str, level: str, has_time: bool) -> None:
    """A line may have lost its time or gained a prefix."""
    (line,) = read_log.parse("x", [f"Can anyone help?\n{row}"], ["needle"])[0].lines
    assert (line.number, line.level, line.text, line.time is not None) == (2, level, "needle", has_time)


@pytest.mark.parametrize(("text", "count"), [("Flux failed", 1), ("Flow failed", 2)])
def test_second_log_is_skipped_only_if_its_lines_are_equal(
    text: str, count: int, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "a.log").write_text(f"{PREFIX} ERR   Flux failed\n")
    (tmp_path / "b.log").write_text(f"{PREFIX} ERR   {text}\n")
    cli.run(["explain", "--json", str(tmp_path)])
    assert sum(len(load["logs"]) for load in json.loads(capsys.readouterr().out)) == count


def archive(file: Path, members: dict[str, bytes]) -> Path:
    """Write a zip archive."""
    with zipfile.ZipFile(file, "w", zipfile.ZIP_DEFLATED) as opened:
        for name, content in members.items():
            opened.writestr(name, content)
    return file


@pytest.mark.parametrize(("limit", "value"), [("MAX_UNPACKED", 100), ("MAX_MEMBERS", 1), ("MAX_EXPORT", 50)])
def test_input_above_a_limit_is_refused(
    limit: str, value: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The limits are lowered, so that a small archive exceeds them."""
    events = b'{"Id": 1135, "Message": "Cluster node HV-2 was removed."}'
    file = archive(tmp_path / "logs.zip", {"a.json": events, "b.json": events})
    assert read(file).log.total == 1
    monkeypatch.setattr(inputs, limit, value)
    with pytest.raises(Failure, match="more than"):
        read(file)


@pytest.mark.system
def test_parallel_reading_returns_the_same_cases_and_failures(tmp_path: Path) -> None:
    """A separate interpreter forks the readers, because the test process has threads."""
    file = archive(
        tmp_path / "logs.zip", {"a.log": LOGS[0].read_bytes(), "b.log": b"milk", "c.log": LOGS[1].read_bytes()}
    )
    program = (
        "import sys, pathlib; from analysis.explain.logs import case, inputs; inputs.PARALLEL_BYTES = 1; "
        "print(ascii(inputs.read_all(inputs.sources_in(pathlib.Path(sys.argv[1])), case.read_source)))"
    )
    output = subprocess.run([sys.executable, "-c", program, file], capture_output=True, text=True, check=True).stdout
    assert output.strip() == ascii(inputs.read_all(inputs.sources_in(file), read_source))


@pytest.mark.system
def test_bad_files_do_not_hide_the_others(tmp_path: Path) -> None:
    """The command reads standard input and the good members of an archive, and names everything that it skips."""
    members = {
        "nodes\\HV-1_cluster.log": f"{PREFIX} {lost(2, '1 3')}\r\n".encode("utf-16"),
        "System.evtx": b"ElfFile\0",
        "System.csv": b"Level,Date and Time,Source,Event ID,Task Category\nError,2/6/2025 6:43:45 PM,Disk,7,None,Bad",
        "inner.zip": archive(tmp_path / "inner.zip", {"a.log": b""}).read_bytes(),
        "picture.png": b"",
    }
    good, cut = archive(tmp_path / "logs.zip", members), tmp_path / "cut.zip"
    cut.write_bytes(good.read_bytes()[:60])
    command = [sys.executable, "-m", "hvcluster", "explain", "--json", str(cut), str(good), "-"]
    output = subprocess.run(command, input="ERR [RES] Flux failed", capture_output=True, text=True, check=False)
    logs = {log["file"]: log["node"] for incident in json.loads(output.stdout) for log in incident["logs"]}
    assert logs == {"HV-1_cluster.log": "HV-1", "System.csv": None, "standard input": None}
    for note in (
        "cut.zip is damaged",
        "System.evtx contains no readable",
        "inner.zip is an archive",
        "--date-order dmy",
    ):
        assert note in output.stderr
