"""The stories of `examples/scenarios/` on real processes: the files that the simulator runs in virtual time.

Each run tells as many as it takes to make every fault and to meet every kind of expectation and of witness once, and
one more, which changes from run to run. `make stories` tells all.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterator, Mapping
from dataclasses import fields
from pathlib import Path

import pytest

from model.scenario.read_file import parse
from model.scenario.scenario import Scenario
from orchestrator.driver.state import marked
from orchestrator.errors import Failure
from orchestrator.scenario.run import STALL_S, run
from tests.conftest import WHOLE, sample

ROOT = Path(__file__).parents[3]
OTHERS = 1
"""So many more stories in each run."""


def _covers(story: Scenario) -> frozenset[str]:
    """What a story shows of the orchestrator: its faults, what it has to see, and the parts of its lab."""
    faults = [step.fault for step in story.steps if step.fault is not None]
    expected = [step.expect for step in story.steps if step.expect is not None]
    definition = story.definition
    parts = {"guests": story.guests, "timed": story.timed, "volumes": definition.volumes}
    parts["resources"] = any(group.resources for group in definition.groups)
    return frozenset(
        {
            f"witness {definition.file_witness or definition.witness_lun}",
            *(str(part) for fault in faults for part in (fault.kind, fault.direction, bool(fault.link))),
            *(f"expect {field.name}" for expect in expected for field in fields(expect) if getattr(expect, field.name)),
            *(name for name, there in parts.items() if there),
        }
    )


def _chosen() -> list[Path]:
    """The fewest stories that show everything: whichever shows most that is new is next."""
    files = sorted((ROOT / "examples" / "scenarios").glob("*.toml"))
    if WHOLE:
        return files
    left = {file: _covers(parse(str(file), file.read_bytes())) for file in files}
    chosen: dict[Path, frozenset[str]] = {}
    missing = frozenset().union(*left.values())
    while missing:
        best = max(left, key=lambda file: len(left[file] & missing))
        chosen[best] = left.pop(best)
        missing -= chosen[best]
    for file in list(chosen):  # later ones may show all that an early one was chosen for
        if chosen[file] <= frozenset().union(*(shown for other, shown in chosen.items() if other != file)):
            left[file] = chosen.pop(file)
    return sorted([*chosen, *sample(sorted(left), OTHERS)])


FILES = _chosen()
TELLINGS = 3
"""A story in which the machine stood still says nothing of the cluster, and is told again."""
AT_ONCE = 3
"""Stories told at the same time: they wait most of the time, but each starts a dozen processes."""

pytestmark = pytest.mark.timeout(1800)  # the first test waits for all stories


@pytest.fixture(scope="module")
def verdicts(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Mapping[Path, str]]:
    """What was wrong with every story that was asked for, and its last decisions, "" where nothing was.

    Nothing is left behind.
    """
    asked = [file for file in FILES if any(f"[{file.stem}]" in item.name for item in request.session.items)]
    home = tmp_path_factory.mktemp("stories")

    async def tell(file: Path, turn: asyncio.Semaphore) -> str:
        told = ""
        async with turn:
            for _ in range(TELLINGS):
                lines = list[str]()
                try:
                    outcome = await run(parse(str(file), file.read_bytes()), home, lines.append)
                except Failure as error:  # its lab could not even be had
                    return str(error)
                told = "\n".join([outcome.broken, *lines]) if outcome.broken else ""
                if not outcome.stalled_s:
                    break
        return told

    async def tell_all() -> list[str]:
        turn = asyncio.Semaphore(AT_ONCE)
        return await asyncio.gather(*(tell(file, turn) for file in asked))

    yield dict(zip(asked, asyncio.run(tell_all()), strict=True))
    assert not any(home.iterdir())
    assert marked(home) == []


@pytest.mark.parametrize("file", FILES, ids=lambda path: path.stem)
def test_a_story_ends_on_real_processes_as_it_says(file: Path, verdicts: Mapping[Path, str]) -> None:
    """Failure table and oracle: each is a scenario file that runs in the simulator and on real processes."""
    if verdicts[file]:
        pytest.fail(verdicts[file], pytrace=False)  # with all that happened: an assertion would cut it short


@pytest.mark.parametrize("violation", ["", "two writers"])
async def test_a_machine_that_stands_still_excuses_no_violation(
    violation: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """`hvc run` says so where an expectation is not met: nodes that got no processor took each other for dead."""

    async def judge(_: object) -> str:
        return violation

    monkeypatch.setattr("orchestrator.scenario.run._judge", judge)
    never = '[[step]]\nexpect = { hold = true, within_s = 1, state = "PAUSED", node = "HyperV-1" }\n'
    story = parse("stall", 'why = "a test"\n[[step]]\ndo = "heal"\n' + never)
    stalls = iter([STALL_S + 0.2])

    def stall(_: str) -> None:
        time.sleep(next(stalls, 0.0))

    outcome = await run(story, tmp_path, stall)
    assert (violation or "PAUSED") in outcome.broken
    assert (outcome.stalled_s >= STALL_S) == (not violation)


async def test_a_story_that_ends_with_a_virus_gets_a_verdict(tmp_path: Path) -> None:
    """`hvc run` says that the journal of a VM that answers wrongly cannot be read, and does not end with an error."""
    step = '[[step]]\ndo = "infect"\ntarget = "D1"\nexpect = { within_s = 10, unserved = ["D1"] }\n'
    outcome = await run(parse("virus", 'why = "a test"\n[lab]\nnodes = 1\nvms = 1\n' + step), tmp_path)
    assert "the journal cannot be read" in outcome.broken
