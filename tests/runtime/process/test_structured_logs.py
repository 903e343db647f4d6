"""Structured log lines, and rate-limited logging of invalid messages."""

import json
from pathlib import Path

import pytest

from runtime.process import logs


def lines(path: Path) -> list[dict[str, object]]:
    return [json.loads(line) for line in path.read_text().splitlines()]


def test_log_line_has_timestamps_process_and_node(tmp_path: Path) -> None:
    """Lines below the configured level are not written."""
    path = tmp_path / "node.log"
    log = logs.configure("node", cluster="lab", node="HyperV-1", file=path, level="info")
    log.debug("hidden")
    log.info("joined", term=3)
    (line,) = lines(path)
    assert {key: line[key] for key in ("process", "cluster", "node", "event", "level", "term")} == {
        "process": "node",
        "cluster": "lab",
        "node": "HyperV-1",
        "event": "joined",
        "level": "info",
        "term": 3,
    }
    assert list(line)[:2] == ["time", "mono_s"]


def test_invalid_messages_are_logged_per_sender_at_powers_of_ten(tmp_path: Path) -> None:
    """Senders beyond the limit share one count."""
    path = tmp_path / "node.log"
    once = logs.OncePerSender(logs.configure("node", file=path), max_senders=2)
    for _ in range(100):
        once.report("malformed", "node-2", "detail " * 100)
    once.report("foreign cluster", "node-3")
    once.report("malformed", "node-4")
    once.report("malformed", "node-5")
    assert [(line["kind"], line["sender"], line["count"]) for line in lines(path)] == [
        ("malformed", "node-2", 1),
        ("malformed", "node-2", 10),
        ("malformed", "node-2", 100),
        ("foreign cluster", "node-3", 1),
        ("malformed", once.OTHERS, 1),
    ]
    assert once.counts() == {
        ("malformed", "node-2"): 100,
        ("foreign cluster", "node-3"): 1,
        ("malformed", once.OTHERS): 2,
    }


def test_text_format_has_one_short_line_per_entry(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HVC_LOG_FORMAT", "text")
    path = tmp_path / "node.log"
    logs.configure("node", cluster="lab", node="HyperV-1", file=path).warning("bus\nlost", bus="A\x1b", count=0)
    assert path.read_text().partition(" ")[2] == 'WARNING bus\\nlost bus="A\\u001b" count=0\n'
