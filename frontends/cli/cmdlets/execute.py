"""Carries out what somebody has said; of a cmdlet also what it asks before, and what it returns.

A cmdlet puts only the object that it returns on standard output; what our commands print on the way goes to standard
error. If that object cannot be shown, the exit status is still that of what was done.
"""

from __future__ import annotations

import contextlib
import os
import sys
from collections.abc import Callable, Mapping, Sequence

import click

from orchestrator.errors import Exit, Failure

from .parser import Call

Run = Callable[[Sequence[str]], int]
"""Runs one command line of ours. Returns its exit status, or raises as click commands do."""


def execute(call: Call, run: Run, helps_of: Callable[[Sequence[str]], Mapping[str, str]]) -> int:
    """Do what was said; `helps_of` as in `explained`. Returns an exit status. Raises what its commands raise."""
    if call.helps:
        from .help import explained

        click.echo(explained(call.cmdlet, helps_of))
        return Exit.OK
    if call.supposes:
        _suppose(call, run)
        return Exit.OK
    if call.asks:
        _ask(call)
    if not call.looks and not call.about:
        return _each(call, run)
    with contextlib.redirect_stdout(sys.stderr):
        status = _each(call, run)
    if status == Exit.OK and call.returns:
        try:
            run(call.looks)
        except Failure as error:
            click.echo(f"hvc: done, but it cannot be shown: {error.text}", err=True)
    return status


def _each(call: Call, run: Run) -> int:
    """One line after the other, up to the first that does not succeed."""
    return next((status for line in call.lines if (status := run(line)) != Exit.OK), Exit.OK)


def _suppose(call: Call, run: Run) -> None:
    """Say what would be done, to objects that are there."""
    if call.looks:
        with open(os.devnull, "w", encoding="utf-8") as nowhere, contextlib.redirect_stdout(nowhere):
            run(call.looks)
    for target in call.about or ("the cluster",):
        click.echo(f'What if: Performing the operation "{call.cmdlet}" on target "{target}".')


def _ask(call: Call) -> None:
    """Raises Failure unless somebody agrees."""
    what = f"{call.cmdlet} {', '.join(call.about)}".rstrip()
    try:
        agreed = click.confirm(f"Are you sure you want to perform this action? {what}", default=True, err=True)
    except click.Abort:
        text = f"{call.cmdlet} asks before it acts, and nobody answers"
        raise Failure(
            Exit.REFUSED, text, "-Confirm:false does not ask; nor does -Force, where the cmdlet has it"
        ) from None
    if not agreed:
        raise Failure(Exit.REFUSED, f"{what}: not done, for the answer was no")
