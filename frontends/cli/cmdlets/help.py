"""Explains what a cmdlet takes, does and returns: as its `--help`, and as a row of docs/cmdlets.md.

Every word comes from the table of cmdlets or from the help of our commands.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Final

import click

from orchestrator.observe.inventory import NOUNS

from .cmdlets import CMDLETS
from .parameters import CONFIRM, IGNORED, PASS_THRU, REFUSED, SUBJECT, WHAT_IF, Cmdlet, Parameter

WIDTH: Final = 110
_WORDS: Final = {
    SUBJECT: "What it is about.",
    WHAT_IF: "Say what would be done, and do nothing.",
    CONFIRM: "Ask first; -Confirm:false does not.",
    PASS_THRU: "Return it afterwards.",
}
_USUAL: Final = frozenset({"Cluster", "InputObject", "WhatIf", "Confirm"})
"""Parameters that a row leaves out, for they mean the same everywhere."""


def explained(name: str, helps_of: Callable[[Sequence[str]], Mapping[str, str]]) -> str:
    """The help of a cmdlet. `helps_of`: the help of each option of the command that begins with some words."""
    cmdlet = CMDLETS[name]
    helps = helps_of(cmdlet.words)
    out = click.HelpFormatter(width=WIDTH)
    out.write_usage(f"hvc {name}", " ".join(_usage(cmdlet, each) for each in cmdlet.parameters if each.to != REFUSED))
    out.write_paragraph()
    asks = " It asks before it acts." if cmdlet.asks else ""
    command = f"`hvc {' '.join((*cmdlet.words, *cmdlet.always))}`"
    until = f" It waits {cmdlet.until}." if cmdlet.until else ""
    out.write_text(f"The product's cmdlet, as {command}.{asks}{until} It returns {returns(cmdlet)}.")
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
    parts = [_WORDS.get(to) or helps.get(to.split(" ")[0], "")]
    if "{}" in to:
        parts = [f"As `{to.format('VALUE')}`."]
    if why:
        parts.append(f"{why}.")
    if parameter.values:
        parts.append(f"One of {', '.join(parameter.values)}.")
    if parameter.aliases:
        parts.append(f"Also -{', -'.join(parameter.aliases)}.")
    return " ".join(filter(None, parts))


def returns(cmdlet: Cmdlet) -> str:
    """What it prints: the columns of an object, or in words; "nothing"."""
    noun = cmdlet.noun if cmdlet.acts else cmdlet.words[1]
    return cmdlet.tells or ("nothing" if cmdlet.silent else ", ".join(NOUNS[noun].columns))


def waits(cmdlet: Cmdlet) -> str:
    """Whether it returns when all is done, "" where there is nothing to wait for."""
    if cmdlet.until:
        return cmdlet.until
    if any(each.unless for each in cmdlet.parameters):
        return "**only with -Wait**"
    return "yes; not with -Wait 0" if any(each.to == "--wait" for each in cmdlet.parameters) else "yes" * cmdlet.acts


def row(name: str) -> str:
    """The cmdlet's row in docs/cmdlets.md: its command, the parameters that it takes, what it waits for and returns."""
    cmdlet = CMDLETS[name]
    taken = [each.name for each in cmdlet.parameters if each.to not in (IGNORED, REFUSED) or each.unless]
    taken = [each for each in taken if each not in _USUAL]
    command = f"`hvc {' '.join((*cmdlet.words, *cmdlet.always))}`"
    cells = (f"`{name}`", command, ", ".join(taken), waits(cmdlet), returns(cmdlet))
    return "".join(f"| {cell} " if cell else "| " for cell in cells) + "|"
