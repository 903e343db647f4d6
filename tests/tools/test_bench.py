"""The harness of `make bench`: statistics, report, exit status, clean-up and comparison."""

import asyncio
import importlib
import json
import os
import shutil
import signal
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import click
import pytest
from click.testing import CliRunner, Result

from model.errors import Exit, Failure
from runs.verdict.writes import ReadBackResult
from tests.mutants import stored
from tools.bench import __main__ as bench
from tools.bench import harness, labs, model_check, mutants
from tools.bench.harness import BenchRun


@pytest.fixture(autouse=True)
def _restore_sigterm() -> Iterator[None]:
    before = signal.getsignal(signal.SIGTERM)
    yield
    signal.signal(signal.SIGTERM, before)


def invoke(function: Callable[[BenchRun], Any], *arguments: str) -> Result:
    return CliRunner().invoke(harness.entry(comparable=True)(function), arguments, catch_exceptions=False)


@pytest.mark.parametrize("name", bench.NAMES)
def test_entry_is_listed_and_has_help(name: str, capsys: pytest.CaptureFixture[str]) -> None:
    module = importlib.import_module(f"tools.bench.{name.replace('-', '_')}")
    assert module.command.name == name
    assert "--json" in CliRunner().invoke(module.command, ["--help"]).stdout
    bench.main()
    assert f"  {name:19}{module.command.help.splitlines()[0]}\n" in capsys.readouterr().out


def test_wrong_name_lists_the_names_and_is_a_usage_error(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit, match="2"):
        bench.main("failovr")
    assert "  failover " in capsys.readouterr().out


def test_json_report_has_the_statistics_of_samples_and_no_progress() -> None:
    def measure(run: BenchRun) -> None:
        for value in range(200, 0, -1):
            run.sample("kill", took_ms=value)

    done = invoke(measure, "--json")
    figures = {"kill: took_ms": {"samples": 200, "min": 1, "median": 100.5, "p99": 198}}
    assert (done.exit_code, json.loads(done.stdout)) == (0, {"figures": figures, "problems": []})


def test_failed_check_and_failure_are_reported_with_the_figures_so_far() -> None:
    def measure(run: BenchRun) -> None:
        run.record("client", lost=1234)
        run.check(False, "writes are lost")
        raise Failure(Exit.TIMEOUT, "the lab is not healthy")

    done = invoke(measure)
    assert done.exit_code == 1
    assert "client  1,234" in done.stdout
    assert done.stdout.endswith("FAILED: writes are lost\nFAILED: the lab is not healthy\n")


def test_lost_writes_are_unknown_if_any_journal_is_unreadable() -> None:
    read = ReadBackResult("D1", 5, lost=2)
    unread = ReadBackResult("D2", 5, error="no reply")
    assert (labs.lost_writes([read, read]), labs.lost_writes([read, unread])) == (4, "unknown")


def test_sigterm_lets_the_entry_clean_up_and_removes_its_folder() -> None:
    cleaned: list[Path] = []

    async def measure(run: BenchRun) -> None:
        try:
            os.kill(os.getpid(), signal.SIGTERM)
            await asyncio.Event().wait()
        finally:
            os.kill(os.getpid(), signal.SIGTERM)
            await asyncio.sleep(0.01)
            cleaned.append(run.folder)

    assert invoke(measure).exit_code == harness.INTERRUPTED
    assert [folder.exists() for folder in cleaned] == [False]


def test_signal_does_not_interrupt_the_removal_of_the_folder(monkeypatch: pytest.MonkeyPatch) -> None:
    folders, rmtree = list[Path](), shutil.rmtree

    def interrupted(folder: str, ignore_errors: bool) -> None:
        signal.raise_signal(signal.SIGINT)
        rmtree(folder, ignore_errors)

    monkeypatch.setattr(shutil, "rmtree", interrupted)
    assert invoke(lambda run: folders.append(run.folder)).exit_code == 0
    assert [folder.exists() for folder in folders] == [False]


def test_against_shows_ratios_and_fails_if_a_text_differs(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    (tmp_path / "tools/bench").mkdir(parents=True)
    (tmp_path / "tools/bench/harness.py").touch()
    seconds = {harness.ROOT: iter((1, 9, 3)), tmp_path: iter((6, 6, 7))}

    def report_of(tree: Path, _: list[str]) -> Any:
        return {"figures": {"run": {"wall_s": next(seconds[tree]), "hash": tree.name}}, "problems": []}

    monkeypatch.setattr(harness, "_report_of", report_of)
    done = invoke(lambda _: None, "--against", str(tmp_path), "--turns=3")
    assert ["run,", "wall_s", "3", "6", "0.50"] in [line.split() for line in done.stdout.splitlines()]
    assert (done.exit_code, "the hash differs" in done.stdout) == (1, True)


def test_missing_programs_skip_the_entry_and_name_the_remedy(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.delenv("CC", raising=False)
    done = CliRunner().invoke(model_check.command)
    assert done.exit_code == harness.SKIPPED
    assert "apt-get install spin" in done.stderr
    assert "no C compiler" in done.stderr


@pytest.mark.parametrize("command", [model_check.command, mutants.command], ids=lambda command: command.name)
def test_unknown_names_are_a_usage_error(command: click.Command) -> None:
    done = CliRunner().invoke(command, ["--only=no-such", "--only=nor-this"])
    assert (done.exit_code, "no-such, nor-this" in done.stderr) == (2, True)


def test_mutant_that_is_not_found_again_fails_the_run(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(stored, "search_seed_of", lambda _: 5)
    done = CliRunner().invoke(mutants.command, ["--again", "--only=half_is_a_quorum", "--limit=5", "--clean=0"])
    assert (done.exit_code, "SURVIVED" in done.stdout) == (1, True)
