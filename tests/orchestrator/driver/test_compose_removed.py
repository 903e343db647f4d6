"""`compose.remove` when the Docker engine refuses to remove a network."""

from pathlib import Path

import pytest

from model.errors import Failure
from orchestrator.driver.compose import remove

pytestmark = pytest.mark.system

ENGINE = """\
#!/bin/sh
case "$1 $2" in
  "ps -aq") ;;
  "network ls") echo 01e33db5676e ;;
  "network inspect") echo "hvc-a_cluster $ON_IT" ;;
  compose*) echo "failed to remove network hvc-a_cluster: $WHY" >&2; exit 1 ;;
esac
"""
"""A fake `docker` command whose engine has one network left."""


@pytest.fixture(autouse=True)
def engine(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Put the fake `docker` command first in PATH."""
    client = tmp_path / "docker"
    client.write_text(ENGINE, encoding="utf-8")
    client.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:/usr/bin:/bin")
    monkeypatch.setenv("WHY", "network hvc-a_cluster has active endpoints")


async def test_remove_returns_empty_network_that_engine_keeps(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("ON_IT", "0")
    assert await remove("hvc-a") == ["hvc-a_cluster"]


@pytest.mark.parametrize(
    ("why", "on_it"), [("network hvc-a_cluster has active endpoints", "1"), ("permission denied", "0")]
)
async def test_remove_fails_if_network_is_in_use_or_on_other_errors(
    monkeypatch: pytest.MonkeyPatch, why: str, on_it: str
) -> None:
    monkeypatch.setenv("WHY", why)
    monkeypatch.setenv("ON_IT", on_it)
    with pytest.raises(Failure, match=why):
        await remove("hvc-a")
