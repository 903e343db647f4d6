"""`hvc study` end to end, and its worker pool."""

from __future__ import annotations

import importlib
import json
import os
from dataclasses import replace
from pathlib import Path

import pytest

from analysis.study.monte_carlo import REPLICATIONS
from analysis.study.report import BEGIN, END, replace_section
from analysis.study.study import run
from analysis.study.worker_pool import MAX_DEATHS, WorkersLost, parallel_map
from frontends import cli
from tests.analysis.study.study_bench import rate, study, topology

FILE = """\
why = "Is one host enough?"
years = 40
boot_s = 1
[rates]
host = { mttf_h = 300, mttr_h = 4 }
array = { mttf_h = 3000, mttr_h = 6 }
path = { mttf_h = inf, mttr_h = 4 }
bus = { mttf_h = inf, mttr_h = 4 }
guest_os = { mttf_h = 500, mttr_min = 2 }
application = { mttf_h = 400, mttr_s = 30 }
[[topology]]
name = "one"
hosts = 1
witness = false
[[topology]]
name = "two"
hosts = 2
witness = true
"""


@pytest.fixture
def file(tmp_path: Path) -> str:
    """Write a small study file and return its path."""
    path = tmp_path / "small.toml"
    path.write_text(FILE, encoding="utf-8")
    return str(path)


def test_result_does_not_depend_on_the_number_of_workers() -> None:
    """The result depends only on the study and its seed."""
    pair = topology(2, witness=True)
    small = replace(study(40, host=rate(300, 4), guest_os=rate(500, 1)), topologies=(topology(1), pair))
    reports: list[tuple[str, int, int]] = []
    alone = run(small, 1, 1, lambda *args: reports.append(args), lambda parts: pytest.fail(f"lost {parts}"))
    many = run(small, 1, 3, lambda *args: None, lambda parts: pytest.fail(f"lost {parts}"))
    assert alone == many
    assert reports[-1] == ("replications run", 2 * REPLICATIONS, 2 * REPLICATIONS)
    other = run(replace(small, seed=2), 1, 1, lambda *args: None, lambda parts: None)
    assert other != alone


def dies_once(part: tuple[Path, int]) -> int:
    """Square the number, but kill the process on the first attempt at number 3."""
    folder, number = part
    if number == 3 and not (folder / "died").exists():
        (folder / "died").touch()
        os._exit(1)
    return number * number


def always_dies(part: int) -> int:
    """Kill the worker process."""
    os._exit(1)


def test_work_of_a_dead_worker_is_reported_and_retried(tmp_path: Path) -> None:
    """The caller learns which parts were unfinished and still gets every result."""
    lost: list[list[tuple[Path, int]]] = []
    results = parallel_map(dies_once, [(tmp_path, number) for number in range(6)], 2, lambda done: None, lost.append)
    assert results == [number * number for number in range(6)]
    assert len(lost) == 1
    assert (tmp_path, 3) in lost[0]


def test_pool_gives_up_when_workers_keep_dying() -> None:
    """A part that kills every worker raises an error instead of being retried forever."""
    lost: list[list[int]] = []
    with pytest.raises(WorkersLost, match="4 parts left"):
        parallel_map(always_dies, [1, 2, 3, 4], 2, lambda done: None, lost.append)
    assert len(lost) == MAX_DEATHS - 1


def test_exception_in_work_reaches_the_caller() -> None:
    """An exception is not treated as a worker's death."""
    with pytest.raises(ZeroDivisionError):
        parallel_map(lambda part: 1 // part, [1, 0], 1, lambda done: None, lambda parts: None)


def test_tables_json_and_pictures(file: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """The command prints tables or JSON, saves SVG and PNG plots, and updates a Markdown document."""
    document = tmp_path / "page.md"
    document.write_text(f"before\n{BEGIN}\nold\n{END}\nafter\n", encoding="utf-8")
    pictures = [tmp_path / "out.svg", tmp_path / "out.png"]
    plots = [arg for picture in pictures for arg in ("--plot", str(picture))]
    assert cli.run(["study", "run", file, "--samples", "1", "--workers", "1", *plots, "--into", str(document)]) == 0
    printed = capsys.readouterr().out
    for part in ("availability", "nines (95 %)", "by cause", "by duration", "Measured with the real cores", "Student"):
        assert part in printed
    assert pictures[0].read_text(encoding="utf-8").startswith("<?xml")
    assert "guest os" in pictures[0].read_text(encoding="utf-8")
    assert pictures[1].read_bytes().startswith(b"\x89PNG")
    page = document.read_text(encoding="utf-8")
    assert page.startswith("before\n")
    assert page.endswith("after\n")
    assert "old" not in page
    assert "| two | " in page
    first = pictures[0].read_bytes()
    assert (
        cli.run(["study", "run", file, "--samples", "1", "--workers", "2", "--json", "--plot", str(pictures[0])]) == 0
    )
    assert pictures[0].read_bytes() == first, "the plot is reproducible"
    result = json.loads(capsys.readouterr().out)
    one, two = result["topologies"]
    assert one["availability_95"][0] <= one["availability"] <= one["availability_95"][1]
    assert two["availability"] > one["availability"]
    assert sum(two["downtime_min_a_year_by_cause"].values()) == pytest.approx(two["downtime_min_a_year"])
    bins = sum(map(sum, two["incidents_a_year_by_cause_and_bin"].values()))
    assert bins == pytest.approx(two["incidents_a_year"])


def test_invalid_file_or_usage_fails_before_simulating(
    file: str, tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """The command exits with status 2 and lists every problem with its remedy."""
    bad = tmp_path / "bad.toml"
    bad.write_text(FILE.replace("array =", "tape ="), encoding="utf-8")
    assert cli.run(["study", "run", str(bad)]) == 2
    output = capsys.readouterr().err
    assert "has 2 problems; nothing was run" in output
    assert "the rates of `array` are missing" in output
    assert cli.run(["study", "run", str(tmp_path / "none.toml")]) == 2
    assert "none.toml" in capsys.readouterr().err
    assert cli.run(["study", "run", file, "--plot", "out.pdf"]) == 2
    assert "out.pdf" in capsys.readouterr().err
    plain = tmp_path / "plain.md"
    plain.write_text("no marks\n", encoding="utf-8")
    assert cli.run(["study", "run", file, "--into", str(plain)]) == 2
    assert BEGIN in capsys.readouterr().err
    real = importlib.import_module

    def without(name: str, package: str | None = None) -> object:
        if name.startswith("matplotlib"):
            raise ImportError(f"No module named {name!r}")
        return real(name, package)

    monkeypatch.setattr(importlib, "import_module", without)
    assert cli.run(["study", "run", file, "--plot", str(tmp_path / "out.svg")]) == 2
    assert "hvcluster[study]" in capsys.readouterr().err
    assert not (tmp_path / "out.svg").exists()


def test_help_shows_an_example_file_and_commands(capsys: pytest.CaptureFixture[str]) -> None:
    """`--help` is enough to write a first study."""
    assert cli.run(["study", "run", "--help"]) == 0
    output = capsys.readouterr().out
    assert "[[topology]]" in output
    assert "--plot out.svg" in output


def test_document_without_both_markers_is_rejected() -> None:
    """Both markers must be present, in the right order."""
    for text in ("", BEGIN, f"{END}{BEGIN}"):
        with pytest.raises(ValueError, match="must contain the marker"):
            replace_section(text, "table")
