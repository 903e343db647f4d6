"""The fact log rotates without losing a line or repeating a sequence number."""

from pathlib import Path

import pytest

from model.cluster.vocabulary import Instant, NodeId
from model.history.facts import Fact, FactKind
from node.state.fact_log import FILE_NAME, FactLog
from orchestrator.observe.events.records import from_folder
from runtime.process import log_rotation, logs

LIMIT = 2_000
FACT = Fact(FactKind.SERVICE_STARTED, Instant(0), NodeId(1), "the process started")


def test_reader_sees_the_newest_facts_without_a_gap(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Numbering also continues when the node was killed between renaming the file and writing to the new one."""
    monkeypatch.setenv(log_rotation.MAX_BYTES_VARIABLE, str(LIMIT))
    facts = FactLog(tmp_path, logs.get())
    for _ in range(50):
        facts.record(FACT)
    facts.close()
    assert [path.stat().st_size <= LIMIT for path in tmp_path.iterdir()] == [True, True]
    numbers = [fact.sequence for fact in from_folder(NodeId(1), tmp_path) or ()]
    assert numbers[0] > 1
    assert numbers == list(range(numbers[0], 51))

    (tmp_path / FILE_NAME).replace(log_rotation.previous(tmp_path / FILE_NAME))
    facts = FactLog(tmp_path, logs.get())
    facts.record(FACT)
    facts.close()
    assert [item.sequence for item in facts.since(0)] == [51]
