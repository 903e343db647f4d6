"""Cluster properties: their limits, the defaults of each profile, and consistency checks.

Names are the Windows names in snake case, with a unit. `Properties` holds unscaled durations; `Timing` holds them
scaled, in microseconds. Defaults are the documented Windows Server values, except as listed in the documentation.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, fields, replace
from typing import Any, Final, TypeAlias

from .vocabulary import US_PER_MS

PROFILES: Final = ("ws2008r2", "ws2012", "ws2012r2", "ws2016", "ws2019", "ws2022", "ws2025")
DEFAULT_PROFILE: Final = "ws2012r2"

RELOGIN_US: Final = 1_200_000
"""All nodes log in again within this time after the array restarts. Their retries are not scaled."""

MAX_CLOCK_DRIFT: Final = 0.01
"""The maximum relative drift between two clocks. Leases are shortened to allow for it."""


def _property(default: float, description: str, limits: tuple[float, float] | None = None) -> Any:
    """Declare a property. Validation and the lab file reference both read this metadata."""
    return field(default=default, metadata={"description": description, "limits": limits})


@dataclass(frozen=True, slots=True)
class Properties:
    """Common properties of one cluster, before `time_scale` is applied."""

    profile: str = DEFAULT_PROFILE
    # Below 0.01, heartbeats would be due every 10 ms, which is less than a scheduling delay.
    time_scale: float = _property(1.0, "Multiplies every duration, including boot delays.", (0.01, 10.0))
    same_subnet_delay_ms: int = _property(1000, "The interval between heartbeats on each network.", (250, 2000))
    same_subnet_threshold: int = _property(
        10, "Missed heartbeats before a route is down. At most 10 in ws2008r2.", (3, 120)
    )
    regroup_delay_ms: int = _property(
        0, "Extra delay before an unreachable node is removed; about 4300 was observed on Windows Server.", (0, 60_000)
    )
    connection_loss_detection: bool = _property(
        False, "Declare a node down as soon as its connection drops and a probe is refused."
    )
    dynamic_quorum: bool = _property(True, "Remove the votes of nodes that leave. Not available in ws2008r2.")
    dynamic_witness: bool = _property(True, "Give the witness a vote only while the number of node votes is even.")
    lower_quorum_priority_node_id: int = _property(
        0, "The node that loses its vote first in a tie; 0 for none.", (0, 64)
    )
    last_node_keeps_disk_witness: bool = _property(
        True, "With any witness, the last two nodes keep their votes, so the last node needs the witness for quorum."
    )
    disk_arb_interval_ms: int = _property(
        3000, "How often the disk witness is defended. A challenge takes twice this plus 1 s.", (1000, 60_000)
    )
    # The owner polls the witness three times within this delay.
    arbitration_delay_ms: int = _property(
        6000, "How long a challenger waits for the owner of a file share or cloud witness.", (2000, 60_000)
    )
    witness_restart_interval_ms: int = _property(
        900_000, "The delay before a failed witness is retried, unless its vote is needed.", (300_000, 86_400_000)
    )
    looks_alive_poll_interval_ms: int = _property(
        5000, "How often the reservation of each online disk is checked.", (1000, 600_000)
    )
    cluster_group_wait_delay_ms: int = _property(
        120_000, "How long a VM waits for its previous owner after the cluster forms.", (0, 3_600_000)
    )
    failover_threshold: int = _property(
        -1, "Failures allowed per `failover_period_ms` before a group stays Failed; -1 means nodes minus 1.", (-1, 1000)
    )
    failover_period_ms: int = _property(
        6 * 3_600_000, "The period over which group failures are counted.", (1, 1193 * 3_600_000)
    )
    retry_period_on_failure_ms: int = _property(
        3_600_000, "The delay before a Failed group is retried.", (1_000, 86_400_000)
    )
    pending_timeout_ms: int = _property(180_000, "The time limit for a disk or VM to come online.", (1_000, 3_600_000))
    path_loss_grace_ms: int = _property(
        5_000, "How long a node keeps its VMs after losing all paths to the array.", (500, 600_000)
    )
    scsi_timeout_ms: int = _property(
        10_000, "How long to wait for a SCSI command before its outcome counts as unknown.", (500, 600_000)
    )
    guest_disk_timeout_ms: int = _property(
        60_000, "How long a VM tolerates a failing disk before it is turned off or paused.", (1_000, 3_600_000)
    )
    concurrent_starts: int = _property(32, "How many VMs a node starts at a time, in priority order.", (1, 1024))
    cluster_enforced_anti_affinity: bool = _property(
        False, "Keep a VM offline rather than share a node with a VM of the same anti-affinity class."
    )
    group_dependency_timeout_ms: int = _property(
        600_000, "How long a group set waits for the sets it depends on before starting anyway.", (0, 86_400_000)
    )
    auto_balancer_mode: int = _property(
        0, "Balance VMs never (0), when a node joins (1), or also periodically (2).", (0, 2)
    )
    auto_balancer_level: int = _property(
        1, "Move VMs off a node that is more than 80% (1), 70% (2) or 60% (3) loaded.", (1, 3)
    )
    auto_balancer_interval_ms: int = _property(1_800_000, "The interval of periodic balancing.", (1_000, 86_400_000))
    snapshot_entries: int = _property(
        2_000, "The log length at which the cluster database is compacted into a snapshot.", (10, 1_000_000)
    )
    resiliency_level: int = _property(
        0, "Wait for an isolated node never (0), only if another node can reach it (1), or always (2).", (0, 2)
    )
    resiliency_default_period_ms: int = _property(
        0, "How long VMs stay on an isolated node before they fail over.", (0, 86_400_000)
    )
    quarantine_threshold: int = _property(
        0,
        "Unexpected departures within `quarantine_window_ms` that quarantine a node; 0 disables quarantine.",
        (0, 1000),
    )
    quarantine_duration_ms: int = _property(
        7_200_000, "How long a quarantined node is kept out of the cluster.", (1_000, 86_400_000)
    )
    quarantine_window_ms: int = _property(
        3_600_000, "The period over which unexpected departures are counted.", (1_000, 86_400_000)
    )
    storage_resiliency_period_ms: int = _property(
        0, "How long a VM stays Paused-Critical waiting for its disk; 0 turns it off instead.", (0, 86_400_000)
    )
    maximum_virtual_machine_migrations: int = _property(
        2, "Simultaneous live migrations per host; further ones are queued.", (1, 1024)
    )
    maximum_parallel_migrations: int = _property(
        0, "Simultaneous live migrations in the whole cluster; 0 means no limit.", (0, 1024)
    )
    virtual_machine_migration_performance_option: int = _property(
        1, "Send memory uncompressed (0) or compressed to half its size (1) in a live migration.", (0, 1)
    )
    drain_on_shutdown: bool = _property(
        True, "Drain a node that shuts down or stops. Otherwise its VMs are saved and moved."
    )
    workgroup: bool = _property(
        False, "The nodes are not in a domain (ws2016 and later). Before ws2025, this rules out live migration."
    )
    shutdown_timeout_ms: int = _property(
        1_200_000,
        "How long a shutting-down host waits before it takes its remaining groups offline.",
        (1_000, 86_400_000),
    )
    move_type_threshold: int = _property(
        1000, "A drain live-migrates VMs of at least this priority (1000, 2000, 3000) and saves the others.", (0, 3001)
    )

    @property
    def migrates_live(self) -> bool:
        """True if live migration is available. Workgroup clusters need certificate authentication, added in ws2025."""
        return not self.workgroup or self.profile == "ws2025"

    @property
    def force_quorum_resiliency(self) -> bool:
        """True if a partition with quorum yields to a forced partition (Windows Server 2012 R2 and later)."""
        return self.profile not in ("ws2008r2", "ws2012")


LIMITS: Final[dict[str, tuple[float, float]]] = {
    each.name: each.metadata["limits"] for each in fields(Properties) if each.metadata.get("limits")
}


CHANGEABLE: Final = (
    "auto_balancer_level",
    "auto_balancer_mode",
    "cluster_enforced_anti_affinity",
    "drain_on_shutdown",
    "failover_threshold",
    "lower_quorum_priority_node_id",
    "maximum_parallel_migrations",
    "maximum_virtual_machine_migrations",
    "move_type_threshold",
    "quarantine_threshold",
    "virtual_machine_migration_performance_option",
)
"""The properties that can change at run time. No timer or safety argument depends on them."""

Changes: TypeAlias = tuple[tuple[str, int], ...]
"""Run-time changes as (name, value), sorted by name. Booleans are 0 and 1, as in Windows Server."""


def with_changes(base: Properties, changes: Changes) -> Properties:
    """Return the properties with run-time changes applied."""
    values: dict[str, int | float | bool | str] = dict(changes)
    for name, value in changes:
        if isinstance(getattr(base, name), bool):
            values[name] = bool(value)
    return with_values(base, values) if values else base


def supports_sites(profile: str) -> bool:
    """Return True if the profile has sites and other fault domains (ws2016 and later)."""
    return PROFILES.index(profile) >= PROFILES.index("ws2016")


def supports_vm_monitoring(profile: str) -> bool:
    """Return True if the cluster reacts to a failed application inside a VM (ws2012 and later)."""
    return profile != "ws2008r2"


def supports_protected_networks(profile: str) -> bool:
    """Return True if a VM is moved off a host that loses the VM's network (ws2012r2 and later)."""
    return PROFILES.index(profile) >= PROFILES.index("ws2012r2")


def supports_priorities(profile: str) -> bool:
    """Return True if a high-priority group preempts groups of lower priority (ws2012 and later)."""
    return profile != "ws2008r2"


def spreads_coordinators(profile: str) -> bool:
    """Return True if volume coordinators are rebalanced across nodes (ws2012r2 and later)."""
    return profile not in ("ws2008r2", "ws2012")


def defaults(profile: str) -> Properties:
    """Return the default properties of a profile. Raises KeyError for an unknown profile."""
    if profile not in PROFILES:
        raise KeyError(profile)
    old = profile in ("ws2008r2", "ws2012")
    resilient = profile not in ("ws2008r2", "ws2012", "ws2012r2")
    return Properties(
        profile=profile,
        same_subnet_threshold=5 if old else 10,
        dynamic_quorum=profile != "ws2008r2",
        dynamic_witness=not old,
        auto_balancer_mode=2 if supports_sites(profile) else 0,
        resiliency_level=2 if resilient else 0,
        resiliency_default_period_ms=240_000 if resilient else 0,
        quarantine_threshold=3 if resilient else 0,
        storage_resiliency_period_ms=1_800_000 if resilient else 0,
        maximum_parallel_migrations=1 if profile in ("ws2022", "ws2025") else 0,
        virtual_machine_migration_performance_option=0 if old else 1,
        drain_on_shutdown=not old,
        move_type_threshold=2000 if profile == "ws2012" else 1000,
    )


def problems(properties: Properties) -> list[tuple[str, str]]:
    """Return every violated rule as (property, "problem; remedy")."""
    found: list[tuple[str, str]] = []
    for name, (low, high) in LIMITS.items():
        value = getattr(properties, name)
        if not low <= value <= high:
            found.append((name, f"{name} is {value:g}; choose a value from {low:g} to {high:g}"))
    if properties.profile not in PROFILES:
        found.append(("profile", f"profile {properties.profile!r} does not exist; use one of {', '.join(PROFILES)}"))
    p = properties
    if p.profile == "ws2008r2" and p.same_subnet_threshold > 10:
        found.append(("same_subnet_threshold", "same_subnet_threshold is too high for ws2008r2; use at most 10"))
    if p.profile == "ws2008r2" and p.dynamic_quorum:
        found.append(("dynamic_quorum", "ws2008r2 has no dynamic quorum; set it to false or use a later profile"))
    if p.profile in ("ws2008r2", "ws2012") and p.virtual_machine_migration_performance_option:
        text = f"{p.profile} has no migration compression; set it to 0 or use ws2012r2"
        found.append(("virtual_machine_migration_performance_option", text))
    if p.profile in ("ws2008r2", "ws2012") and p.drain_on_shutdown:
        found.append(("drain_on_shutdown", f"{p.profile} has no drain on shutdown; set it to false or use ws2012r2"))
    if p.workgroup and not supports_sites(p.profile):
        found.append(("workgroup", f"{p.profile} needs a domain; set workgroup to false or use ws2016"))
    if p.dynamic_witness and not p.dynamic_quorum:
        found.append(("dynamic_witness", "dynamic_witness requires dynamic quorum; set it to false or enable both"))
    if p.guest_disk_timeout_ms < p.scsi_timeout_ms:
        found.append(
            (
                "guest_disk_timeout_ms",
                "guest_disk_timeout_ms is shorter than scsi_timeout_ms; increase it",
            )
        )
    return found


@dataclass(frozen=True, slots=True)
class Timing:
    """The scaled durations that cores use, in microseconds."""

    delay: int
    threshold: int
    detection: int  # time without heartbeats after which a route or peer is down
    sticky: int  # a voter rejects other candidates for this long after contact with the leader
    lease: int  # how long a leader can rely on a voter, from sending a message that the voter acknowledged
    stagger: int  # delay between the campaigns of successive voters
    regroup: int
    arbitration: int  # DiskArbInterval
    challenge: int  # 2 x DiskArbInterval + 1 s
    arbitration_delay: int  # like `challenge`, for a file share or cloud witness
    witness_call: int  # the request timeout of a file witness, and its owner's polling interval
    witness_restart: int
    looks_alive: int
    group_wait: int
    failover_period: int
    retry: int
    pending: int
    path_grace: int
    scsi: int
    guest_disk: int
    group_dependency: int
    balance: int
    scale: float
    quarantine: int
    quarantine_window: int
    shutdown: int  # the deadline for a host that shuts down to stop its VMs
    storage_resiliency: int  # 0: a VM that loses its disk is turned off

    def of_ms(self, ms: int) -> int:
        """Convert an unscaled duration in milliseconds, such as a policy's, to scaled microseconds."""
        return int(ms * self.scale * US_PER_MS)

    @property
    def longest_arbitration(self) -> int:
        """The maximum duration of a challenge, for any kind of witness."""
        return max(self.challenge, self.arbitration_delay)

    @staticmethod
    def of(p: Properties) -> Timing:
        """Return the scaled durations of these properties."""

        def us(ms: float) -> int:
            return max(1, int(ms * p.time_scale * US_PER_MS))

        delay = us(p.same_subnet_delay_ms)
        sticky = delay * (p.same_subnet_threshold - 1)
        return Timing(
            delay=delay,
            threshold=p.same_subnet_threshold,
            detection=delay * p.same_subnet_threshold,
            sticky=sticky,
            lease=int(sticky * (1 - 2 * MAX_CLOCK_DRIFT)),
            stagger=max(delay // 4, 10 * US_PER_MS),
            regroup=us(p.regroup_delay_ms) if p.regroup_delay_ms else 0,
            arbitration=us(p.disk_arb_interval_ms),
            challenge=us(2 * p.disk_arb_interval_ms + 1000),
            arbitration_delay=us(p.arbitration_delay_ms),
            witness_call=us(p.arbitration_delay_ms / 3),
            witness_restart=us(p.witness_restart_interval_ms),
            looks_alive=us(p.looks_alive_poll_interval_ms),
            group_wait=us(p.cluster_group_wait_delay_ms) if p.cluster_group_wait_delay_ms else 0,
            failover_period=us(p.failover_period_ms),
            retry=us(p.retry_period_on_failure_ms),
            pending=us(p.pending_timeout_ms),
            path_grace=max(us(p.path_loss_grace_ms), RELOGIN_US),
            scsi=us(p.scsi_timeout_ms),
            guest_disk=us(p.guest_disk_timeout_ms),
            balance=us(p.auto_balancer_interval_ms),
            group_dependency=us(p.group_dependency_timeout_ms),
            scale=p.time_scale,
            quarantine=us(p.quarantine_duration_ms),
            quarantine_window=us(p.quarantine_window_ms),
            shutdown=us(p.shutdown_timeout_ms),
            storage_resiliency=us(p.storage_resiliency_period_ms) if p.storage_resiliency_period_ms else 0,
        )


def resiliency_us(p: Properties, own_ms: int | None) -> int:
    """Return how long a VM runs unmonitored on an isolated node, in scaled microseconds; 0 means it fails over.

    `own_ms` is the VM's ResiliencyPeriod, or None for the cluster default.
    """
    if p.resiliency_level == 0:
        return 0
    return int((p.resiliency_default_period_ms if own_ms is None else own_ms) * p.time_scale * US_PER_MS)


def with_values(properties: Properties, values: Mapping[str, int | float | bool | str]) -> Properties:
    """Return a copy with some values replaced. Raises KeyError for an unknown name."""
    known = {each.name for each in fields(properties)}
    for name in values:
        if name not in known:
            raise KeyError(name)
    return replace(properties, **values)  # type: ignore[arg-type]


def timeout_factor(peers: int) -> int:
    """Return the multiplier for retry timeouts in a large cluster: 1 for up to 15 peers, 4 for 63.

    A leader or candidate serves its peers one at a time, so early retries would only add to its load.
    """
    return 1 + peers // 16
