"""Check a lab for leaks during 10 minutes of third-party clients and faults.

The lab runs under `ulimit -n 1024`. The clients are wrk with and without keep-alive, curl, and sockets that half-close,
reset or stay silent. The console is open throughout. First the lab must serve --connections without a single error;
then nodes are killed and frozen in turn until the time is over. File descriptors, memory and logs of every process must
level off. Linux only.
"""

import os
import resource
from dataclasses import asdict

import click

from runtime.process import log_rotation
from tools.bench.harness import BenchRun, entry, option, require

from .run import Soak
from .usage import LOG_MAX_BYTES, OPEN_FILES


@entry()
@option("--minutes", 10.0, "Minimum duration.")
@click.option("--connections", type=int, metavar="N", help="To serve before the first fault. Default: 20,000 a minute.")
@option("--no-faults", False, "Never kill or freeze a node.")
@option("--no-browser", False, "Use the console's API only, without Chromium.")
async def command(run: BenchRun, minutes: float, connections: int | None, no_faults: bool, no_browser: bool) -> None:
    require({"curl": "curl", "wrk": "wrk"})
    resource.setrlimit(resource.RLIMIT_NOFILE, (OPEN_FILES, OPEN_FILES))
    os.environ.update({log_rotation.MAX_BYTES_VARIABLE: str(LOG_MAX_BYTES), "no_proxy": "*"})
    connections = round(20_000 * minutes) if connections is None else connections
    report = await Soak(run.folder).run(minutes * 60, connections, faults=not no_faults, browser=not no_browser)
    for name, usage in sorted(report.samples.processes.items()):
        files, memory = usage.descriptors, usage.memory_kib
        run.record(name, first_fds=files[0], peak_fds=max(files), last_fds=files[-1], first_mib=memory[0] / 1024)
        run.record(name, peak_mib=max(memory) / 1024, growth_mib=usage.memory_growth_kib / 1024)
    run.record("without faults", **asdict(report.without_faults))
    run.record("with faults", **asdict(report.with_faults))
    logs = report.samples.log_bytes
    run.record("logs", rotated=sum(name.endswith(".log.1") for name in logs), largest_bytes=max(logs.values()))
    run.record("soak", seconds=report.seconds, flaps=report.flaps, viewer="Chromium" if report.browser else "curl only")
    run.problems += report.problems
