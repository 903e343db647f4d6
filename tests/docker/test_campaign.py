"""compose/campaign.yaml: a simulator campaign on two workers, one of which is killed."""

import asyncio
import json
import subprocess
from collections.abc import Iterator

import pytest

from orchestrator.driver.compose import remove
from tests.docker import engine

PROJECT = f"{engine.PREFIX}-campaign"
FILE = ("-f", "compose/campaign.yaml")
SEEDS = 100

pytestmark = [pytest.mark.nightly, pytest.mark.system, pytest.mark.needs("docker")]


@pytest.fixture
def project(image: str) -> Iterator[None]:
    """Build the campaign's image, and remove the project afterwards."""
    engine.compose(PROJECT, *FILE, "build")
    yield
    asyncio.run(remove(PROJECT, *FILE))


def done() -> list[int]:
    """Return the seeds in the journal, skipping its header line and a partly written last line."""
    read = ("sh", "-c", "! test -e /data/campaign.jsonl || cat /data/campaign.jsonl")
    text = engine.compose(PROJECT, *FILE, "run", "--rm", "--no-deps", "-T", "campaign", *read)
    return [json.loads(line)["seed"] for line in text.splitlines(keepends=True)[1:] if line.endswith("\n")]


def test_killed_worker_loses_no_seed_and_duplicates_none(project: None, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SEEDS", str(SEEDS))
    engine.compose(PROJECT, *FILE, "up", "-d")
    while len(before := done()) < SEEDS // 10:
        pass
    subprocess.run(["docker", "kill", f"{PROJECT}-worker-1"], check=True, capture_output=True, timeout=60)
    assert len(before) < SEEDS, "the campaign finished before the worker was killed"
    engine.compose(PROJECT, *FILE, "wait", "campaign")  # exits with the campaign's status
    assert sorted(done()) == list(range(1, SEEDS + 1))
