"""`hvc` answers from prebuilt words what click would say, and knows the names in the labs of this machine."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import click
import pytest
from click.shell_completion import BashComplete, FishComplete, ShellComplete, ZshComplete

from orchestrator.cli import cli
from orchestrator.entry import quick
from tools import words

SHELLS: dict[str, type[ShellComplete]] = {"bash": BashComplete, "zsh": ZshComplete, "fish": FishComplete}


def _commands(command: click.Command) -> Iterator[click.Command]:
    yield command
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            inner = command.get_command(context, name)
            assert inner is not None
            yield from _commands(inner)


@pytest.fixture(autouse=True)
def as_if_nobody_had_asked_for_help(monkeypatch: pytest.MonkeyPatch) -> None:
    """A command of click keeps the first help option that it was asked for, whatever that was called."""
    for command in _commands(cli):
        monkeypatch.setattr(command, "_help_option", None)


def test_the_prebuilt_words_are_current() -> None:
    """After a change of a command or its help: `make words`."""
    assert {path: Path(path).read_text() for path in words.texts()} == words.texts(), "make words"


def _lines(found: dict[str, Any], path: list[str]) -> Iterator[list[str]]:
    yield [*path, ""]
    yield [*path, "-"]
    yield [*path, "--j"]
    yield [*path, "x"]
    for name, inner in found.get("words", {}).items():
        yield [*path, name[:2]]
        yield from _lines(inner, [*path, name])


@pytest.mark.parametrize("shell", SHELLS)
def test_words_are_completed_as_the_commands_themselves_would(shell: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Every command, its options and its words; where there is no lab, nobody knows names."""
    monkeypatch.setenv("XDG_STATE_HOME", "/nowhere")
    monkeypatch.setattr(quick, "OTHERS", ())
    asked = 0
    for line in _lines(quick._words(), []):
        text = " ".join(["hvc", *line])
        at = line[-1] if shell == "fish" else str(len(line))
        monkeypatch.setenv("COMP_WORDS", text)
        monkeypatch.setenv("COMP_CWORD", at)
        found = quick.completed(text, at, shell)
        assert found is not None
        said = "\n".join(quick._line(item, shell) for item in found)
        assert said == SHELLS[shell](cli, {}, "hvc", "_HVC_COMPLETE").complete(), text
        asked += 1
    assert asked > 300


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("hvc kill h", ["HyperV-1", "HyperV-2"]),
        ("hvc kill s", ["san", "switch"]),
        ("hvc move ", ["D1", "web"]),
        ("hvc move D1 --to ", ["HyperV-1", "HyperV-2"]),
        ("hvc get node ", ["HyperV-1", "HyperV-2"]),
        ("hvc get node HyperV-1 HyperV-2 ", ["HyperV-1", "HyperV-2"]),
        ("hvc kill HyperV-1 ", []),
        ("hvc why w", ["web"]),
    ],
)
def test_names_come_from_the_labs_of_this_machine(
    line: str, expected: list[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Nodes where a node is asked for, VMs and roles where one of them is; what is no lab is passed over."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    monkeypatch.delenv("HVC_STATE", raising=False)
    (tmp_path / "hvcluster" / "lab").mkdir(parents=True)
    (tmp_path / "hvcluster" / "broken").mkdir()
    (tmp_path / "hvcluster" / "broken" / "cluster.json").write_text("{")
    nodes, groups = [{"name": "HyperV-1"}, {"name": "HyperV-2"}], [{"name": "D1"}, {"name": "web"}]
    (tmp_path / "hvcluster" / "lab" / "cluster.json").write_text(json.dumps({"nodes": nodes, "groups": groups}))
    found = quick.completed(line, str(len(line.split(" ")) - 1), "bash")
    assert found is not None
    assert [word for _, word, _ in found] == expected


def test_what_has_to_be_asked_is_left_to_the_commands() -> None:
    """Cmdlets, and words in quotes."""
    assert quick.completed("hvc Get-", "1", "bash") is None
    assert quick.completed("hvc kill 'Hyper", "2", "bash") is None


@pytest.mark.parametrize("columns", [quick.NARROW, quick.WIDE, 250])
def test_the_overview_is_the_one_of_click(columns: int) -> None:
    """On terminals of the usual widths."""
    text = quick.overview(columns)
    context = click.Context(cli, info_name="hvc", terminal_width=min(columns, quick.WIDE) - 2)
    context.help_option_names = ["-h", "--help"]
    assert text == cli.get_help(context)
    assert quick.overview(100) is None
