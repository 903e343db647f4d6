"""The processes that give access to a local lab and take no part in a failover: its API, console and WinRM service.

Each has a record in the lab's directory, so that `hvc status` shows it. `hvc down` ends them with the lab.
"""

import contextlib
import subprocess
from dataclasses import dataclass, field
from typing import Final

from model.errors import Exit, Failure
from model.formats import canonical_json
from runtime.process import durable_files, log_rotation, python_child, ready
from runtime.process.child import Child
from runtime.process.process_table import start_time
from runtime.process.system import boot_id

from . import processes
from .state import LabDir

START_TIMEOUT_S: Final = 60.0


@dataclass(frozen=True, slots=True)
class FrontEnd:
    """A process and its identity. `url` and `token` are empty unless it has a single one."""

    name: str
    pid: int
    started: int
    boot: str
    url: str
    token: str = field(repr=False)


def register(lab: LabDir, name: str, pid: int, *, url: str = "", token: str = "") -> None:
    """Record a running process, in a file that only this user can read. Raises OSError."""
    lab.front_ends.mkdir(exist_ok=True, mode=0o700)
    record = FrontEnd(name, pid, start_time(pid), boot_id(), url, token)
    durable_files.write(lab.front_ends / f"{name}.json", canonical_json.dump(record), power_loss_safe=False)


def running(lab: LabDir) -> dict[str, FrontEnd]:
    """Return the recorded processes that are still alive, by name."""
    found = {}
    for file in sorted(lab.front_ends.glob("*.json")):
        with contextlib.suppress(FileNotFoundError, canonical_json.Malformed):  # every start writes a new record
            record = canonical_json.load(FrontEnd, file.read_bytes())
            if record.boot == boot_id() and 0 < record.started == start_time(record.pid):
                found[record.name] = record
    return found


def pids(lab: LabDir) -> dict[str, int]:
    """Return the pid of each process of `running`."""
    return {name: record.pid for name, record in running(lab).items()}


async def start(lab: LabDir, name: str, *options: str) -> int:
    """Run the program `frontends.NAME` for a lab, wait until it is ready, and return its pid. Raises Failure.

    The process outlives the caller.
    """
    log = lab.log(name)
    log_rotation.rotate(log)
    with ready.Announcement() as announcement, log.open("ab", buffering=0) as output:
        process = subprocess.Popen(  # noqa: ASYNC220 - an asyncio subprocess would not outlive this command
            python_child.command(f"frontends.{name}", "--lab", str(lab.path), *options, *announcement.arguments()),
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            pass_fds=(announcement.fd,),
            start_new_session=True,
            env=processes.environment(lab.hosts or lab),
            cwd="/",
        )
        with contextlib.ExitStack() as unless_ready:
            unless_ready.callback(process.kill)
            try:
                await announcement.wait(Child(process), f"the lab's {name} process", START_TIMEOUT_S, log)
            except ready.NotReady as error:
                raise Failure(Exit.FAILED, f"{error}\nits log is {log}") from None
            unless_ready.pop_all()
    return process.pid
