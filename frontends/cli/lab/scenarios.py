"""`hvc run`: run scenario files on real processes or in containers."""

import asyncio
import json
import os
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

import click

from frontends.cli.terminal import complete
from frontends.cli.terminal.examples import FileOrExample
from frontends.cli.terminal.options import (
    LabSelector,
    names_project,
    progress,
    secure_option,
    state_option,
    trust_option,
)
from frontends.cli.terminal.reports import junit_option, junit_report
from model.cluster.properties import LIMITS
from model.errors import Exit
from model.storage.scsi import Transport
from model.values import replace
from orchestrator.driver.state_home import state_home
from orchestrator.trust import require
from orchestrator.waiting import reporting
from runtime.process import loop

from .host_access import lab_request, request_without_lab, scenario_request
from .lab_files import other_lab_option, print_not_emulated, read_lab, read_scenario, scenario_files

if TYPE_CHECKING:
    from model.lab.lab import Lab
    from model.lab.scenario_file import Scenario
    from orchestrator.driver.driver import Driver
    from orchestrator.scenario.run import ScenarioResult


@click.command()
@click.argument("paths", metavar="FILES...", nargs=-1, required=True, type=FileOrExample("scenarios", "labs"))
@other_lab_option
@click.option("--running", is_flag=True, help="Use the running lab instead of the scenarios' own labs.")
@click.option(
    "-L", "--lab", metavar="NAME", shell_complete=complete.labs, help="With --running: the lab, if there are several."
)
@click.option("--project", help="With --running: the project for --compose, if there are several.")
@click.option("--compose", is_flag=True, help="Use Docker Compose. Each scenario gets a project, unless --running.")
@click.option("--container-image", "image", envvar="HVC_IMAGE", help="Image for --compose. Default: hvcluster:latest.")
@click.option(
    "--transport",
    "transports",
    multiple=True,
    type=click.Choice(["fc", "sas", "iscsi"]),
    help="Storage transport. If repeated, the values are assigned to the hosts in rotation. Default: the lab's own.",
)
@click.option(
    "--time-scale",
    type=click.FloatRange(*LIMITS["time_scale"]),
    help="Multiply Windows Server's timers by this factor. Default: as recorded, 0.1, or 0.3 with --compose.",
)
@state_option
@junit_option
@click.option("--json", "as_json", is_flag=True, help="Print one line of JSON per scenario.")
@click.option("-v", "--verbose", is_flag=True, help="Print each step.")
@secure_option
@trust_option
def run(
    paths: tuple[Path, ...],
    secure: bool,
    lab_file: Path | None,
    running: bool,
    lab: str | None,
    project: str | None,
    compose: bool,
    image: str | None,
    transports: tuple[str, ...],
    time_scale: float | None,
    state: Path | None,
    junit: Path | None,
    as_json: bool,
    verbose: bool,
    trust: bool,
) -> int:
    """Run scenarios on real processes.

    Each argument is a scenario file, a folder of them, or the name of an example (see `hvc new examples`). Each
    scenario gets a temporary lab, with faster timers than Windows Server's. A node that gets no CPU time for ten
    heartbeats is declared down, so raise --time-scale on a busy machine. --compose needs Docker and the hvcluster
    image. `hvc sim run` runs the same files in virtual time.

    With --running, faults are undone after each scenario, but operations and `wipe` are not. Damage to a VM's disk
    stays too, so such a step needs a checkpoint of that VM.

    If you pass a lab file, it runs with a default scenario in which one host fails and then returns.

    Exit status: 1 if an expectation fails, an invariant is violated or an acknowledged write is lost; 2 if a fault is
    available only in the simulator; 3 if a file is missing; 4 if a file needs --trust or a checkpoint; 6 if a file is
    invalid; 9 if nothing failed, but the evidence is not enough to pass.

    \b
    hvc run node-killed
    hvc run -v --junit results.xml scenarios/
    hvc run --running chaos-7.toml
    hvc run --transport iscsi --transport fc late-write-refused
    """
    from orchestrator.launch.compose_project import IMAGE
    from orchestrator.scenario.lab import require_real
    from orchestrator.scenario.run import run as run_in_new_lab
    from orchestrator.scenario.run import run_in_running_lab

    if running and (lab_file or transports or time_scale or secure):
        raise click.UsageError("--running keeps the settings; omit --lab-file, --transport, --time-scale and --secure")
    if (lab or project) and not running:
        raise click.UsageError("--lab and --project name a running lab; add --running, or use --lab-file for a file")
    if running and not compose:  # the variable selects a running lab, and must not move new labs into containers
        compose = names_project() or click.BOOL(os.environ.get("HVC_COMPOSE") or "0")
    files = scenario_files(paths)
    selector = LabSelector(
        lab or os.environ.get("HVC_LAB"), state, compose, project or os.environ.get("HVC_PROJECT", "")
    )
    driver = selector.driver() if running else None
    if driver is None:
        scenarios = _read_for_new_labs(files, lab_file, trust=trust, secure=secure)
    else:
        scenarios = _read_for_running_lab(files, driver, trust=trust)
        compose = selector.uses_compose
    require_real(*scenarios, in_containers=compose)

    def print_step(text: str) -> None:
        if verbose:
            click.echo(f"  {text}", err=True)

    async def play(scenario: Scenario) -> ScenarioResult:
        if driver is not None:
            return await run_in_running_lab(scenario, driver, print_step, selector.variables())
        container_image = (image or IMAGE) if compose else None
        kinds = [Transport(transport) for transport in transports]
        return await run_in_new_lab(scenario, state or state_home(), print_step, container_image, kinds, time_scale)

    return _play_all(scenarios, play, junit, where="containers" if compose else "processes", as_json=as_json)


def _read_for_new_labs(files: Sequence[Path], lab_file: Path | None, *, trust: bool, secure: bool) -> list[Scenario]:
    from orchestrator.launch.launcher import secured

    lab = read_lab(lab_file) if lab_file else None
    scenarios = [read_scenario(file, lab) for file in files]
    if lab_file is not None and lab is not None:
        require(lab_request(lab_file, lab), *map(request_without_lab, files, scenarios, strict=True), consent=trust)
    else:
        require(*map(scenario_request, files, scenarios, strict=True), consent=trust)
    return [replace(scenario, lab=secured(scenario.lab, requested=secure)) for scenario in scenarios]


def _read_for_running_lab(files: Sequence[Path], driver: Driver, *, trust: bool) -> list[Scenario]:
    """Read scenarios, and check their names against the running lab. Their own labs are ignored."""
    from frontends.running_lab import lab_for_scenarios
    from orchestrator.scenario.run import attached, attacking, until_healthy

    async def current_lab() -> Lab:
        # The lab may not become healthy until the claim has undone the faults of a killed run.
        async with attached(driver) as clusters, attacking(clusters, "hvc run --running", progress):
            return lab_for_scenarios(await until_healthy(clusters))

    with reporting(progress):
        lab = asyncio.run(current_lab())
    scenarios = [read_scenario(file, lab) for file in files]
    require(*map(request_without_lab, files, scenarios, strict=True), consent=trust)
    return scenarios


def _play_all(
    scenarios: Sequence[Scenario],
    play: Callable[[Scenario], Awaitable[ScenarioResult]],
    junit: Path | None,
    *,
    where: str,
    as_json: bool,
) -> int:
    """Run the scenarios in turn, report their results, and return the exit status."""
    from model.formats.junit import JunitCase
    from runs.verdict.judge import exit_status

    async def work() -> Exit:
        for number, scenario in enumerate(scenarios, 1):
            if len(scenarios) > 1:
                click.echo(f"{number} of {len(scenarios)}: {scenario.name}", err=True)
            with reporting(progress if scenario.lab.real_vms else None):  # a guest can take minutes to boot
                result = _with_timing_checked(scenario, await play(scenario))
            cases.append(
                JunitCase(result.name, result.verdict.outcome, result.broken, result.seconds, _details(result))
            )
            click.echo(_json_line(result, where) if as_json else _lines(result))
            print_not_emulated(scenario.lab)
        return exit_status({case.outcome for case in cases})

    async def until_stopped() -> Exit | None:
        return await loop.until_stopped(loop.install(hangup=True), work(), "scenarios")

    with junit_report(junit, "hvc run") as cases:
        status = asyncio.run(until_stopped())
        if status is None:
            raise KeyboardInterrupt
    return status


def _with_timing_checked(scenario: Scenario, result: ScenarioResult) -> ScenarioResult:
    """Replace the result of the steps if it is due only to the timing of real processes."""
    from runs.verdict.conduct import EXPECTED
    from sim.scenario.timing import corrected_result

    verdict = result.verdict
    has_run_steps = verdict.timeline.steps is not None
    corrected = corrected_result(scenario, result.steps) if has_run_steps else None
    if corrected is None:
        return result
    checks = tuple(corrected if check.name == EXPECTED else check for check in verdict.checks)
    return replace(result, verdict=replace(verdict, checks=checks))


def _details(result: ScenarioResult) -> tuple[str, ...]:
    from runs.verdict.report import detail_lines

    return detail_lines(result.verdict, (*result.no_effect, *result.power_cuts))


def _lines(result: ScenarioResult) -> str:
    outcome = f"{result.verdict.outcome.name}  {result.broken}" if result.broken else "passed"
    return "\n  ".join([f"{result.name:<32} {result.seconds:5.1f} s  {outcome}", *_details(result)])


def _json_line(result: ScenarioResult, where: str) -> str:
    from runs.verdict.report import check_documents

    document = {
        "scenario": result.name,
        "on": where,
        "outcome": result.verdict.outcome.value,
        "ok": not result.verdict.problems,
        "problem": result.broken,
        "seconds": round(result.seconds, 1),
        "checks": check_documents(result.verdict),
        "notes": result.verdict.timeline.notes,
        "no_effect": result.no_effect,
        "power_cuts": result.power_cuts,
    }
    return json.dumps(document)
