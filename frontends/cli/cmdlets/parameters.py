"""Describes what a cmdlet and its parameters are to `hvc`, and holds the parameters that many cmdlets have in common.

Data only; `aliases` reads command lines.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

SUBJECT: Final = "(subject)"
"""What the cmdlet is about: our command takes it as its first argument."""
ARGUMENT: Final = "(argument)"
"""A further argument of our command."""
IGNORED: Final = "(ignored)"
"""It asks for what is so anyway; `why` says so."""
REFUSED: Final = "(refused)"
"""Nothing here can do it; `why` says so."""
WHAT_IF: Final = "(what if)"
CONFIRM: Final = "(confirm)"
PASS_THRU: Final = "(pass through)"


@dataclass(frozen=True, slots=True)
class Parameter:
    """A parameter of a cmdlet. `to`: an option of ours, words with `{}` for the value, or a mark above.

    `many`: several values with commas. `values`: the only ones it takes, and what they are called here. `unless`: words
    of ours where it is not given, for the product's default is another than ours. `beside`: a switch without which it
    means nothing. `unasked`: given, nobody is asked first. `why`: it needs nothing, or is refused; or what there is to
    know besides.
    """

    name: str
    to: str = SUBJECT
    switch: bool = False
    many: bool = False
    aliases: tuple[str, ...] = ()
    values: Mapping[str, str] = field(default_factory=dict)
    unless: tuple[str, ...] = ()
    beside: str = ""
    unasked: bool = False
    why: str = ""


@dataclass(frozen=True, slots=True)
class Cmdlet:
    """A cmdlet as a command line of ours, which `words` begin and `always` end. `positional`: what needs no name.

    `noun`: the kind of object that it returns, as `hvc get` shows it, unless it is `silent`; "" where that shows none
    of its kind. `tells`: what it prints that is no object. `asks`: before it acts. `until`: what it waits for, where
    that is not the end of it all.
    """

    words: tuple[str, ...]
    parameters: tuple[Parameter, ...]
    positional: tuple[str, ...] = ("Name",)
    noun: str = ""
    tells: str = ""
    silent: bool = False
    asks: bool = False
    until: str = ""
    always: tuple[str, ...] = ()

    @property
    def acts(self) -> bool:
        """Whether it does something, to one object after the other; others only show."""
        return self.words[0] not in ("get", "test")

    @property
    def needs(self) -> str:
        """The parameter without which it does not know what it is about, "" for none."""
        return next((each.name for each in self.parameters if self.acts and each.to == SUBJECT), "")


def option(name: str, to: str, *aliases: str, many: bool = False) -> Parameter:
    """A parameter with a value, for which we have an option that takes it."""
    return Parameter(name, to, many=many, aliases=aliases)


def switch(name: str, to: str, *aliases: str) -> Parameter:
    """A parameter without a value, for which we have an option or a mark above."""
    return Parameter(name, to, switch=True, aliases=aliases)


def needless(why: str, *names: str) -> tuple[Parameter, ...]:
    """Parameters with a value that ask for what is so anyway."""
    return tuple(Parameter(name, IGNORED, why=why) for name in names)


def refused(why: str, *names: str) -> tuple[Parameter, ...]:
    """Parameters that are refused, for a reason that is true of each."""
    return tuple(Parameter(name, REFUSED, why=why) for name in names)


_SESSION: Final = "it is of a PowerShell session, and hvc runs in none"
POWERSHELL: Final = (
    Parameter("Verbose", IGNORED, switch=True, aliases=("vb",), why="what happens is told anyway"),
    Parameter("Debug", IGNORED, switch=True, aliases=("db",), why="`hvc log` has the details"),
    Parameter("ErrorAction", IGNORED, aliases=("ea",), values={"Stop": "", "Continue": ""},
              why="an error is told and is the exit status; `2>/dev/null || true` goes on without a word"),
    *refused(_SESSION, "ErrorVariable", "InformationAction", "InformationVariable", "OutVariable", "OutBuffer",
              "PipelineVariable", "WarningAction", "WarningVariable"),
)  # fmt: skip
"""What every cmdlet takes."""

NAME: Final = Parameter("Name")
NAMES: Final = Parameter("Name", many=True)
CLUSTER: Final = option("Cluster", "--lab")
ITSELF: Final = (Parameter("InputObject", many=True), CLUSTER)
"""For a cmdlet about one kind of object: a name stands for the object itself."""
OF_CLUSTER: Final = (option("InputObject", "--lab"), CLUSTER)
QUESTIONS: Final = (switch("WhatIf", WHAT_IF, "wi"), switch("Confirm", CONFIRM, "cf"))
CIM: Final = (
    CLUSTER,
    *refused("the lab is chosen with -Cluster", "CimSession"),
    *refused("there is one lab, and nothing to throttle", "ThrottleLimit"),
    *refused("hvc has no jobs; a shell's & does it", "AsJob"),
)
HYPER_V: Final = (
    *needless("the cluster knows on which host the VM is", "ComputerName"),
    *refused("there are no accounts", "Credential"),
    *refused("the lab is chosen with --lab", "CimSession"),
    *refused("hvc has no jobs; a shell's & does it", "AsJob"),
    *refused("a checkpoint is a file: there is no object of it", "Passthru"),
    *refused("VMs are named", "VM"),
)
WAIT: Final = option("Wait", "--wait")
ONE_STEP: Final = needless("it is done in one step", "Wait")
NO_ID: Final = refused("a VM has no other id than its name", "VMId")
UNLOCKED: Final = Parameter("IgnoreLocked", IGNORED, switch=True, why="a lock keeps a VM from nothing but moving")
BEST: Final = refused("it starts where it was last, and on the best node where that one cannot", "ChooseBestNode")
_RULES: Final = {
    "SameNode": "same-node",
    "DifferentNode": "different-node",
    "SameFaultDomain": "same-fault-domain",
    "DifferentFaultDomain": "different-fault-domain",
}
RULE_TYPE: Final = Parameter("RuleType", "--kind", values=_RULES)
PASSES_THRU: Final = switch("PassThru", PASS_THRU)
