"""`hvc run`: plays scenario files on real processes or in containers, and prints verdicts."""

from __future__ import annotations

import asyncio
import contextlib
import json
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING

import click

from frontends.cli.terminal.options import trust_option
from orchestrator.errors import Exit, Failure

if TYPE_CHECKING:
    from orchestrator.scenario.run import Outcome


@contextlib.contextmanager
def unreadable() -> Iterator[None]:
    """Turn what is wrong with a scenario file into a Failure, the same for every command that reads one."""
    try:
        yield
    except FileNotFoundError as error:
        remedy = "docs/scenarios.md says how to write one; examples/scenarios/ has some"
        raise Failure(Exit.NOT_FOUND, f"there is no scenario file {error.filename}", remedy) from None
    except IsADirectoryError as error:
        remedy = f"name the files in it: {error.filename}/*.toml"
        raise Failure(Exit.NOT_FOUND, f"{error.filename} is a directory and no scenario file", remedy) from None
    except ValueError as error:
        from model.scenario.scenario import ScenarioError

        if not isinstance(error, ScenarioError):
            raise
        raise Failure(Exit.LAB_INVALID, str(error), "docs/scenarios.md describes every key") from None


@click.command()
@click.argument("files", nargs=-1, required=True, type=click.Path(path_type=Path))
@click.option("--compose", is_flag=True, help="Containers instead of processes: a compose project for each story.")
@click.option("--image", envvar="HVC_IMAGE", help="What containers are made of; default hvcluster:latest.")
@click.option(
    "--transport",
    "transports",
    multiple=True,
    type=click.Choice(["fc", "sas", "iscsi"]),
    help="What carries the hosts' paths to the array; given again, the hosts have one each in turn. Default fc.",
)
@click.option("--state", type=click.Path(path_type=Path), envvar="HVC_STATE", help="Where the labs keep their state.")
@click.option("--json", "as_json", is_flag=True, help="One line of JSON for each scenario.")
@click.option("-v", "--verbose", is_flag=True, help="Say each step.")
@trust_option
def run(
    files: tuple[Path, ...],
    compose: bool,
    image: str | None,
    transports: tuple[str, ...],
    state: Path | None,
    as_json: bool,
    verbose: bool,
    trust: bool,
) -> int:
    """Run scenario files on real processes, one lab each, ten times faster than Windows.

    The same files run in virtual time with `hvc sim run FILE`, and with --compose in containers, which needs docker and
    an image (`docker compose build`). Afterwards nothing is left of a lab.

    Exit status 1 if an expectation was not met, an invariant broke or an acknowledged write is lost; 2 if a story has a
    fault that only the simulator can make; 3 and 6 if a file is missing or bad; 4 if it needs --trust.

    \b
    hvc run examples/scenarios/node-killed.toml
    hvc run -v examples/scenarios/*.toml
    hvc run --transport iscsi --transport fc examples/scenarios/late-write-refused.toml
    hvc run --compose examples/scenarios/node-frozen.toml
    """
    from model.scenario.read_file import parse
    from model.storage.scsi import Transport
    from orchestrator.driver.state import state_home
    from orchestrator.lab.host_access import require_trust
    from orchestrator.launch.compose_project import IMAGE
    from orchestrator.scenario.lab import lab_for, require_real
    from orchestrator.scenario.run import run as play
    from runtime.process import loop

    with unreadable():
        scenarios = [parse(str(file), file.read_bytes()) for file in files]
    require_real(*scenarios)
    for file, scenario in zip(files, scenarios, strict=True):
        require_trust(file, lab_for(scenario), trusted=trust)
    carried = [Transport(each) for each in transports]

    def tell(text: str) -> None:
        if verbose:
            click.echo(f"  {text}", err=True)

    async def work() -> bool:
        good = True
        for number, one in enumerate(scenarios, 1):
            if len(scenarios) > 1:
                click.echo(f"{number} of {len(scenarios)}: {one.name}", err=True)
            outcome = await play(one, state or state_home(), tell, (image or IMAGE) if compose else None, carried)
            good = good and not outcome.broken
            click.echo(_line(outcome, "containers" if compose else "processes", as_json))
        return good

    async def until_stopped() -> bool | None:
        return await loop.until_stopped(loop.install(), work(), "scenarios")

    held = asyncio.run(until_stopped())
    if held is None:
        raise KeyboardInterrupt
    return Exit.OK if held else Exit.FAILED


def _line(outcome: Outcome, where: str, as_json: bool) -> str:
    if as_json:
        told = {"scenario": outcome.name, "on": where, "ok": not outcome.broken, "problem": outcome.broken}
        return json.dumps({**told, "seconds": round(outcome.seconds, 1), "disturbed": outcome.stalled_s > 0})
    verdict = f"BROKEN  {outcome.broken}" if outcome.broken else "held"
    if outcome.stalled_s:
        verdict += f"; but this machine stood still for {outcome.stalled_s:.1f} s, as if nodes had died: run it again"
    return f"{outcome.name:<32} {outcome.seconds:5.1f} s  {verdict}"
