"""`hvc sim` and `hvc study`: hand their arguments to the simulator.

The only module of `orchestrator` that imports the simulator, and it does so only when a command is called.
"""

from __future__ import annotations

from typing import Final

import click

from .run import unreadable

_HANDED_ON: Final = {"ignore_unknown_options": True, "help_option_names": []}


@click.command(context_settings=_HANDED_ON, add_help_option=False)
@click.argument("arguments", nargs=-1, type=click.UNPROCESSED)
def sim(arguments: tuple[str, ...]) -> int:
    """Run a cluster in the deterministic simulator (`hvc sim --help` tells more)."""
    from frontends.cli.sim import main

    from .console import of_history

    with unreadable():
        return main(list(arguments), of_history)


@click.command(context_settings=_HANDED_ON, add_help_option=False)
@click.argument("arguments", nargs=-1, type=click.UNPROCESSED)
def study(arguments: tuple[str, ...]) -> int:
    """Compare clusters: what each makes of every fault, and of years (`hvc study --help` tells more)."""
    from frontends.cli.sim import main

    with unreadable():
        return main(["study", *arguments])
