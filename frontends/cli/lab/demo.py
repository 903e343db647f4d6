"""`hvc demo`: run one of the narrated demos in `orchestrator.demos`."""

import asyncio
from pathlib import Path

import click

from frontends.cli.terminal.extras import require_extra
from frontends.cli.terminal.options import progress, state_option
from model.errors import Exit
from orchestrator.demos import catalogue
from orchestrator.driver.state_home import state_home
from runtime.process import loop

_LISTING = "\n".join(f"  {name:<17}{entry.shows}" for name, entry in catalogue.DEMOS.items())


@click.command(epilog=f"\b\nDemos:\n{_LISTING}")
@click.argument("name", metavar="[DEMO]", type=click.Choice(list(catalogue.DEMOS)), default=catalogue.DEFAULT)
@click.option("--connection-loss", is_flag=True, help="Detect a dead node by its lost connection, not by heartbeats.")
@click.option("--console", is_flag=True, help="Open the demo's lab in the console and inject faults yourself.")
@click.option("--show-lab", is_flag=True, help="Print the demo's lab file and exit.")
@click.option("--verbose", "-v", is_flag=True, help="Also show the cluster log, every check and the topology.")
@state_option
def demo(name: str, connection_loss: bool, console: bool, show_lab: bool, verbose: bool, state: Path | None) -> int:
    """Run a narrated failure demo on real processes.

    Each demo checks its own result, and exits with status 1 if a check fails. All but `postgres` take under two
    minutes. That demo boots Linux twice, which can take a few minutes without KVM. Its first run also downloads
    Debian's packages and builds an image.

    \b
    hvc demo                   a VM survives the loss of its host
    hvc demo --verbose         the same, with the cluster log
    hvc demo inside-failure    failures that a failover cannot fix
    hvc demo --console         explore the demo's lab in the browser
    hvc demo both --show-lab > lab.toml && hvc up
    """
    if name == catalogue.POSTGRES:
        from orchestrator.images import postgres

        if not show_lab and not console:
            require_extra("postgres")
        postgres.image(progress)
    if show_lab:
        click.echo(catalogue.lab_text(name), nl=False)
        return Exit.OK
    if console:
        return _run_with_console(name, state)

    async def work() -> int:
        stop = loop.install()
        running = catalogue.run(name, state or state_home(), connection_loss=connection_loss, verbose=verbose)
        passed = await loop.until_stopped(stop, running, "demo")
        if passed is None:
            raise KeyboardInterrupt
        return Exit.OK if passed else Exit.FAILED

    return asyncio.run(work())


def _run_with_console(name: str, state: Path | None) -> int:
    """Run a demo's lab with a console until interrupted, then remove it."""
    from model.lab import lab_file
    from orchestrator.launch import launcher

    from .setup import bring_up

    lab = lab_file.parse(catalogue.lab_text(name))
    directory = launcher.demo_directory(state or state_home())
    start = launcher.StartOptions(tied=True)
    try:
        return asyncio.run(bring_up(lab, directory.path, start, timeout_s=None, console=True))
    finally:
        asyncio.run(launcher.down(directory, purge=True))
