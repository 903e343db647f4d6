"""Understands other ways to say a command: with its noun (`hvc move group D1`), or as the product's cmdlet.

Words in, words of plain commands out; nothing is carried out here. A cmdlet or parameter that only the product has is
refused with the reason; one that the product does not have either is an error.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

import click

from frontends.cli.terminal.output import FORMS
from orchestrator.errors import Exit, Failure

from .cmdlets import CMDLETS, NOT_EMULATED
from .parameters import (
    ARGUMENT,
    CONFIRM,
    IGNORED,
    PASS_THRU,
    POWERSHELL,
    REFUSED,
    SUBJECT,
    WHAT_IF,
    Cmdlet,
    Parameter,
)

_CMDLET: Final = re.compile(r"[A-Za-z]+-[A-Za-z]*Cluster[A-Za-z]*", re.IGNORECASE)
_OF_LAB: Final = ("--lab", "-L", "--state", "--compose", "--project")
_FORM: Final = ("-o", "--output")
_HELP: Final = ("--help", "-h", "-?")


Options = Callable[[Sequence[str]], Mapping[str, bool]]
"""The options that the command of these words has, and whether each takes a value."""


@dataclass(frozen=True, slots=True)
class Call:
    """What somebody has said: command lines of ours, one after the other.

    Of a cmdlet also its name, the command that `looks` at the objects it is about, and whether what that prints is what
    the cmdlet `returns`. `asks`: only if somebody says yes. `supposes`: nothing is done. `helps`: it is explained.
    """

    lines: tuple[tuple[str, ...], ...]
    cmdlet: str = ""
    about: tuple[str, ...] = ()
    looks: tuple[str, ...] = ()
    returns: bool = False
    asks: bool = False
    supposes: bool = False
    helps: bool = False


def parse(arguments: Sequence[str], options: Options) -> Call | None:
    """What a command line comes to. Raises Failure and click.UsageError for what cannot be said."""
    first = arguments[0]
    known = {name.lower(): name for name in (*CMDLETS, *NOT_EMULATED)}
    if first.lower() not in known and not _CMDLET.fullmatch(first):
        return None
    name = known.get(first.lower())
    if name is None:
        from model.formats.suggestions import suggest

        remedy = suggest(first, known.values()) or "see `hvc --help`"
        raise Failure(Exit.NOT_FOUND, f"the product has no cmdlet {first!r} that is known here", remedy)
    if name in NOT_EMULATED:
        why = NOT_EMULATED[name]
        raise Failure(Exit.REFUSED, f"{name} is not emulated: {why}", "docs/conformance.md lists what is")
    if any(word in _HELP for word in arguments[1:]):
        return Call((), name, helps=True)
    line = _Line(name, CMDLETS[name], options(CMDLETS[name].words))
    line.read(arguments[1:])
    return line.call()


class _Line:
    """One line of PowerShell: parameters with their values, and values without a name."""

    def __init__(self, name: str, cmdlet: Cmdlet, options: Mapping[str, bool]) -> None:
        self._name = name
        self._cmdlet = cmdlet
        self._options = options
        self._parameters = {each.name: each for each in (*cmdlet.parameters, *POWERSHELL)}
        self._free = list(cmdlet.positional)
        self._given: set[str] = set()
        self._about: list[str] = []
        self._arguments: list[str] = []
        self._words: list[str] = []  # what parameters have become
        self._lab: list[str] = []  # which lab is meant
        self._form: list[str] = []
        self._asks = cmdlet.asks
        self._supposes = False
        self._returns = not cmdlet.silent

    def call(self) -> Call:
        """What has been read, as command lines."""
        cmdlet, rest = self._cmdlet, [*self._arguments, *self._words]
        for each in cmdlet.parameters:
            if each.unless and each.name not in self._given:
                rest += each.unless
            if each.beside and each.name in self._given and each.beside not in self._given:
                raise click.UsageError(f"-{each.name} of {self._name} means nothing without -{each.beside}")
        rest += [*cmdlet.always, *self._lab]
        if not cmdlet.acts:
            return Call(((*cmdlet.words, *self._about, *rest, *self._form),), self._name, supposes=self._supposes)
        if cmdlet.needs and not self._about:
            text = f"-{cmdlet.needs} of {self._name} is missing"
            raise click.UsageError(f"{text}: here are no pipeline and no local node that could say it")
        looks = ("get", cmdlet.noun, *self._about, *self._lab, *self._form) if cmdlet.noun else ()
        lines = tuple((*cmdlet.words, each, *rest) for each in self._about) or ((*cmdlet.words, *rest),)
        return Call(lines, self._name, tuple(self._about), looks, self._returns, self._asks, self._supposes)

    def read(self, arguments: Sequence[str]) -> None:
        """Take in what stands behind the cmdlet's name."""
        rest = iter(arguments)
        for word in rest:
            if word.startswith("--") or word in ("-o", "-L"):
                self._ours(word, rest)
            elif word.startswith("-"):
                self._parameter(word, rest)
            elif self._free:
                self._value(self._parameters[self._free.pop(0)], _whole(word, rest))
            else:
                raise click.UsageError(f"{self._name} takes no further value: {word!r}")

    def _ours(self, word: str, rest: Iterator[str]) -> None:
        """An option of ours among the parameters."""
        name, equals, value = word.partition("=")
        if name in _FORM and name not in self._options:
            value = value if equals else next(rest, "")
            if value not in FORMS:
                raise click.UsageError(f"{name} is one of {', '.join(FORMS)}")
            self._form = [name, value]
            return
        words = [word, next(rest, "")] if self._options.get(name, False) and not equals else [word]
        (self._lab if name in _OF_LAB else self._words).extend(words)

    def _parameter(self, word: str, rest: Iterator[str]) -> None:
        given, colon, value = word[1:].partition(":")
        parameter = self._meant(given)
        if parameter.to == REFUSED:
            text = f"-{parameter.name} of {self._name} is not emulated: {parameter.why}"
            raise Failure(Exit.REFUSED, text, f"`hvc {self._name} --help` has what it takes")
        if parameter.name in self._free:
            self._free.remove(parameter.name)
        if parameter.switch:
            if colon and not value:  # a Unix shell has put its own variable of that name there, which is empty
                raise click.UsageError(f"write {word}false or {word}true, without a $ for the shell to replace")
            self._switch(parameter, on=value.lower() not in ("$false", "false"))
            return
        if not colon:
            value = next(rest, "")
        if not value:
            raise click.UsageError(f"-{parameter.name} of {self._name} needs a value")
        self._value(parameter, _whole(value, rest))

    def _meant(self, given: str) -> Parameter:
        """The parameter: its name or an alias in any case, or as much of its name as no other one begins with."""
        wanted = given.lower()
        for each in self._parameters.values():
            if wanted in (each.name.lower(), *(alias.lower() for alias in each.aliases)):
                return each
        found = [
            each
            for each in self._parameters.values()
            if any(name.lower().startswith(wanted) for name in (each.name, *each.aliases))
        ]
        if len(found) == 1:
            return found[0]
        if found:
            names = ", ".join(f"-{each.name}" for each in found)
            raise click.UsageError(f"-{given} of {self._name} could be several: {names}")
        known = ", ".join(f"-{each.name}" for each in self._cmdlet.parameters)
        raise click.UsageError(f"{self._name} has no -{given}, in the product either; it has {known}")

    def _switch(self, parameter: Parameter, *, on: bool) -> None:
        if parameter.to == CONFIRM:
            self._asks = on
            return
        if not on:
            return
        self._given.add(parameter.name)
        self._asks = self._asks and not parameter.unasked
        self._supposes = self._supposes or parameter.to == WHAT_IF
        self._returns = self._returns or parameter.to == PASS_THRU
        if parameter.to.startswith("--"):
            self._words.append(parameter.to)

    def _value(self, parameter: Parameter, text: str) -> None:
        self._given.add(parameter.name)
        to = parameter.to
        values = [part for part in text.split(",") if part] if parameter.many else [text]
        if parameter.values:
            values = [self._called(parameter, each) for each in values]
        if to == IGNORED:
            return
        if to == SUBJECT:
            self._about += values
        elif to == ARGUMENT:
            self._arguments += values
        elif "{}" in to:
            self._words += [part.format(text) for part in to.split()]
        elif to == "--lab":
            self._lab += () if text == "." else (to, text)
        elif self._options.get(to, True):
            self._words += [word for each in values for word in (to, each)]
        else:
            self._words.append(to)  # a flag of ours, whatever the value

    def _called(self, parameter: Parameter, value: str) -> str:
        """What a value of the product is called here."""
        for name, ours in parameter.values.items():
            if name.lower() == value.lower():
                return ours
        if parameter.why:
            text = f"-{parameter.name} {value} is not emulated: {parameter.why}"
            raise Failure(Exit.REFUSED, text, f"write one of {', '.join(parameter.values)}")
        raise click.UsageError(f"-{parameter.name} of {self._name} is one of {', '.join(parameter.values)}")


def _whole(value: str, rest: Iterator[str]) -> str:
    """A value with all that follows its commas: a shell makes several words of `HyperV-1, HyperV-2`."""
    while value.endswith(","):
        more = next(rest, "")
        if not more:
            break
        value += more
    return value
