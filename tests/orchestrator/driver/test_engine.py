"""orchestrator/driver/engine.py where no engine answers: which one is asked, and what is said of it."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from orchestrator.driver.engine import Engine
from orchestrator.errors import Exit, Failure


async def test_an_engine_that_does_not_answer_is_a_failure_with_a_remedy(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Errors say what happened and what to do; DOCKER_HOST says which engine is meant, as for `docker`."""
    (tmp_path / ".docker").mkdir()
    (tmp_path / ".docker" / "config.json").write_text(json.dumps({"currentContext": "another"}), encoding="utf-8")
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("DOCKER_HOST", f"unix://{tmp_path}/nobody.sock")
    with pytest.raises(Failure, match=r"nobody\.sock") as raised:
        await Engine().containers("hvcluster")
    assert raised.value.status is Exit.REFUSED
    assert "docker info" in raised.value.remedy


async def test_a_context_that_is_not_there_is_a_failure(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Without DOCKER_HOST it is the context that `docker` uses, and its name is said when there is none."""
    monkeypatch.delenv("DOCKER_HOST", raising=False)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("DOCKER_CONTEXT", "nowhere")
    with pytest.raises(Failure, match="nowhere"):
        await Engine().containers("hvcluster")
