"""Measure the time and memory that `hvc explain` needs for weeks of cluster logs.

"whole" is two synthetic logs of equal size with routine messages, followed by one incident. 5 % of their messages are
warnings or errors. "one hour" is their last hour, chosen with --since and --until. "errors" is a log of 14 MiB with
35,000 recognised errors before the same incident. All are UTF-16 with CRLF, as `Get-ClusterLog` writes them.

`memory_mib` adds up the peaks of all processes, so shared pages count repeatedly. The run fails if the incident is not
found, if 150 MiB are exceeded, or if the hour needs more than a third of the CPU time of the whole.
"""

import os
import random
import re
import subprocess
import tempfile
import time
import uuid
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from datetime import datetime, timedelta
from pathlib import Path
from typing import Final

import click

from runtime.process import python_child

from .harness import ROOT, BenchRun, checkout, entry, in_turns, option, progress

ROUTINE: Final = (
    (180, "INFO  [GUM] Node {node}: Executing locally gumId: {number}, updates: 1, first action: /dm/update"),
    (100, "DBG   [RCM] scheduling next RunRestartTasks task..."),
    (100, "INFO  [RES] Physical Disk <Cluster Disk {disk}>: PR reservation is still held, generation {number}"),
    (130, "INFO  [GEM] Node {node}: Deleting [2:{number} , 2:{number}] (both included) as it has been ack'd by all"),
    (100, "DBG   [CORE] Service Alive, Checking Core Lock"),
    (100, "INFO  [RES] Network Name: Agent: Sending request Netname/RecheckConfig to NN:{guid}:Netbios"),
    (100, "INFO  [RCM] rcm::RcmResource::Control: (Virtual Machine VM-{disk}, STORAGE_GET_DISK_INFO) result 0"),
    (80, "INFO  [API] s_ApiGetQuorumResource final status 0."),
    (50, "DBG   [NETFTAPI] received NsiParameterNotification for 10.20.{disk}.{node} (IpDadStatePreferred)"),
    (8, "INFO  [DCM] Volume {guid} state:\n\tDirect I/O: enabled\n\tRedirected: no\n\tSequence: {number}"),
    (1, "INFO  [RES] Virtual Machine <Virtual Machine Büro-{disk}>: Current state 'Online', event 'UpdateStatus'"),
    (1, "INFO  [RHS] Resource Virtual Machine VM-{disk} has come online. RHS is about to report status change to RCM"),
    (15, "WARN  [RHS] Resource Cluster Disk {disk} took {number} ms to answer"),
    (15, "WARN  [API] s_ApiOpenResourceEx: Resource {guid} not found, status = 5007"),
    (10, "WARN  [RHS] Error 50 from resource type control for restype Storage Replica."),
    (5, "WARN  [RCM] ResourceTypeChaseTheOwnerLoop::DoCall: ResType MSMQ's DLL is not present on this node."),
    (5, "ERR   [RCM] [GIM] ResType Virtual Machine has no resources, not collecting local utilization info"),
)
"""Messages with their frequency per thousand."""
INCIDENT: Final = (
    "WARN  [NETWORK] Lost connection to node HV-{peer}",
    "INFO  [CORE] Node {node}: New View is <ViewChanged joiners=() downers=({peer}) newView=1301({node}) "
    "oldView=1101(1 2) "
    "joiner=false form=false/>",
)
ERROR: Final = (
    "ERR   Cluster network name resource 'Cluster Name {name}' failed registration of one or more associated DNS "
    "name(s) for the following reason: DNS bad key."
)
ERRORS: Final = 35_000
BEGIN: Final = datetime(2024, 5, 20)  # noqa: DTZ001
MAX_MEMORY_MIB: Final = 150
MIN_HOUR_SPEEDUP: Final = 3


def _message(at: datetime, text: str, channel: str = "", thread: int = 0) -> str:
    return f"{channel}00000b1c.{thread:08x}::{at.isoformat('-', 'milliseconds').replace('-', '/', 2)} {text}\n"


def _incident(at: datetime) -> list[str]:
    return [_message(at, text.format(node=1, peer=2)) for text in INCIDENT]


def messages(node: int, characters: int, span: timedelta) -> Iterator[str]:
    """Yield a cluster log of about the given length that covers `span`. The log of node 1 ends with the incident."""
    rng, written = random.Random(node), 0
    guids = [str(uuid.UUID(int=rng.getrandbits(128))) for _ in range(500)]
    texts = [text for weight, text in ROUTINE for _ in range(weight)]
    while written < characters:
        number = rng.getrandbits(20)
        text = texts[number % len(texts)].format(node=node, disk=number % 41, number=number, guid=guids[number % 499])
        message = _message(BEGIN + span * (written / characters), text, "[Verbose] " * (number % 2), number % 4093)
        written += len(message) + 1
        yield message
    yield from _incident(BEGIN + span) if node == 1 else ()


def errors(span: timedelta) -> Iterator[str]:
    """Yield a log in which seven network names keep failing to register, followed by the incident."""
    for number in range(ERRORS):
        yield _message(BEGIN + span * (number / ERRORS), ERROR.format(name=number % 7), "[System] ")
    yield from _incident(BEGIN + span)


def measure(tree: Path, arguments: Sequence[str]) -> tuple[dict[str, float], str]:
    """Run the `hvc explain` of a checkout. Return what it cost, and its report."""
    began = time.perf_counter()
    peaks: dict[str, int] = {}
    environment = os.environ | {"PYTHONPATH": os.pathsep.join(map(str, (tree, tree / "protos")))}
    with tempfile.TemporaryFile() as output:
        process = subprocess.Popen(python_child.hvc("explain", *arguments), stdout=output, env=environment)
        while not (ended := os.wait4(process.pid, os.WNOHANG))[0]:
            peaks |= _peaks_of_children(process.pid)
            time.sleep(0.01)
        took, usage = time.perf_counter() - began, ended[2]
        process.returncode = os.waitstatus_to_exitcode(ended[1])
        output.seek(0)
        report = output.read().decode()
    memory_mib = (usage.ru_maxrss + sum(peaks.values())) / 1024
    return {"wall_s": took, "cpu_s": usage.ru_utime + usage.ru_stime, "memory_mib": memory_mib}, report


def _peaks_of_children(pid: int) -> dict[str, int]:
    """Return the peak resident size of each child process in KiB."""
    peaks = {}
    with suppress(OSError):  # a process has just ended
        for child in Path(f"/proc/{pid}/task/{pid}/children").read_text().split():
            if found := re.search(r"VmHWM:\s+(\d+)", Path(f"/proc/{child}/status").read_text()):
                peaks[child] = int(found[1])
    return peaks


def _write(file: Path, text: Iterable[str]) -> str:
    file.parent.mkdir(exist_ok=True)
    with file.open("w", encoding="utf-16", newline="\r\n") as log:
        log.writelines(text)
    return str(file)


@entry()
@option("--mib", 300, "Total size of both logs.")
@option("--days", 42.0, "The time that the logs cover.")
@option("--rounds", 3, "Runs of each command.")
@click.option(
    "--against", "version", default="", metavar="COMMIT|FOLDER", help="Also run this version on the same files."
)
def command(run: BenchRun, mib: int, days: float, rounds: int, version: str) -> None:
    other = checkout(version, run.folder) if version else None
    folder, span = run.folder / "logs", timedelta(days=days)
    if other and not (other / "hvcluster").is_dir():  # or else this tree would be compared with itself
        raise click.UsageError(f"{version} is not a checkout of hvcluster")
    small = _write(folder / "small.log", _incident(BEGIN))
    for tree in filter(None, (ROOT, other)):
        measure(tree, [small])  # compiles the bytecode
    progress("writing the logs")
    logs = [_write(folder / f"HV-{node}_cluster.log", messages(node, (mib << 20) // 4, span)) for node in (1, 2)]
    hour = [f"--since={BEGIN + span - timedelta(hours=1)}", f"--until={BEGIN + span}", *logs]
    inputs = {"whole": logs, "errors": [_write(folder / "errors.log", errors(span))]}
    ours = {name: (ROOT, arguments) for name, arguments in (inputs | {"one hour": hour}).items()}
    theirs = {f"{name}, the other": (other, arguments) for name, arguments in inputs.items() if other}
    for name, (tree, arguments) in in_turns(sorted((ours | theirs).items()), rounds):
        costs, report = measure(tree, arguments)
        run.sample(name, **costs)
        if name in ours:
            run.check("HV-2" in report, f"{name}: the report does not name the lost node")
            run.check(costs["memory_mib"] < MAX_MEMORY_MIB, f"{name}: more than {MAX_MEMORY_MIB} MiB of memory")
    speedup = run.median("whole", "cpu_s") / run.median("one hour", "cpu_s")
    run.record("one hour against the whole", times_as_fast=speedup)
    run.check(speedup >= MIN_HOUR_SPEEDUP, f"one hour is less than {MIN_HOUR_SPEEDUP} times as fast as the whole")
    for name in inputs if other else ():
        speedup = run.median(f"{name}, the other", "cpu_s") / run.median(name, "cpu_s")
        run.record(f"{name} against the other", times_as_fast=speedup)
