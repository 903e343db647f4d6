"""A host's services, features and updates."""

import fnmatch
from typing import Final

from frontends.api.script_session import report_difference
from frontends.api.windows.view import Object, WindowsView
from model.errors import Exit, Failure, not_emulated
from model.lab.windows import ESSENTIAL_SERVICES, Entry

from .entries import add, boot_us, built_in, entries, how_to_add, lacks, merged

CLUSTER_SERVICE: Final = "ClusSvc"
STOPPED, START_PENDING, STOP_PENDING, RUNNING = 1, 2, 3, 4
START_TYPES: Final = {"Automatic": 2, "Manual": 3, "Disabled": 4}
_NEEDED_ON_WINDOWS: Final = ("MSiSCSI", "LanmanWorkstation", "Netlogon", "DcomLaunch", "RemoteRegistry")
"""Services that are only data here, although a real node loses storage or remote access without them."""


def _cluster_service_status(view: WindowsView) -> int:
    """Without quorum, the service shows as starting: Windows keeps restarting it."""
    reply = view.snapshot.replies.get(view.node)
    if reply is None:
        return START_PENDING if view.host.name in view.snapshot.silent else STOPPED
    return {"UP": RUNNING, "STOPPING": STOP_PENDING, "STOPPED": STOPPED}.get(reply.service.name, START_PENDING)


def _after_restart(change: Entry) -> Entry:
    """Return what is left of a script's change: only the startup type, which then decides the status."""
    if "start_type" not in change:
        return {"name": change["name"]}
    return change | {"status": "Running" if change["start_type"] == "Automatic" else "Stopped"}


def services(view: WindowsView) -> list[Object]:
    """Return the ServiceController objects."""
    booted = boot_us(view)
    current = (
        _after_restart(entry) if entry.get("at_us", booted) < booted else entry for entry in entries(view, "service")
    )
    found: list[Object] = []
    for service in merged("service", "name", current):
        status = RUNNING if service["status"] == "Running" else STOPPED
        status = _cluster_service_status(view) if service["name"] == CLUSTER_SERVICE else status
        if service["name"] == CLUSTER_SERVICE and not view.is_member:
            status = STOPPED
            service["start_type"] = "Disabled"
        found.append(
            {
                "Name": service["name"],
                "DisplayName": service["display_name"] or service["name"],
                "MachineName": view.host.name,
                "Status": status,
                "StartType": START_TYPES[service["start_type"]],
                "CanStop": status == RUNNING,
                "ports": list(service["ports"]),
            }
        )
    return found


def missing_service(view: WindowsView, name: str) -> Failure:
    """Return the failure for a service that the host lacks. It is "not found" unless Windows Server has the service."""
    others = built_in()["other_services"].lower().split()
    if name.lower() in others:
        return lacks(f"the service {name}", "service")
    if fnmatch.filter(others, name.lower()):
        report_difference("short-list", "Services")
    return Failure(Exit.NOT_FOUND, f"{view.host.name} has no service {name!r}", how_to_add("service"))


def change_service(view: WindowsView, service: Object, status: int | None, start_type: int | None) -> None:
    """Store the status and startup type of a service. Raises Failure."""
    name = service["Name"]
    if status in (None, service["Status"]) and start_type in (None, service["StartType"]):
        return
    if name in ESSENTIAL_SERVICES:
        raise not_emulated(f"stopping or configuring the service {name}")
    if status == RUNNING != service["Status"] and (start_type or service["StartType"]) == START_TYPES["Disabled"]:
        raise Failure(Exit.REFUSED, f"the service {name} is disabled", "change its startup type", code="disabled")
    change = {"name": name, "status": "Running" if (status or service["Status"]) == RUNNING else "Stopped"}
    if start_type is not None:
        change["start_type"] = next(word for word, number in START_TYPES.items() if number == start_type)
    add(view, "service", change)
    if status == STOPPED and name in _NEEDED_ON_WINDOWS:
        report_difference("service-stored", name)


def win32_services(view: WindowsView) -> list[Object]:
    """Return the instances of Win32_Service."""
    states = dict(enumerate(("Stopped", "Start Pending", "Stop Pending", "Running"), STOPPED))
    modes = dict(zip(START_TYPES.values(), ("Auto", "Manual", "Disabled"), strict=True))
    return [
        {
            "Name": service["Name"],
            "DisplayName": service["DisplayName"],
            "Caption": service["DisplayName"],
            "Status": "OK",
        }
        | {
            "State": states[service["Status"]],
            "Started": service["Status"] == RUNNING,
            "AcceptStop": service["CanStop"],
        }
        | {"StartMode": modes[service["StartType"]], "SystemName": view.host.name}
        for service in services(view)
    ]


def features(view: WindowsView) -> list[Object]:
    """Return the objects of Get-WindowsFeature."""
    return [
        {
            "Name": feature["name"],
            "DisplayName": feature["display_name"] or feature["name"],
            "Installed": feature["installed"],
        }
        | {"InstallState": int(feature["installed"]), "optional_name": feature["optional_name"]}
        for feature in merged("feature", "name", entries(view, "feature"))
    ]


def optional_features(view: WindowsView) -> list[Object]:
    """Return the instances of Win32_OptionalFeature."""
    return [
        {
            "Name": feature["optional_name"],
            "Caption": feature["DisplayName"],
            "InstallState": 1 if feature["Installed"] else 2,
        }
        for feature in features(view)
        if feature["optional_name"]
    ]


def hotfixes(view: WindowsView) -> list[Object]:
    """Return the instances of Win32_QuickFixEngineering."""
    return [
        {
            "HotFixID": hotfix["id"],
            "Description": hotfix["description"],
            "InstalledOn": {"datetime": f"{hotfix['installed_on']}T00:00:00+00:00"},
        }
        | {"FixComments": "", "ServicePackInEffect": "", "InstallDate": None, "Name": None, "Status": None}
        | {"CSName": view.host.name, "InstalledBy": "NT AUTHORITY\\SYSTEM"}
        | {"Caption": f"https://support.microsoft.com/help/{hotfix['id'].removeprefix('KB')}"}
        for hotfix in merged("hotfix", "id", entries(view, "hotfix"))
    ]
