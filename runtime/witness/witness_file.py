"""The on-disk format of a witness file, and locking for a directory that several machines share.

A request returns only after its change is on disk. In a shared directory, the lock file is held from the read until
after the write. Each file stores its own version number, so a version is never reused.
"""

import fcntl
import os
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from model.storage.witness_file import MAX_FILE_BYTES, ShareReply, ShareRequest, StoredFile, execute_request
from runtime.process import durable_files

FILE: Final = "witness.log"
LOCK: Final = "lock"
_POLL_INTERVAL_S: Final = 0.005
_DIGITS: Final = 20


class NotAWitness(Exception):
    """The file is truncated or is not a witness file."""


class Busy(Exception):
    """The lock could not be acquired before the deadline."""


def load(path: Path) -> StoredFile:
    """Read a witness file. A missing file reads as empty. Raises NotAWitness or OSError."""
    try:
        with path.open("rb") as file:
            text = file.read(MAX_FILE_BYTES + _DIGITS + 1)
    except FileNotFoundError:
        return StoredFile()
    version, newline, data = text.partition(b"\n")
    if not newline or not version.isdigit() or int(version) < 1:
        raise NotAWitness(f"{path} is not a witness file")
    return StoredFile(data, int(version))


def store(path: Path, file: StoredFile, power_loss_safe: bool = True) -> None:
    """Replace a witness file durably (see `durable_files.write`). Raises OSError."""
    durable_files.make_directory(path.parent, power_loss_safe=power_loss_safe)
    durable_files.write(path, b"%d\n" % file.version + file.data, power_loss_safe=power_loss_safe)


def execute(directory: Path, cluster_id: str, request: ShareRequest, deadline_s: float) -> ShareReply:
    """Execute one request in a directory on a share that several machines have mounted.

    Waits up to `deadline_s` for the lock. The cluster's folder must already exist (see `prepare`); otherwise each
    machine could create a private witness in an empty mount point. Raises Busy, NotAWitness or OSError. After OSError
    the write may have taken effect.
    """
    folder = directory / cluster_id
    with _locked(folder / LOCK, deadline_s):
        before = load(folder / FILE)
        after, reply = execute_request(before, request)
        if after is not before:
            store(folder / FILE, after)
        return reply


def prepare(directory: Path, cluster_id: str) -> None:
    """Create a cluster's folder in an existing directory. Raises OSError."""
    (directory / cluster_id).mkdir(exist_ok=True)
    durable_files.sync_directory(directory)


@contextmanager
def _locked(path: Path, deadline_s: float) -> Iterator[None]:
    """Hold an exclusive flock, which is released if its holder dies.

    Network file systems pass the lock on to the server.
    """
    end = time.monotonic() + deadline_s
    lock = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        while True:
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                break
            except BlockingIOError:
                if time.monotonic() >= end:
                    raise Busy(f"{path} is locked") from None
                time.sleep(_POLL_INTERVAL_S)
        yield
    finally:
        os.close(lock)


def shared_name(cluster_id: str, server: str) -> str:
    """Return the name under which a server that hosts several witnesses of a cluster stores one of them."""
    return f"{cluster_id}.{server}"


def cluster_of(name: str) -> str:
    """Return the id of the cluster that owns a witness file. `name` is that id or the result of `shared_name`."""
    return name.partition(".")[0]
