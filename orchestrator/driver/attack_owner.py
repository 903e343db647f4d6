"""Decides whether the run that has claimed a lab is still alive.

A process in the same pid namespace is looked up. Any other, such as the console's container seen from the host, counts
as alive while it renews its claim.
"""

import os
from pathlib import Path
from typing import Final

from model.cluster.vocabulary import US_PER_S
from model.links.table import AttackRecord
from runtime.process import system
from runtime.process.link_store import wall_clock_us
from runtime.process.process_table import start_time

RENEW_S: Final = 4.0
LEASE_S: Final = 30.0


def new_record(command: str) -> AttackRecord:
    """Return the record of a run in this process."""
    pid = os.getpid()
    return AttackRecord(os.urandom(8).hex(), command, _pid_namespace(), pid, start_time(pid), wall_clock_us())


def is_visible(record: AttackRecord) -> bool:
    """Return True if the run's pid has a meaning in this process."""
    return record.pid_namespace == _pid_namespace()


def is_running(record: AttackRecord) -> bool:
    if record.has_ended:
        return False
    if is_visible(record):
        return start_time(record.pid) == record.process_started
    return wall_clock_us() - record.renewed_us < LEASE_S * US_PER_S


def _pid_namespace() -> str:
    namespace = Path("/proc/self/ns/pid")
    return f"{system.boot_id()} {namespace.readlink() if namespace.is_symlink() else ''}"
