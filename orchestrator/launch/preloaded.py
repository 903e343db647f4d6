"""One process that has loaded the commands of `hvc`, and forks for each command line: loading is most of its cost.

`hvc up` starts it, and it ends once no lab runs. What it forks has the caller's arguments, folder, environment and
files, and is interrupted with the caller. It carries out only what is quick and asks nobody anything. Without it, or
after a change of the sources, a command loads what it needs by itself (decision 0025). Linux only.
"""

from __future__ import annotations

import marshal
import math
import os
import select
import signal
import socket
import sys
import threading
from collections.abc import Callable
from typing import Final, NoReturn

from .hand_over import MESSAGE_BYTES, OFF, path

LOOK_S: Final = 2.0
"""How often the process looks whether a lab still runs."""


def start() -> None:
    """Start the process, unless it is there already. It belongs to nobody, and says nothing."""
    import subprocess

    if sys.platform != "linux" or os.environ.get(OFF) == "no":
        return
    environment = {name: value for name, value in os.environ.items() if not name.startswith("HVC")}
    subprocess.Popen(
        [sys.executable, "-m", __name__],
        stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL,
        cwd="/", env=environment, start_new_session=True,
    )  # fmt: skip


def main() -> None:
    """Serve until no lab runs any more, or the sources have changed."""
    import fcntl

    os.nice(5)  # loading must not disturb a lab that has just begun
    lock = os.open(f"{path()}.lock", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return
    if os.path.exists(path()):
        os.unlink(path())  # of a process that was killed: we have the lock
    with listening(path()) as listener:
        serve(listener, _labs_run)
    os.unlink(path())


def listening(path: str) -> socket.socket:
    """A socket for this user alone. Raises OSError: somebody listens there, or the path is too long."""
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    mask = os.umask(0o177)
    try:
        listener.bind(path)
    finally:
        os.umask(mask)
    return listener


def _labs_run() -> bool:
    home = os.path.dirname(path())
    return any(os.path.exists(os.path.join(home, lab, "runtime.json")) for lab in os.listdir(home))


def serve(listener: socket.socket, is_needed: Callable[[], bool]) -> None:
    """Load everything, and have a process at hand for the next command line, as long as anybody might ask."""
    _load()
    listener.listen(64)
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # nobody waits for a command but its caller
    files = _files()
    written = _written(files)
    while _begin_next(listener, lambda: _written(files) == written, is_needed):
        pass


def _load() -> None:
    """Load every module that a command needs, and keep what is loaded out of the way of the garbage collector."""
    import gc
    import pkgutil
    from importlib import import_module

    from rich.console import Console
    from rich.table import Table

    import orchestrator
    from orchestrator.driver.state import labs, state_home

    for module in pkgutil.walk_packages(orchestrator.__path__, "orchestrator."):
        if not module.name.endswith("__main__"):
            import_module(module.name)
    for directory in labs(state_home()):
        directory.load()  # what reads a lab's record is made when the first one is read
    with open(os.devnull, "w") as nowhere:  # and so is what lays out a table
        Console(file=nowhere).print(Table("Name", "State"))
    gc.collect()
    gc.freeze()  # collecting garbage would write to pages that are shared


def _files() -> str:
    """The sources of all modules of ours that are loaded, a line for each.

    In one text: whoever looks at many objects after a fork has their pages copied, which takes longer than asking the
    kernel about all files.
    """
    root = os.path.dirname(os.path.dirname(os.path.dirname(__file__)))
    files = [getattr(module, "__file__", None) or "" for module in [*sys.modules.values()]]
    return "\n".join(file for file in files if file.startswith(root) and "site-packages" not in file[len(root) :])


def _written(files: str) -> float:
    """When the newest of these files was written; infinity once one is gone."""
    try:
        return max(os.stat(file).st_mtime for file in files.split("\n"))
    except OSError:
        return math.inf


def _begin_next(listener: socket.socket, is_current: Callable[[], bool], is_needed: Callable[[], bool]) -> bool:
    """Fork a process before anybody asks, and return when somebody has. False: no other one is to follow."""
    told, telling = socket.socketpair()
    pid = os.fork()
    if not pid:
        told.close()
        _carry_out(listener, telling, is_current)
    telling.close()
    with told:
        told.settimeout(LOOK_S)
        while True:
            try:
                return bool(told.recv(1))
            except TimeoutError:
                if not is_needed():
                    os.kill(pid, signal.SIGKILL)
                    return False


def _end_with(caller: socket.socket) -> None:
    """End this process when its caller has ended without waiting for it, killed by `timeout` for example."""
    gone = select.poll()
    gone.register(caller, select.POLLRDHUP)
    gone.poll()
    os.kill(os.getpid(), signal.SIGTERM)


def _carry_out(listener: socket.socket, telling: socket.socket, is_current: Callable[[], bool]) -> NoReturn:
    """Wait for a caller, and be `hvc` as the caller would have been. If sources have changed, it is told nothing."""
    from importlib import import_module

    waits = select.poll()
    waits.register(listener, select.POLLIN)
    waits.register(telling, select.POLLIN)
    if telling.fileno() in dict(waits.poll()):  # who forked us has been killed
        os._exit(0)
    caller = listener.accept()[0]
    listener.close()
    data, files, _, _ = socket.recv_fds(caller, MESSAGE_BYTES, 3)
    if not is_current():
        os._exit(0)
    telling.send(b"x")
    telling.close()
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    signal.signal(signal.SIGINT, signal.default_int_handler)
    for number, file in enumerate(files):
        os.dup2(file, number)
        os.close(file)
    call = marshal.loads(data)
    os.umask(call["umask"])
    os.chdir(call["folder"])
    os.environ.clear()
    os.environ.update(call["environment"])
    sys.argv = ["hvc", *call["arguments"]]
    cli = import_module("orchestrator.cli")
    threading.Thread(target=_end_with, args=(caller,), daemon=True).start()
    try:
        _tell(caller, os.getpid())  # from now on it may be interrupted
        status = cli.run(call["arguments"])
    except KeyboardInterrupt:  # before the command had begun
        status = cli.interrupted()
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    sys.stdout.flush()
    sys.stderr.flush()
    _tell(caller, status)
    os._exit(0)  # taking all that is loaded to pieces takes longer than most commands


def _tell(caller: socket.socket, number: int) -> None:
    """End without a word if the caller has gone: what we print would appear behind its user's next prompt."""
    try:
        caller.send(b"%d" % number)
    except OSError:
        os._exit(0)


if __name__ == "__main__":
    main()
