"""orchestrator/driver/compose.py `remove`: what an engine says that will not let a network go."""

from __future__ import annotations

from pathlib import Path

import pytest

from orchestrator.driver.compose import remove
from orchestrator.errors import Failure

ENGINE = """\
#!/bin/sh
case "$1 $2" in
  "ps -aq") ;;
  "network ls") echo 01e33db5676e ;;
  "network inspect") echo "hvc-a_cluster $ON_IT" ;;
  compose*) echo "failed to remove network hvc-a_cluster: $WHY" >&2; exit 1 ;;
esac
"""
"""A docker client whose engine has one network left."""


@pytest.fixture(autouse=True)
def engine(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Such a client is the one that is found."""
    client = tmp_path / "docker"
    client.write_text(ENGINE, encoding="utf-8")
    client.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:/usr/bin:/bin")
    monkeypatch.setenv("WHY", "network hvc-a_cluster has active endpoints")


async def test_a_network_with_nothing_on_it_is_told(monkeypatch: pytest.MonkeyPatch) -> None:
    """The engine's fault, and no failure of ours: its name comes back."""
    monkeypatch.setenv("ON_IT", "0")
    assert await remove("hvc-a") == ["hvc-a_cluster"]


@pytest.mark.parametrize(
    ("why", "on_it"), [("network hvc-a_cluster has active endpoints", "1"), ("permission denied", "0")]
)
async def test_any_other_reason_is_a_failure(monkeypatch: pytest.MonkeyPatch, why: str, on_it: str) -> None:
    """Somebody's container is still on the network, or the engine has another reason: it is raised as it was said."""
    monkeypatch.setenv("WHY", why)
    monkeypatch.setenv("ON_IT", on_it)
    with pytest.raises(Failure, match=why):
        await remove("hvc-a")
