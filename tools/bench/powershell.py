"""Compare the PowerShell modules, after their first use, with a bare PowerShell and with curl.

Start: a new session that imports FailoverClusters and prints Get-ClusterNode, against `pwsh -NoProfile -Command 1`.

Pipeline: the first `Get-ClusterGroup | Get-ClusterResource` of a new session, against curl of the same two lists.

Both use an API that is already running. The run fails if the start takes over 2 times as long, or the pipeline 3 times.
The time of `hvc pwsh`, which adds Python's start, has no limit.
"""

import os
import subprocess
import time
from collections.abc import Callable, Mapping, Sequence

from frontends.powershell.build import QUIET
from frontends.powershell.session import session
from hvcluster_client import Lab
from hvcluster_client.process import find_hvc

from .harness import BenchRun, entry, option, require

START_LIMIT = 2.0
PIPELINE_LIMIT = 3.0
NODES = "Import-Module FailoverClusters; Get-ClusterNode"
PIPELINE = """Import-Module FailoverClusters
$watch = [Diagnostics.Stopwatch]::StartNew()
$resources = Get-ClusterGroup | Get-ClusterResource
$watch.ElapsedMilliseconds
$resources.Count"""


def timed(command: Sequence[str], environment: Mapping[str, str]) -> tuple[float, str]:
    """Return a command's duration in seconds, and its output."""
    began = time.perf_counter()
    done = subprocess.run(command, env=environment, input="", capture_output=True, text=True, check=True)
    return time.perf_counter() - began, done.stdout


def sample(run: BenchRun, subject: str, rounds: int, **measures: Callable[[], float]) -> None:
    """Run the measures in turn, so that a change of load affects all of them. The first round is not counted."""
    for number in range(rounds + 1):
        values = {name: measure() for name, measure in measures.items()}
        if number:
            run.sample(subject, **values)


def start(run: BenchRun, rounds: int) -> None:
    """Measure the start of a script on a lab of three nodes."""
    with Lab.up(nodes=3) as lab:
        node = session(lab.api, "HyperV-1", run.folder, token=lab.server.token)
        # PowerShell compiles ahead what its previous run needed, so each command gets its own record of that.
        bare = {**os.environ, **QUIET, "XDG_CACHE_HOME": str(run.folder / "bare")}
        prepared = node.environment | {"XDG_CACHE_HOME": str(run.folder / "script")}
        hvc = [find_hvc(), "pwsh", "--api", lab.api, "-Command", NODES]
        sample(
            run,
            "start",
            rounds,
            bare_s=lambda: timed([node.argv[-1], "-NoProfile", "-Command", "1"], bare)[0],
            script_s=lambda: timed([*node.argv, "-NoProfile", "-Command", NODES], prepared)[0],
            hvc_pwsh_s=lambda: timed(hvc, node.environment)[0],
        )


def pipeline(run: BenchRun, rounds: int, vms: int) -> None:
    """Measure the pipeline on a lab of four nodes. Its VMs stay off, so that they take no CPU time."""
    file = run.folder / "lab.toml"
    file.write_text(_lab_file(vms))
    with Lab.up(file, timeout=600) as lab:
        node = session(lab.api, "HyperV-1", run.folder, token=lab.server.token)
        urls = [f"{lab.api}/windows/{name}?as_node=HyperV-1" for name in ("groups", "resources")]
        header = run.folder / "header"  # other users can read a command line
        header.touch(0o600)
        header.write_text(f"Authorization: Bearer {lab.server.token}")
        curl = ["curl", "-sf", "--noproxy", "*", "-H", f"@{header}", *urls]

        def in_powershell() -> float:
            milliseconds, count = timed([*node.argv, "-NoProfile", "-Command", PIPELINE], node.environment)[1].split()
            assert int(count) >= 2 * vms, f"the pipeline returned only {count} resources"
            return int(milliseconds) / 1000

        sample(run, "pipeline", rounds, curl_s=lambda: timed(curl, os.environ)[0], pipeline_s=in_powershell)


def _lab_file(vms: int) -> str:
    tables = ['[cluster]\nname = "BENCH"\nprofile = "ws2022"\ntiming = "windows"']
    tables += [f'[[node]]\nname = "HyperV-{number}"' for number in range(1, 5)]
    tables += ['[[lun]]\nid = 1\nsize = "1 TB"\n[[volume]]\nname = "Volume1"\nlun = 1']
    tables += [f'[[vm]]\nname = "D{n}"\nvolume = "Volume1"\nsize = "64 MiB"\nPriority = 0' for n in range(1, vms + 1)]
    return "\n".join(tables)


@entry(comparable=True)
@option("--rounds", 9, "Runs of each command.")
@option("--vms", 1000, "VMs in the pipeline.")
def command(run: BenchRun, rounds: int, vms: int) -> None:
    require({"curl": "curl"})
    start(run, rounds)
    pipeline(run, rounds, vms)
    script, hvc = (run.median("start", name) / run.median("start", "bare_s") for name in ("script_s", "hvc_pwsh_s"))
    piped = run.median("pipeline", "pipeline_s") / run.median("pipeline", "curl_s")
    run.record("ratios", script_to_bare=script, hvc_pwsh_to_bare=hvc, pipeline_to_curl=piped)
    run.check(script <= START_LIMIT, f"the start takes more than {START_LIMIT:g} times as long as a bare PowerShell")
    run.check(piped < PIPELINE_LIMIT, f"the pipeline takes more than {PIPELINE_LIMIT:g} times as long as curl")
