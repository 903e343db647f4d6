"""`hvc demo`: tells a story of failures on real processes.

The stories are in `orchestrator.demos`.
"""

from __future__ import annotations

import asyncio
from pathlib import Path

import click

from frontends.cli.terminal.options import state_option
from orchestrator.demos import catalogue
from orchestrator.errors import Exit

SHOWN = "\n".join(f"  {name:<17}{entry.shows}" for name, entry in catalogue.DEMOS.items())


@click.command(epilog=f"\b\nSTORY is one of:\n{SHOWN}")
@click.argument("story", type=click.Choice(list(catalogue.DEMOS)), default=catalogue.DEFAULT)
@click.option("--connection-loss", is_flag=True, help="Detect a dead process by its last will and a refused probe.")
@click.option("--console", is_flag=True, help="Start the story's lab and show it in the browser: break it yourself.")
@click.option("--show-lab", is_flag=True, help="Print the story's lab file instead, for an `hvc up` of your own.")
@state_option
def demo(story: str, connection_loss: bool, console: bool, show_lab: bool, state: Path | None) -> int:
    """Failures of real processes, told as they happen, before and after; each under two minutes.

    What is promised is checked: exit status 1 if it did not hold.

    \b
    hvc demo                          a VM survives its host
    hvc demo inside-failure           and what no other host mends
    hvc demo --console                the same lab in the browser, until Ctrl-C
    hvc demo both --show-lab > lab.toml && hvc up
    """
    if show_lab:
        click.echo(catalogue.lab_text(story), nl=False)
        return Exit.OK
    if console:
        return _explore(story, state)

    async def work() -> int:
        from orchestrator.driver.state import state_home
        from runtime.process import loop

        stop = loop.install()
        playing = catalogue.run(story, state or state_home(), connection_loss)
        held = await loop.until_stopped(stop, playing, "demo")
        if held is None:
            raise KeyboardInterrupt
        return Exit.OK if held else Exit.FAILED

    return asyncio.run(work())


def _explore(story: str, state: Path | None) -> int:
    """Start the lab of a story with its console, and stay until somebody ends it."""
    from orchestrator.driver.state import state_home
    from orchestrator.lab import lab_file
    from orchestrator.launch import launcher

    from .setup import HEALTHY_S, bring_up

    lab = lab_file.parse(catalogue.lab_text(story))
    directory = launcher.demo_directory(state or state_home())
    start = launcher.StartOptions(tied=True)
    try:
        return asyncio.run(bring_up(lab, directory.path, start, HEALTHY_S, console=True))
    finally:
        asyncio.run(launcher.down(directory, purge=True))
