"""The table of cmdlets: complete by the product's own reference, and true of our commands; what happens around them."""

from __future__ import annotations

import io
from collections.abc import Sequence
from pathlib import Path

import click
import pytest

from frontends.cli import command_of, helps_of
from frontends.cli.cmdlets.cmdlets import CMDLETS, NOT_EMULATED
from frontends.cli.cmdlets.execute import execute
from frontends.cli.cmdlets.help import explained, row
from frontends.cli.cmdlets.parameters import ARGUMENT, IGNORED, REFUSED, SUBJECT, Parameter
from frontends.cli.cmdlets.parser import Call
from orchestrator.errors import Exit, Failure
from tests.frontends.cli.product_cmdlets import PRODUCT

DOCUMENT = Path(__file__).parents[3] / "docs" / "cmdlets.md"


def _marked(parameter: Parameter, positional: Sequence[str]) -> str:
    at = f"@{positional.index(parameter.name)}" if parameter.name in positional else ""
    return f"{parameter.name}{at}{'!' if parameter.switch else ''}"


@pytest.mark.parametrize("name", sorted(CMDLETS))
def test_a_cmdlet_has_the_parameters_of_the_product_and_no_others(name: str) -> None:
    """Each is taken, needs nothing or is refused, and the last two say why; positions and switches are the same."""
    cmdlet = CMDLETS[name]
    reference = {each.rstrip("!") for each in PRODUCT[name]}
    assert {_marked(each, cmdlet.positional).rstrip("!") for each in cmdlet.parameters} == reference
    switches = {each.name for each in cmdlet.parameters if each.switch}
    known = {each.rstrip("!") for each in PRODUCT[name] if each.endswith("!")}
    taken = {each.name for each in cmdlet.parameters if each.to != REFUSED}
    assert switches == known & taken
    assert all(each.why for each in cmdlet.parameters if each.to in (IGNORED, REFUSED))


@pytest.mark.parametrize("name", sorted(CMDLETS))
def test_every_parameter_leads_to_something_that_our_command_has(name: str) -> None:
    """Options exist, those behind switches take no value, and values are among those that the option knows."""
    cmdlet = CMDLETS[name]
    command = command_of(cmdlet.words)
    options = {opt: param for param in command.params if isinstance(param, click.Option) for opt in param.opts}
    for each in cmdlet.parameters:
        option = each.to.split()[0]
        if not option.startswith("--"):
            continue
        assert option in options, f"-{each.name}"
        assert options[option].is_flag or not each.switch
        kind = options[option].type
        if each.values and isinstance(kind, click.Choice):
            assert set(each.values.values()) <= set(kind.choices)
    arguments = [param for param in command.params if isinstance(param, click.Argument)]
    assert len(arguments) >= len({SUBJECT, ARGUMENT} & {each.to for each in cmdlet.parameters})


def test_no_cmdlet_is_both_emulated_and_not() -> None:
    """One answer for each name."""
    assert not NOT_EMULATED.keys() & CMDLETS.keys()
    assert PRODUCT.keys() == CMDLETS.keys()


def test_the_document_lists_every_cmdlet_as_it_is() -> None:
    """docs/cmdlets.md: each cmdlet with its command, what it takes and what it returns."""
    rows = [line for line in DOCUMENT.read_text(encoding="utf-8").splitlines() if line.startswith("| `")]
    assert rows == [row(name) for name in CMDLETS]


def test_the_help_of_a_cmdlet_says_what_it_waits_for_and_what_it_cannot_do() -> None:
    """`hvc Suspend-ClusterNode --help` teaches the product's own parameters, in the words of our command."""
    text = " ".join(explained("Suspend-ClusterNode", helps_of).split())
    for words in (
        "-Drain Move the node's VMs to other nodes. -",
        "-Wait Until the node is drained",
        "returns Name, ID, State.",
    ):
        assert words in text
    assert "Not emulated: -Wait hvc ends the process itself" in " ".join(
        explained("Stop-ClusterNode", helps_of).split()
    )
    assert all(explained(name, helps_of).startswith(f"Usage: hvc {name} ") for name in CMDLETS)


class Shell:
    """Runs command lines by writing them down; `status` is what each returns, and `get` shows an object."""

    def __init__(self, status: int = Exit.OK) -> None:
        self.lines: list[str] = []
        self._status = status

    def __call__(self, line: Sequence[str]) -> int:
        self.lines.append(" ".join(line))
        click.echo("an object" if line[0] == "get" else "in our words")
        return Exit.OK if line[0] == "get" else self._status


LINES = (("drain", "A"), ("drain", "B"))
LOOKS = ("get", "node", "A", "B")


def test_standard_output_is_the_object_alone(capsys: pytest.CaptureFixture[str]) -> None:
    """Scripts read what the cmdlet returns; people also see what our commands tell."""
    shell = Shell()
    assert execute(Call(LINES, "Suspend-ClusterNode", ("A", "B"), LOOKS, returns=True), shell, helps_of) == Exit.OK
    assert shell.lines == ["drain A", "drain B", "get node A B"]
    assert capsys.readouterr() == ("an object\n", "in our words\nin our words\n")


def test_a_failure_ends_it_and_shows_nothing(capsys: pytest.CaptureFixture[str]) -> None:
    """The exit status is the command's own."""
    shell = Shell(Exit.REFUSED)
    assert execute(Call(LINES, "Suspend-ClusterNode", ("A", "B"), LOOKS, returns=True), shell, helps_of) == Exit.REFUSED
    assert shell.lines == ["drain A"]
    assert capsys.readouterr().out == ""


def test_what_if_does_nothing_and_says_what_would_be_done(capsys: pytest.CaptureFixture[str]) -> None:
    """-WhatIf: the objects are looked up, and stay as they are."""
    shell = Shell()
    execute(Call(LINES, "Suspend-ClusterNode", ("A", "B"), LOOKS, supposes=True, asks=True), shell, helps_of)
    assert shell.lines == ["get node A B"]
    said = capsys.readouterr().out.splitlines()
    assert said[0] == 'What if: Performing the operation "Suspend-ClusterNode" on target "A".'
    assert len(said) == 2


@pytest.mark.parametrize(("answer", "done"), [("y\n", True), ("\n", True), ("n\n", False), ("", False)])
def test_a_question_is_waited_for(monkeypatch: pytest.MonkeyPatch, answer: str, done: bool) -> None:
    """Remove-ClusterNode without -Force: nothing happens unless somebody says yes, nobody being one who does not."""
    monkeypatch.setattr("sys.stdin", io.StringIO(answer))
    shell, call = Shell(), Call(LINES, "Remove-ClusterNode", ("A", "B"), LOOKS, asks=True)
    if done:
        assert execute(call, shell, helps_of) == Exit.OK
    else:
        with pytest.raises(Failure, match="Remove-ClusterNode"):
            execute(call, shell, helps_of)
    assert bool(shell.lines) is done
