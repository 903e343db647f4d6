"""What a run on real processes must show besides intact data. In a scenario, this is the table `[verdict]`."""

from typing import Final

from model.cluster.properties import LIMITS
from model.formats.toml_reader import Key, Schema, Table
from model.status.served import CHECK_TIMEOUT_S
from model.values import Value, replace

WATCH_DOWNTIME_S: Final = 5.0
"""The default limit for a gap of unknown cause while another program injects the faults."""

_SECONDS: Final = Key(float, limits=(0, 10**9))
CRITERIA_KEYS: Final[Schema] = {
    "max_downtime_s": _SECONDS,
    "max_recovery_s": _SECONDS,
    "time_scale": Key(float, limits=LIMITS["time_scale"]),
    "require_failover": Key(bool, False),
    "watch": Key(bool, False),
    "workload": Key(str, ""),
    "verify": Key(str, ""),
    "client": Key(str, ""),
    "containers": Key(bool, False),
    "images": Key(str, (), many=True),
    "omits": Key(str, (), many=True),
    "reproduces": Key(str, ""),
}


class Criteria(Value, omit_defaults=True):
    """The limits and commands of a run. Times are real seconds.

    Attributes:
        max_downtime_s: The longest gap that a client may see, whatever its cause.
        max_recovery_s: How long the lab may take to serve again after a repair. None is the lab's default.
        time_scale: The lab's timing at which the limits apply. None means any.
        require_failover: The run passes only if it has shown a failover, and the lab can lose any one host.
        watch: Another program, such as the workload, injects the faults.
        workload: A shell command that runs during the faults.
        verify: A shell command that runs at the end, and after a role's program has restarted.
        client: The Python file or the command that writes to the application in the guests.
        containers: The run was recorded in containers.
        images: The VMs that had an image when the run was recorded.
        omits: What happened in the recorded run, but has no step.
        reproduces: The check that the recorded run did not pass, if any.
    """

    max_downtime_s: float | None = None
    max_recovery_s: float | None = None
    time_scale: float | None = None
    require_failover: bool = False
    watch: bool = False
    workload: str = ""
    verify: str = ""
    client: str = ""
    containers: bool = False
    images: tuple[str, ...] = ()
    omits: tuple[str, ...] = ()
    reproduces: str = ""

    @property
    def commands(self) -> dict[str, str]:
        """The user's programs that the run executes, by key."""
        given = {"workload": self.workload, "verify": self.verify, "client": self.client}
        return {key: command for key, command in given.items() if command}

    @property
    def max_unexplained_s(self) -> float:
        """The longest gap that no fault needs to account for."""
        if self.watch:
            return self.max_downtime_s or WATCH_DOWNTIME_S
        return CHECK_TIMEOUT_S  # a VM that replies within this time counts as served

    def at_time_scale(self, time_scale: float) -> Criteria:
        """Return the criteria with their limits converted for a lab with this timing."""
        factor = time_scale / (self.time_scale or time_scale)
        return replace(
            self,
            time_scale=time_scale,
            max_downtime_s=self.max_downtime_s and self.max_downtime_s * factor,
            max_recovery_s=self.max_recovery_s and self.max_recovery_s * factor,
        )


def read_criteria(table: Table) -> Criteria:
    """Return the criteria in a `[verdict]` table. Problems go to the table's report."""
    return Criteria(**{name: table.get(name) for name in CRITERIA_KEYS})
