"""Selection of the Docker engine, and the errors when it is unreachable."""

import json
from pathlib import Path

import pytest

from model.errors import Exit, Failure
from orchestrator.driver.engine import Engine


async def test_unreachable_engine_fails_with_remedy(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """DOCKER_HOST takes precedence over the current context, as it does for `docker`."""
    (tmp_path / ".docker").mkdir()
    (tmp_path / ".docker" / "config.json").write_text(json.dumps({"currentContext": "another"}), encoding="utf-8")
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("DOCKER_HOST", f"unix://{tmp_path}/missing.sock")
    with pytest.raises(Failure, match=r"missing\.sock") as raised:
        await Engine().containers("hvcluster")
    assert raised.value.status is Exit.REFUSED
    assert "docker info" in raised.value.remedy


async def test_missing_docker_context_is_named_in_error(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("DOCKER_HOST", raising=False)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("DOCKER_CONTEXT", "nowhere")
    with pytest.raises(Failure, match="nowhere"):
        await Engine().containers("hvcluster")
