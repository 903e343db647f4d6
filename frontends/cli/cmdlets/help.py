"""Generate a cmdlet's `--help` and its row in the cmdlet reference, from the cmdlet table and the commands' help."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Final

import click

from orchestrator.observe.inventory import NOUNS

from .cmdlets import CMDLETS
from .parameters import CONFIRM, IGNORED, PASS_THRU, REFUSED, SUBJECT, WHAT_IF, Cmdlet, Parameter

WIDTH: Final = 110
_MARKER_HELP: Final = {
    SUBJECT: "The object to act on.",
    WHAT_IF: "Show what would be done, without doing it.",
    CONFIRM: "Prompt for confirmation; -Confirm:false skips the prompt.",
    PASS_THRU: "Return the object afterwards.",
}
_COMMON: Final = frozenset({"Cluster", "InputObject", "WhatIf", "Confirm"})
"""Parameters that mean the same for every cmdlet, and are omitted from the reference."""


def format_help(name: str, helps_of: Callable[[Sequence[str]], Mapping[str, str]]) -> str:
    """Return a cmdlet's help. `helps_of` maps the options of an `hvc` command to their help texts."""
    cmdlet = CMDLETS[name]
    helps = helps_of(cmdlet.words)
    out = click.HelpFormatter(width=WIDTH)
    out.write_usage(f"hvc {name}", " ".join(_usage(cmdlet, each) for each in cmdlet.parameters if each.to != REFUSED))
    out.write_paragraph()
    confirm = " It prompts for confirmation." if cmdlet.confirm else ""
    command = f"`hvc {' '.join((*cmdlet.words, *cmdlet.always))}`"
    until = f" It waits {cmdlet.until}." if cmdlet.until else ""
    out.write_text(f"Runs {command}.{confirm}{until} It returns {returns(cmdlet)}.")
    with out.section("Parameters"):
        out.write_dl([(f"-{each.name}", _meaning(each, helps)) for each in cmdlet.parameters if each.to != REFUSED])
    refused = [(f"-{each.name}", each.why) for each in cmdlet.parameters if each.to == REFUSED]
    if refused:
        with out.section("Not emulated"):
            out.write_dl(refused)
    return out.getvalue().rstrip("\n")


def _usage(cmdlet: Cmdlet, parameter: Parameter) -> str:
    name = f"-{parameter.name}"
    if parameter.switch:
        return f"[{name}]"
    name = f"[{name}]" if parameter.name in cmdlet.positional else name
    return f"[{name} {'VALUE,...' if parameter.many else 'VALUE'}]"


def _meaning(parameter: Parameter, helps: Mapping[str, str]) -> str:
    to, why = parameter.to, parameter.why[:1].upper() + parameter.why[1:]
    parts = [_MARKER_HELP.get(to) or helps.get(to.split(" ")[0], "")]
    if "{}" in to:
        parts = [f"Same as `{to.format('VALUE')}`."]
    if why:
        parts.append(f"{why}.")
    if parameter.values:
        parts.append(f"One of {', '.join(parameter.values)}.")
    if parameter.aliases:
        parts.append(f"Alias: -{', -'.join(parameter.aliases)}.")
    return " ".join(filter(None, parts))


def returns(cmdlet: Cmdlet) -> str:
    """Describe the cmdlet's output: its columns, a phrase, or "nothing"."""
    noun = cmdlet.noun if cmdlet.mutates else cmdlet.words[1]
    return cmdlet.output or ("nothing" if cmdlet.silent else ", ".join(NOUNS[noun].columns))


def waits(cmdlet: Cmdlet) -> str:
    """Describe whether the cmdlet waits for completion. Return "" for a read-only cmdlet."""
    if cmdlet.until:
        return cmdlet.until
    if any(each.if_absent for each in cmdlet.parameters):
        return "**only with -Wait**"
    return "yes; not with -Wait 0" if any(each.to == "--wait" for each in cmdlet.parameters) else "yes" * cmdlet.mutates


def row(name: str) -> str:
    """Return the cmdlet's Markdown table row: command, parameters, waiting behaviour and output."""
    cmdlet = CMDLETS[name]
    taken = [each.name for each in cmdlet.parameters if each.to not in (IGNORED, REFUSED) or each.if_absent]
    taken = [each for each in taken if each not in _COMMON]
    command = f"`hvc {' '.join((*cmdlet.words, *cmdlet.always))}`"
    cells = (f"`{name}`", command, ", ".join(taken), waits(cmdlet), returns(cmdlet))
    return "".join(f"| {cell} " if cell else "| " for cell in cells) + "|"
