"""The resources of a group, other than its Physical Disks.

Names and defaults follow the common resource properties of Windows Server. Durations are unscaled.

Source: the page of each property, such as "RestartPeriod" or "IsAlivePollInterval", in the Failover Cluster API
reference.
"""

from collections.abc import Mapping, Sequence
from enum import Enum
from functools import cache
from typing import Final

from model.values import Value

from .addresses import is_loopback
from .dependencies import NO_DEPENDENCIES, Expression, ExpressionError, find_cycle, is_satisfied, parse, resource_names
from .policy import RestartAction
from .vocabulary import LunId, ResourceState

PHYSICAL_DISK: Final = "Physical Disk"
VIRTUAL_MACHINE: Final = "Virtual Machine"
IP_ADDRESS: Final = "IP Address"
NETWORK_NAME: Final = "Network Name"
FILE_SERVER: Final = "File Server"
GENERIC_SERVICE: Final = "Generic Service"
SCRIPT: Final = "Generic Script"
"""The only resource type that accepts arbitrary properties; they are passed to its script."""
SERVICES: Final = ("Database", FILE_SERVER, "Print Spooler", "Web Server")
"""Resource types that serve HTTP clients and store acknowledged data on their group's first disk, one per group."""
SERVICE_MAGIC: Final = b"HVCROLE1"
"""The start of a LUN on which a service has stored data."""
MIN_TRIAL_S: Final = 10.0
"""A program counts as working once it has passed a health check this many real seconds after its start."""

_HARMLESS_PROPERTIES: Final = frozenset({"network", "name", "port", "service_name"})
"""The private properties that are safe without `--trust`. Any other property, including a new one, requires it."""
_ACTIONS: Final = {
    "command_line": "runs the command",
    "script_file": "runs the script",
    "current_directory": "works in the folder",
    "address": "listens at the address",
}


class EntryPoint(Enum):
    """The entry points of a resource type."""

    ONLINE = "Online"
    OFFLINE = "Offline"
    TERMINATE = "Terminate"
    LOOKS_ALIVE = "LooksAlive"
    IS_ALIVE = "IsAlive"


class ResourcePolicy(Value):
    """The common properties of a resource. A retry period of 0 means never (0xFFFFFFFF in Windows Server)."""

    restart_action: RestartAction = RestartAction.RESTART_NOTIFY
    restart_threshold: int = 1
    restart_period_ms: int = 900_000
    restart_delay_ms: int = 500
    retry_period_on_failure_ms: int = 3_600_000
    pending_timeout_ms: int = 180_000
    deadlock_timeout_ms: int = 300_000
    looks_alive_poll_interval_ms: int = 5_000
    is_alive_poll_interval_ms: int = 60_000

    @property
    def affects_group(self) -> bool:
        """Whether the whole group fails once the resource has used up its restarts."""
        return self.restart_action is RestartAction.RESTART_NOTIFY


class ResourceDefinition(Value):
    """A resource. `depends` is a dependency expression over the resources of its group, or ""."""

    name: str
    type: str
    properties: tuple[tuple[str, str], ...] = ()
    depends: str = ""
    policy: ResourcePolicy = ResourcePolicy()

    @property
    def bus(self) -> str:
        """The letter of the cluster network that an IP Address lies on, or ""."""
        return dict(self.properties).get("network", "") if self.type == IP_ADDRESS else ""

    @property
    def static_address(self) -> str:
        """The address of an IP Address without a port, on which nothing listens; or ""."""
        properties = dict(self.properties)
        return properties.get("address", "") if self.type == IP_ADDRESS and "port" not in properties else ""

    @property
    def network_name(self) -> str:
        """The name by which clients reach a Network Name, or ""."""
        return dict(self.properties).get("name", self.name) if self.type == NETWORK_NAME else ""

    @property
    def runs_program(self) -> bool:
        """Whether it runs a command or a script of the user's."""
        return any(key in ("command_line", "script_file") for key, _ in self.properties)

    @property
    def is_application(self) -> bool:
        """Whether its role is down without it, although no built-in client can show that."""
        return self.runs_program or self.type == GENERIC_SERVICE

    @property
    def can_collide(self) -> bool:
        """Whether two instances on one machine may need the same port, file or lock."""
        return self.runs_program or dict(self.properties).get("port", "0") != "0"

    @property
    def check_interval_ms(self) -> int:
        """How long a failure can go unnoticed. Only a script's two health checks differ."""
        thorough_ms = self.policy.is_alive_poll_interval_ms
        return thorough_ms if self.type == SCRIPT else min(thorough_ms, self.policy.looks_alive_poll_interval_ms)

    def runs_like(self, other: ResourceDefinition) -> bool:
        """Return True if the resource monitor does the same for both, so that a change needs no restart."""
        return (self.type, self.properties) == (other.type, other.properties)

    def outside_access(self) -> list[tuple[str, str, str]]:
        """Return what the resource does outside the lab, which needs `--trust`, as (property, action, target)."""
        found = []
        for key, value in self.properties:
            is_inside = key == "address" and (is_loopback(value) or bool(self.static_address))
            if self.type == SCRIPT and key != "script_file":
                found.append((key, "passes its script", f"{key}={value}"))
            elif key not in _HARMLESS_PROPERTIES and not is_inside:
                found.append((key, _ACTIONS.get(key, f"sets {key} to"), value))
        return found

    def needs(self) -> Expression:
        """Return the parsed dependencies. An invalid expression is treated as empty instead of raising an error."""
        try:
            return parse(self.depends)
        except ExpressionError:
            return NO_DEPENDENCIES


MODIFIED_HEADER: Final = "X-OC-Mtime"
"""Gives a file server the Unix time of an uploaded file, as the clients of ownCloud do."""
IF_EMPTY_HEADER: Final = "Hvc-If-Empty"
"""Makes a file server refuse to delete anything but an empty folder."""
GROUP_KEY_HEADER: Final = "Hvc-Group-Key"
"""The `Role.key` of the VM or role that a request is for. A port belongs to a name, which another group may take."""
MISDIRECTED: Final = "another VM or role has this address now"
"""Why a request with another group's key is refused, with status 421 (RFC 9110 15.5.20)."""
MAX_REQUEST_BYTES: Final = 8 << 20
"""The limit on the body of a request to a service. The body is held in memory and written in one transaction."""
HEALTH_PATH: Final = "/.well-known/hvcluster-health"
"""The path of the client check. A VM or role answers `{}` once it has used its disk, or else gives a `reason`.

After a POST there, a role's service returns only what its LUN has. With the query `FREE_SPACE_QUERY`, it answers
`{"free_bytes": N}`, even if its disk is full.
"""
FREE_SPACE_QUERY: Final = "space=free"


def disk_name(lun: LunId) -> str:
    """Return the name that a lab file gives a LUN's Physical Disk resource. A running cluster may have another."""
    return f"Cluster Disk {lun}"


def missing_resources(
    resources: Sequence[ResourceDefinition], states: Mapping[str, ResourceState]
) -> list[ResourceDefinition]:
    """Return the resources of a role that do not work, apart from those that it can do without.

    It can do without a provider whose dependents stay online, as they do with "[A] OR [B]". That does not hold for a
    failed one whose policy can fail the whole group.
    """
    by_name = {resource.name: resource for resource in resources}

    @cache
    def works(name: str) -> bool:
        if name not in by_name:  # one of the role's disks
            return True
        needs = by_name[name].needs()
        providers = [provider for provider in resource_names(needs) if works(provider)]
        return states.get(name) is ResourceState.ONLINE and is_satisfied(needs, providers)

    @cache
    def is_missing(name: str) -> bool:
        if works(name):
            return False
        if states.get(name) is ResourceState.FAILED and by_name[name].policy.affects_group:
            return True
        dependents = [other.name for other in resources if name in resource_names(other.needs())]
        return not dependents or any(map(is_missing, dependents))

    return [resource for resource in resources if is_missing(resource.name)]


def describe_failure(resources: Sequence[ResourceDefinition], states: Mapping[str, ResourceState]) -> str:
    """Describe the first failed resource that a role cannot do without, or return "".

    A role counts as online once its resources have settled, even if a restart policy has left some of them Failed.
    """
    if ResourceState.FAILED not in states.values():
        return ""
    for resource in missing_resources(resources, states):
        if states.get(resource.name) is ResourceState.FAILED:
            return f"its resource {resource.name!r} has failed"
    return ""


def resource_problems(disks: Sequence[str], resources: Sequence[ResourceDefinition]) -> list[tuple[int, str, str]]:
    """Check a group's resources against each other and the names of its disks.

    Return each problem as (index, key, "problem; remedy").
    """
    found: list[tuple[int, str, str]] = []
    known = [*disks, *(resource.name for resource in resources)]
    needs: dict[str, tuple[str, ...]] = {}
    for at, checked in enumerate(resources):
        try:
            expression = parse(checked.depends)
        except ExpressionError as error:
            found.append(
                (at, "depends", f'invalid dependency expression: {error}; an example is "[A] AND ([B] OR [C])"')
            )
            continue
        needs[checked.name] = resource_names(expression)
        for name in needs[checked.name]:
            if name not in known:
                text = (
                    f"{checked.name!r} depends on {name!r}, which is not in its group; use a resource of the same group"
                )
                found.append((at, "depends", f"{text} ({', '.join(known)})"))
    users = [at for at, resource in enumerate(resources) if resource.type in SERVICES]
    for at in users:
        service = resources[at]
        if not disks:
            text = f"{service.name!r} is a {service.type}, which stores its data on a disk, but its group has none"
            found.append((at, "type", f"{text}; put it in a group with a disk"))
        elif at != users[0]:
            text = f"{resources[users[0]].name!r} already uses the disk; move {service.name!r} to its own group"
            found.append((at, "type", text))
    cycle = find_cycle({name: [other for other in wanted if other in needs] for name, wanted in needs.items()})
    if cycle:
        at = next(n for n, resource in enumerate(resources) if resource.name == cycle[0])
        found.append((at, "depends", f"dependency cycle: {' needs '.join(cycle)}; remove one dependency"))
    return found
