"""Assignments to the properties of cluster objects. Each becomes an operation of `model.operations`."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Final

from model import operations as op
from model.cluster.identity import label_key
from model.cluster.policy import Priority, RestartAction
from model.cluster.properties import CHANGEABLE, WINDOWS_NAMES
from model.cluster.resources import VIRTUAL_MACHINE
from model.cluster.vocabulary import MoveKind, OfflineAction
from model.errors import Exit, Failure, not_emulated
from model.formats.toml_groups import to_toml
from model.lab.lab import BUS_NAMES
from orchestrator.operate import faults
from orchestrator.operate.operations import perform

from .enums import NETWORK_ROLES, NONE
from .hyperv import INTEGRATION_SERVICES
from .server import CLUSTER_SERVICE, RUNNING, STOPPED
from .view import Object, View

Converters = Mapping[str, tuple[str, Callable[[Any], Any]]]
"""For each Windows property: the key of `SetGroup`, and a function that converts the value."""


def _hour(value: Any) -> int:
    return -1 if int(value) == NONE else int(value)


def _names(value: Any) -> list[str]:
    return [value] if isinstance(value, str) and value else [str(each) for each in value or ()]


def _flag(value: Any) -> bool:
    return bool((False, True).index(int(value)))


_GROUP: Final[Converters] = {
    "Priority": ("priority", lambda value: to_toml(Priority(int(value)))),
    "AutoFailbackType": ("auto_failback", _flag),
    "FailbackWindowStart": ("failback_window_start", _hour),
    "FailbackWindowEnd": ("failback_window_end", _hour),
    "AntiAffinityClassNames": ("anti_affinity_class_names", _names),
    "LockedFromMoving": ("locked_from_moving", _flag),
    "owner_nodes": ("preferred", _names),
}
_RESOURCE: Final[Converters] = {"owner_nodes": ("possible", _names)}
_VM_RESOURCE: Final[Converters] = {
    **_RESOURCE,
    "RestartAction": ("restart_action", lambda value: to_toml(RestartAction(int(value)))),
    "RestartThreshold": ("restart_threshold", int),
    "RestartPeriod": ("restart_period_ms", int),
    "RestartDelay": ("restart_delay_ms", int),
    "CheckHeartbeat": ("check_heartbeat", _flag),
    "OfflineAction": ("offline_action", lambda value: to_toml(OfflineAction(int(value)))),
    "DefaultMoveType": (
        "default_move_type",
        lambda value: op.DEFAULT if int(value) == NONE else to_toml(MoveKind(int(value))),
    ),
}
_CLUSTER: Final[Converters] = {name: (ours, int) for name, (ours, _) in WINDOWS_NAMES.items() if ours in CHANGEABLE}
_NODE: Final[Converters] = {"NodeWeight": ("weight", _flag)}
_NETWORK: Final[Converters] = {
    "Name": ("Name", str),
    "Role": ("Role", lambda value: {number: name for name, number in NETWORK_ROLES.items()}[int(value)]),
    "Metric": ("Metric", lambda value: str(range(NONE + 1).index(int(value)))),
    "AutoMetric": ("AutoMetric", _flag),
}
_GROUP_SET: Final[Converters] = {
    "StartupDelay": ("startup_delay_s", int),
    "StartupDelayTrigger": ("trigger", lambda value: {1: "delay", 2: "online"}[int(value)]),
}


def _convert(target: Object, values: Mapping[str, Any], converters: Converters) -> dict[str, Any]:
    """Return the settings for `values`. A value that the object already has needs no converter."""
    current = {**target, **{each["Name"]: each["Value"] for each in target.get("parameters", ())}}
    spelling = {name.lower(): name for name in current}
    found: dict[str, Any] = {}
    for given, value in values.items():
        name = spelling.get(given.lower(), given)
        if name in converters and name in current:
            key, convert = converters[name]
            try:
                found[key] = convert(value)
            except (TypeError, KeyError, ValueError, OverflowError):
                raise Failure(Exit.USAGE, f"{value!r} is not a valid value for {name}") from None
        elif name not in current or current[name] != value:
            raise not_emulated(f"changing {name} of {target['Name']!r}")
    return found


def _network_labels(view: View, target: Object, values: Mapping[str, Any]) -> dict[str, str]:
    """Return the labels that an assignment to a network changes. Setting Metric turns AutoMetric off."""
    labels = _convert(target, values, _NETWORK)
    if labels.get("Role") == "None":
        raise not_emulated("a network without cluster traffic", "use `hvc cut NODE bus:A` to take a network away")
    others = {str(row["Name"]).lower() for row in view.rows("network")} - {target["Name"].lower()}
    if "Name" in labels and (not labels["Name"].strip() or labels["Name"].lower() in others):
        raise Failure(Exit.USAGE, f"a network cannot be named {labels['Name']!r}", "choose a unique name")
    if "AutoMetric" in labels:
        labels["Metric"] = "" if labels.pop("AutoMetric") else labels.get("Metric", str(target["Metric"]))
    return labels


async def assign(view: View, collection: str, target: Object, values: Mapping[str, Any]) -> None:
    """Change common and private properties of `target`. Raises Failure before any change if one is not emulated."""
    described = {
        key: value for key, value in values.items() if key.lower() == "description" and "Description" in target
    }
    await _assign(view, collection, target, {key: value for key, value in values.items() if key not in described})
    for value in described.values():
        await perform(
            view.lab.observer, op.SetLabel(label_key("object", target["Id"], "Description"), str(value or ""))
        )


async def _assign(view: View, collection: str, target: Object, values: Mapping[str, Any]) -> None:
    observer, name = view.lab.observer, target["Name"]
    if collection in ("cluster", "resource-types"):
        if changes := _convert(target, values, _CLUSTER):
            await perform(observer, op.SetCluster(changes))
    elif collection == "nodes":
        if changes := _convert(target, values, _NODE):
            await perform(observer, op.SetNode(name, 1 if changes["weight"] else 0))
    elif collection == "groups" and name in view.groups:
        await perform(observer, op.SetGroup(name, _convert(target, values, _GROUP)))
    elif collection == "resources" and target["OwnerGroup"] in view.groups:
        converters = _VM_RESOURCE if target["ResourceType"] == VIRTUAL_MACHINE else _RESOURCE
        await perform(observer, op.SetGroup(target["OwnerGroup"], _convert(target, values, converters)))
    elif collection == "networks":
        bus = next(bus for bus in BUS_NAMES if view.guid("network", bus) == target["Id"])
        for field, value in _network_labels(view, target, values).items():
            await perform(observer, op.SetLabel(label_key("network", bus, field), value))
    elif collection == "vms":
        await _assign_vm(view, target, values)
    elif collection == "services":
        await _assign_service(view, target, values)
    elif collection == "group-sets":
        await perform(observer, op.SetGroupSet(name, **_convert(target, values, _GROUP_SET)))
    else:
        _convert(target, values, {})


async def _assign_vm(view: View, target: Object, values: Mapping[str, Any]) -> None:
    """Change a VM's notes, or turn integration services on and off by their names."""
    enabled = {each["Name"]: each["Enabled"] for each in target["VMIntegrationService"]}
    converters: Converters = {
        **{name: (name, lambda value: "on" if _flag(value) else "off") for name in INTEGRATION_SERVICES},
        "Notes": ("Notes", str),
    }
    labels = _convert({**target, **enabled}, values, converters)
    for name in ("Heartbeat", "Shutdown"):
        if labels.get(name) == "off":
            raise not_emulated(f"a VM without the {name} service", "set CheckHeartbeat or OfflineAction instead")
    for field, value in labels.items():
        await perform(view.lab.observer, op.SetLabel(label_key("vm", target["Name"], field), value))


async def _assign_service(view: View, target: Object, values: Mapping[str, Any]) -> None:
    """Start or stop the cluster service. A service that is starting, or that lost quorum, still has its process."""
    converters: Converters = {"Status": ("start", lambda value: {RUNNING: True, STOPPED: False}[int(value)])}
    changes = _convert(target, values, converters if target["Name"] == CLUSTER_SERVICE else {})
    has_process = view.node in view.snapshot.replies or view.host.name in view.snapshot.silent
    if changes.get("start", has_process) != has_process:
        observer = view.lab.observer
        await (faults.stop if has_process else faults.start_and_report)(observer, view.host.name)
