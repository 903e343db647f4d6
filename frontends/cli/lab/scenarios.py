"""`hvc run`: plays scenario files on real processes or in containers, and prints verdicts."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path
from typing import TYPE_CHECKING

import click

from frontends.cli.terminal.examples import EXAMPLES, FileOrExample
from frontends.cli.terminal.options import state_option, trust_option
from orchestrator.errors import Exit, Failure

if TYPE_CHECKING:
    from model.scenario.scenario import Scenario
    from orchestrator.scenario.run import Outcome


def read_scenario(file: Path) -> Scenario:
    """Read a scenario file. Raises Failure if it is missing or invalid."""
    from model.scenario.read_file import parse
    from model.scenario.scenario import ScenarioError

    try:
        return parse(str(file), file.read_bytes())
    except FileNotFoundError:
        from model.formats.suggestions import suggest

        names = [each.stem for each in (EXAMPLES / "scenarios").glob("*.toml")]
        remedy = suggest(str(file), names) or "`hvc new examples` writes example scenarios"
        raise Failure(Exit.NOT_FOUND, f"there is no scenario file {file}", remedy) from None
    except IsADirectoryError:
        remedy = f"name the files in it: {file}/*.toml"
        raise Failure(Exit.NOT_FOUND, f"{file} is a directory, not a scenario file", remedy) from None
    except ScenarioError as error:
        raise Failure(
            Exit.LAB_INVALID, str(error), "`hvc new examples` writes valid scenarios to compare with"
        ) from None


@click.command()
@click.argument("files", nargs=-1, required=True, type=FileOrExample("scenarios"))
@click.option("--compose", is_flag=True, help="Containers instead of processes: a compose project for each story.")
@click.option("--image", envvar="HVC_IMAGE", help="What containers are made of; default hvcluster:latest.")
@click.option(
    "--transport",
    "transports",
    multiple=True,
    type=click.Choice(["fc", "sas", "iscsi"]),
    help="What carries the hosts' paths to the array; given again, the hosts have one each in turn. Default fc.",
)
@state_option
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
    from model.storage.scsi import Transport
    from orchestrator.driver.state import state_home
    from orchestrator.lab.host_access import require_trust
    from orchestrator.launch.compose_project import IMAGE
    from orchestrator.scenario.lab import lab_for, require_real
    from orchestrator.scenario.run import run as play
    from runtime.process import loop

    scenarios = [read_scenario(file) for file in files]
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
