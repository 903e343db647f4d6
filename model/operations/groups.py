"""Operations that move, start, stop and configure groups and their resources."""

from collections.abc import Mapping
from typing import Annotated, Any, Final, Literal, TypeAlias

from msgspec import field

from model.cluster.policy import Policy
from model.formats.suggestions import suggest
from model.formats.toml_groups import POLICY_KEYS, policy_values, read_policy
from model.values import replace

from .definition import Cli, GroupName, Operation, Ref, Spec, VolumeName, usage

DEFAULT: Final = "default"
"""The value that resets a setting."""
OWNER_LISTS: Final = ("preferred", "possible")
WINDOW_HOURS: Final = ("failback_window_start", "failback_window_end")
"""The settings for one end of the failback window. The window applies once it has both."""

MoveType: TypeAlias = Literal["live", "quick", "shutdown", "shutdown-force", "turn-off", "offline-action"]
_Target: TypeAlias = Annotated[
    str | None, Ref.NODE, "The name or id of the target node. Default: the best available node."
]
_Name: TypeAlias = Annotated[
    str, Ref.GROUP_OR_RESOURCE, "The name of a VM, another group or a resource (case-insensitive)."
]
_Kind: TypeAlias = Annotated[
    Literal["group", "resource"] | None, "What the name means if both have it. Default: the group."
]
ResourceTables: TypeAlias = Annotated[
    Mapping[str, Any],
    Cli("--resource", "NAME=TABLE"),
    "Resources by name, each with the other keys of its [[group.resource]] table.",
]


def check_tables(resources: Mapping[str, Any]) -> None:
    """Raise Failure USAGE unless every value of `ResourceTables` is a table."""
    for name, table in resources.items():
        if not isinstance(table, Mapping):
            raise usage(f"resource {name!r} is not a table", 'write one such as { type = "File Server" }')


class Move(Operation):
    """Move a VM to another node.

    Any VMs that an affinity rule ties to this VM also move, and are listed in the result. The owner of
    "Cluster Group" is the leader and holds the witness, so moving that group transfers leadership.

    Raises:
        NOT_FOUND: The lab has no such group or node.
        REFUSED: The VM is locked, busy or already there, no node can take it, the migration failed or was cancelled, or
            the cluster has no quorum.
    """

    vm: Annotated[GroupName, Ref.ANY_GROUP]
    to: _Target = None
    type: Annotated[
        MoveType,
        "`live` copies the memory while the VM runs. `quick` saves the VM and resumes it on the target. "
        "`offline-action` follows the VM's policy. The other types reboot the VM.",
    ] = "live"
    ignore_locked: Annotated[bool, "Move the VM even if its policy has `locked_from_moving`."] = False

    SPEC = Spec("group", "move", {"vm": "D1", "to": "HyperV-2"}, lasts=True, on_bare_hosts=True)


class CancelMove(Operation):
    """Cancel a running or queued live migration. The VM stays on its current node.

    Raises:
        NOT_FOUND: The lab has no such VM.
        REFUSED: The VM has no live migration that can still be cancelled, or the cluster has no quorum.
    """

    vm: GroupName

    SPEC = Spec("group", "move", {"vm": "D1"}, flags=("--cancel",), on_bare_hosts=True)


class MoveCsv(Operation):
    """Move the coordinator role of a shared volume to another node, without interrupting its VMs.

    Raises:
        NOT_FOUND: The lab has no such volume or node.
        REFUSED: The target is not available, no other node is, or the cluster has no quorum.
    """

    volume: VolumeName
    to: _Target = None

    SPEC = Spec("volume", "volume move", {"volume": "Volume1", "to": "HyperV-2"})


class Online(Operation):
    """Bring a VM, role or resource online.

    A resource's dependencies are also brought online. To bring the witness online, pass its name from
    `hvc get resource --core`, or "Cluster Group".

    Raises:
        NOT_FOUND: The lab has no such group or resource.
        REFUSED: It failed to start, or the cluster has no quorum.
    """

    name: _Name
    kind: _Kind = None
    reset_counts: Annotated[
        bool, "Reset the counts of restarts and failovers of a group that is online. Windows Server cannot do that."
    ] = False

    SPEC = Spec("group", "online", {"name": "D1"}, lasts=True, on_bare_hosts=True)


class Offline(Operation):
    """Take a VM, role or resource offline.

    It stays offline until it is brought online again. A VM is stopped according to its offline_action, usually by
    saving it. A resource's dependents go offline too. An offline witness stays configured, but has no vote.

    Raises:
        NOT_FOUND: The lab has no such group or resource.
        REFUSED: Quorum depends on the witness, the owner is isolated, or the cluster has no quorum.
    """

    name: _Name
    kind: _Kind = None

    SPEC = Spec("group", "offline", {"name": "D1"}, lasts=True, on_bare_hosts=True)


class FailResource(Operation):
    """Fail a resource of a role (Test-ClusterResourceFailure).

    Its restart policy determines what happens next.

    Raises:
        NOT_FOUND: The lab has no such resource.
        REFUSED: The resource is not online, is part of a VM or a witness on which quorum depends, or the cluster has no
            quorum.
    """

    resource: Annotated[str, Ref.RESOURCE, "A resource's name (case-insensitive)."]

    SPEC = Spec("resource", "break resource", {"resource": "Shop name"})


class SetGroup(Operation):
    """Change the policy, the preferred owners or the possible owners of a VM or role, or several resources of a role.

    The keys are those for the policy and the owners in a [[vm]] table of a lab file. The value "default" resets a
    key. Other settings keep their values. failback_window_start and failback_window_end each set one end of the
    failback window.

    Each of `resources` is added or replaces the resource of its name. All change at once, as for `hvc set resource`.

    Raises:
        NOT_FOUND: The lab has no such group, node or resource.
        REFUSED: The cluster rejects the owners or a resource, a resource failed to start, or the cluster has no quorum.
        USAGE: Nothing was given, a setting is unknown, or a value or a resource is invalid.
    """

    name: GroupName
    settings: Annotated[Mapping[str, Any], Cli(), "The settings to change, including `preferred` and `possible`."] = (
        field(default_factory=dict)
    )
    resources: ResourceTables = field(default_factory=dict)
    remove_resources: Annotated[
        tuple[str, ...], Ref.RESOURCE, Cli("--remove-resource", "NAME"), "Resources to remove from the role."
    ] = ()

    SPEC = Spec(
        "group",
        "set group",
        {"name": "D1", "settings": {"priority": "high"}},
        (
            "hvc set group D1 priority=high",
            "hvc set group D1 preferred=HyperV-1,HyperV-2 auto_failback=true",
            "hvc set group D1 failback_window=[22,4] restart_threshold=default",
            "hvc set group D1 monitored_services=journal,spooler",
        ),
    )

    def _check_combination(self) -> None:
        if not (self.settings or self.resources or self.remove_resources):
            raise usage("no setting was given", "give one, such as priority=high")
        check_tables(self.resources)
        known = (*POLICY_KEYS, *OWNER_LISTS, *WINDOW_HOURS)
        for key in self.settings:
            if key not in known:
                raise usage(f"unknown setting {key!r}", suggest(key, known) or f"use {', '.join(known)}")
        self.policy(Policy(auto_failback=True))

    def policy(self, before: Policy) -> Policy:
        """Return a policy with these settings applied. Raises Failure USAGE if a value is invalid."""
        values = {**policy_values(before), "failback_window": DEFAULT, **self.settings}
        policy, errors = read_policy({key: values[key] for key in POLICY_KEYS if values.get(key, DEFAULT) != DEFAULT})
        if errors:
            raise usage(errors[0].text, errors[0].remedy)
        window = policy if "failback_window" in self.settings else before
        hours: dict[str, Any] = {key: self.settings.get(key, getattr(window, key)) for key in WINDOW_HOURS}
        for key, hour in hours.items():
            if hour != DEFAULT and (type(hour) is not int or not -1 <= hour <= 23):
                raise usage(f"{hour!r} is not valid for {key}", "use an hour from 0 to 23, or -1 for none")
            hours[key] = -1 if hour == DEFAULT else hour
        return replace(policy, **hours)

    def owners(self, key: str) -> list[str] | None:
        """Return the nodes for one of OWNER_LISTS, or None if that list does not change."""
        if key not in self.settings:
            return None
        value = self.settings[key]
        return [] if value == DEFAULT else [str(item) for item in (value if isinstance(value, list) else [value])]
