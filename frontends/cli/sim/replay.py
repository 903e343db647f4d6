"""`hvc sim replay`: run a scenario again and compare the result with its saved trace."""

import json
import sys
from pathlib import Path

import click

from frontends.cli.lab.lab_files import read_scenario
from frontends.cli.terminal.options import json_option
from sim.explore.timeline import timeline as format_timeline
from sim.explore.trace import HEAD, difference, digest, trace
from sim.scenario.run import run


def trace_path(file: Path) -> Path:
    """Return the path of a scenario file's trace."""
    return file.with_suffix(file.suffix + ".trace")


def _compare(file: Path, lines: list[str]) -> str:
    """Describe the first difference from the saved trace, or why the trace is unusable. Return "" if it matches."""
    saved = trace_path(file)
    remedy = f"write it with `hvc sim replay --write {file}`"
    if not saved.exists():
        return f"{saved} does not exist; {remedy}"
    if saved.is_dir():
        return f"{saved} is a directory, not a trace; move it away, and {remedy}"
    expected = saved.read_text(encoding="utf-8", errors="replace").splitlines()
    if expected[:1] != [HEAD]:
        return f"{saved} is not a trace: its first line is not {HEAD!r}; {remedy}"
    return difference(expected, lines)


@click.command("replay")
@click.argument("file", type=click.Path(path_type=Path))
@click.option("--write", is_flag=True, help="Save a new trace instead of comparing with the saved one.")
@click.option("--timeline", is_flag=True, help="Print the faults and decisions in order.")
@json_option
def command(file: Path, write: bool, timeline: bool, as_json: bool) -> int:
    """Check that a scenario still matches its saved trace.

    Every decision is compared with FILE.trace. Exits with status 1 if any decision differs or the trace is missing.
    """
    scenario = read_scenario(file)
    outcome = run(scenario)
    lines = trace(outcome.facts, outcome.problem)
    saved = trace_path(file)
    verdict = outcome.problem or "every invariant held"
    if timeline:
        print("\n".join(format_timeline(scenario.definition, outcome.performed, outcome.facts, verdict)))
    if write:
        saved.write_text("\n".join(lines) + "\n", encoding="utf-8", newline="\n")
    mismatch = "" if write else _compare(file, lines)
    if as_json:
        values = {"scenario": scenario.name, "same": not mismatch, "difference": mismatch, "trace": digest(lines)}
        print(json.dumps({**values, "problem": outcome.problem}))
    elif mismatch:
        print(f"{scenario.name}: {mismatch}", file=sys.stderr)
    else:
        print(f"{scenario.name}: {len(lines)} lines, {'written to' if write else 'identical to'} {saved}\n  {verdict}")
    return int(bool(mismatch))
