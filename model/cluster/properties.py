"""Cluster properties: their names and limits, the defaults of each profile, and checks that the values fit together.

Names are those of Windows in snake case, with a unit. Durations in `Properties` are those before `time_scale` is
applied; `Timing` holds the scaled ones in microseconds. The figures are the product's documented defaults;
docs/explanation/divergence.md names every value chosen otherwise.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, fields, replace
from typing import Any, Final, TypeAlias

from .vocabulary import US_PER_MS

PROFILES: Final = ("ws2008r2", "ws2012", "ws2012r2", "ws2016", "ws2019", "ws2022", "ws2025")
DEFAULT_PROFILE: Final = "ws2012r2"

RELOGIN_US: Final = 1_200_000
"""After an array's restart all nodes log in again within this time, whatever the time scale: their retries are real."""

MAX_CLOCK_DRIFT: Final = 0.01
"""Two clocks of one lab may run apart by one part in a hundred; leases are shortened by it."""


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
        """Whether VMs may be live-migrated: hosts in no domain trust each other by certificates, from ws2025 on."""
        return not self.workgroup or self.profile == "ws2025"

    @property
    def force_quorum_resiliency(self) -> bool:
        """Whether a side with quorum yields to a side that was forced (Windows Server 2012 R2 and later)."""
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
"""Properties that an operator may change while the cluster runs; no proof and no timer rests on any of them."""

Changes: TypeAlias = tuple[tuple[str, int], ...]
"""What operators have changed: name and value, in order of names; false and true are 0 and 1, as in the product."""


def with_changes(made: Properties, changes: Changes) -> Properties:
    """The properties with some changed. Raises KeyError with the first unknown name."""
    values: dict[str, int | float | bool | str] = dict(changes)
    for name, value in changes:
        if isinstance(getattr(made, name), bool):
            values[name] = bool(value)
    return with_values(made, values) if values else made


def supports_sites(profile: str) -> bool:
    """Whether this version knows sites and the other fault domains of nodes (ws2016 and later)."""
    return PROFILES.index(profile) >= PROFILES.index("ws2016")


def supports_vm_monitoring(profile: str) -> bool:
    """Whether the cluster acts on a critical application inside a VM (ws2012 and later)."""
    return profile != "ws2008r2"


def supports_protected_networks(profile: str) -> bool:
    """Whether a VM leaves a host whose cable to its network is out (ws2012r2 and later)."""
    return PROFILES.index(profile) >= PROFILES.index("ws2012r2")


def supports_priorities(profile: str) -> bool:
    """Whether a group of high priority takes the place of a lesser one (ws2012 and later)."""
    return profile != "ws2008r2"


def spreads_coordinators(profile: str) -> bool:
    """Whether coordinators of shared volumes are spread over the nodes whenever that is better (ws2012r2 and later)."""
    return profile not in ("ws2008r2", "ws2012")


def defaults(profile: str) -> Properties:
    """The properties a new cluster of this version starts with. Raises KeyError for a profile that does not exist."""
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
    """Every broken rule as (property, sentence with a remedy); an empty list means the properties fit together."""
    found: list[tuple[str, str]] = []
    for name, (low, high) in LIMITS.items():
        value = getattr(properties, name)
        if not low <= value <= high:
            found.append((name, f"{name} is {value:g}; choose a value from {low:g} to {high:g}"))
    if properties.profile not in PROFILES:
        found.append(("profile", f"profile {properties.profile!r} does not exist; one of {', '.join(PROFILES)}"))
    p = properties
    if p.profile == "ws2008r2" and p.same_subnet_threshold > 10:
        found.append(("same_subnet_threshold", "ws2008r2 allows a same_subnet_threshold of 10 at most"))
    if p.profile == "ws2008r2" and p.dynamic_quorum:
        found.append(("dynamic_quorum", "ws2008r2 has no dynamic quorum; set it to false or take a later profile"))
    if p.profile in ("ws2008r2", "ws2012") and p.virtual_machine_migration_performance_option:
        text = f"{p.profile} compresses no memory; set it to 0 or take ws2012r2"
        found.append(("virtual_machine_migration_performance_option", text))
    if p.profile in ("ws2008r2", "ws2012") and p.drain_on_shutdown:
        found.append(("drain_on_shutdown", f"{p.profile} has no drain on shutdown; set it to false or take ws2012r2"))
    if p.workgroup and not supports_sites(p.profile):
        found.append(("workgroup", f"{p.profile} needs a domain; set workgroup to false or take ws2016"))
    if p.dynamic_witness and not p.dynamic_quorum:
        found.append(("dynamic_witness", "a dynamic witness needs dynamic_quorum = true"))
    if p.guest_disk_timeout_ms < p.scsi_timeout_ms:
        found.append(
            (
                "guest_disk_timeout_ms",
                "a guest would give up before one SCSI command does; raise it to scsi_timeout_ms or more",
            )
        )
    return found


@dataclass(frozen=True, slots=True)
class Timing:
    """The scaled durations that cores use, in microseconds."""

    delay: int
    threshold: int
    detection: int  # silence after which a route, and a peer, counts as lost
    sticky: int  # a voter that heard the leader this recently refuses other candidates
    lease: int  # a leader may count on a voter this long after sending what the voter echoed
    stagger: int  # gap between the candidacies of voters by rank
    regroup: int
    arbitration: int  # DiskArbInterval
    challenge: int  # 2 x DiskArbInterval + 1 s
    arbitration_delay: int  # as `challenge`, for a witness that is a file
    witness_call: int  # a file witness answers within this time or not at all; its owner looks at it that often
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
    shutdown: int  # a host that shuts down has ended its VMs by then
    storage_resiliency: int  # 0: a VM whose disk does not answer is turned off

    def of_ms(self, ms: int) -> int:
        """Scale a duration that is not a property of the cluster, such as one of a policy."""
        return int(ms * self.scale * US_PER_MS)

    @property
    def longest_arbitration(self) -> int:
        """Whatever the witness is, a challenge for it does not last longer."""
        return max(self.challenge, self.arbitration_delay)

    @staticmethod
    def of(p: Properties) -> Timing:
        """Scale once, here, so that no core multiplies twice."""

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
    """How long a VM goes on unmonitored on a node that is isolated, scaled; `own_ms`: its own period, None for the
    cluster's. 0: it fails over at once.
    """
    if p.resiliency_level == 0:
        return 0
    return int((p.resiliency_default_period_ms if own_ms is None else own_ms) * p.time_scale * US_PER_MS)


def with_values(properties: Properties, values: Mapping[str, int | float | bool | str]) -> Properties:
    """A copy with some values replaced. Raises KeyError with the first unknown name."""
    known = {each.name for each in fields(properties)}
    for name in values:
        if name not in known:
            raise KeyError(name)
    return replace(properties, **values)  # type: ignore[arg-type]


def timeout_factor(peers: int) -> int:
    """How many times longer a node with so many peers waits for an answer before it asks again: 1 up to 15, 4 for 63.

    A leader or a candidate serves them one after the other. Whoever asked again too soon would add to its work.
    """
    return 1 + peers // 16
