"""A host's registry: a few keys that follow the lab, and the entries of `[windows]`.

A key that is `complete` has no other subkeys or values. Below any other key, what is missing is not emulated.
"""

from collections.abc import Mapping
from typing import Any, Final

from frontends.api.windows.properties import VERSIONS
from frontends.api.windows.view import Object, WindowsView
from model.errors import not_emulated
from model.lab.windows import HIVES, Entry

from . import software, system
from .entries import add, entries

_CONTROL_SET: Final = r"HKLM\SYSTEM\CurrentControlSet"


def _full(path: str) -> str:
    hive, separator, rest = path.partition("\\")
    return HIVES.get(hive.removesuffix(":"), hive) + separator + rest


def _computed(view: WindowsView) -> list[Entry]:
    major, minor, build = VERSIONS[view.properties.profile]
    name, domain = view.host.name, view.definition.domain
    version: Object = {"ProductName": system.product_name(view), "CurrentVersion": f"6.{3 if major > 6 else minor}"}
    version |= dict.fromkeys(("CurrentBuild", "CurrentBuildNumber"), str(build))
    version |= {"CurrentMajorVersionNumber": major, "CurrentMinorVersionNumber": minor} if major > 6 else {}
    keys: dict[str, Object] = {
        r"HKLM\SOFTWARE\Microsoft\Windows NT\CurrentVersion": version,
        rf"{_CONTROL_SET}\Control\ComputerName\ComputerName": {"ComputerName": name.upper()},
        rf"{_CONTROL_SET}\Control\ComputerName\ActiveComputerName": {"ComputerName": name.upper()},
        rf"{_CONTROL_SET}\Services\Tcpip\Parameters": {"Hostname": name, "NV Hostname": name, "Domain": domain},
    }
    for service in software.services(view):
        keys[rf"{_CONTROL_SET}\Services\{service['Name']}"] = {"Start": service["StartType"]}
        if service["Name"] == software.CLUSTER_SERVICE and view.is_member:
            keys[rf"{_CONTROL_SET}\Services\ClusSvc\Parameters"] = {"ClusterName": view.definition.name}
            if service["Status"] == software.RUNNING:
                keys[r"HKLM\Cluster"] = {"ClusterName": view.definition.name}
    found: list[Entry] = [{"key": key, "values": values, "complete": False} for key, values in keys.items()]
    if not view.is_member:
        found.append({"key": r"HKLM\Cluster", "values": {}, "absent": True})
        found.append({"key": rf"{_CONTROL_SET}\Services\ClusSvc\Parameters", "values": {}})
    return found


def _apply(keys: dict[str, Object], entry: Entry) -> None:
    """Add an entry to `keys`, which are by their paths in lower case. Missing parents are created."""
    parts = _full(entry["key"]).split("\\")
    wanted = "\\".join(parts).lower()
    if entry.get("absent"):
        for below in [other_key for other_key in keys if other_key.startswith(f"{wanted}\\")]:
            del keys[below]
        keys[wanted] = {"Name": "\\".join(parts), "absent": True, "complete": True}
        return
    key: Object = {"Name": "", "complete": False}
    for depth, part in enumerate(parts, 1):
        name = f"{key['Name']}\\{part}".lstrip("\\")
        old = keys.get(name.lower())
        if old is None or old["absent"]:
            complete = key["complete"] or old is not None or depth == len(parts)
            keys[name.lower()] = {"Name": name, "absent": False, "complete": complete}
            keys[name.lower()] |= {"values": {}, "absent_values": [], "not_emulated": None}
        key = keys[name.lower()]
    given, removed = entry.get("values", {}), entry.get("absent_values", [])
    replaced = {name.lower() for name in (*given, *removed)}
    key |= {name: entry[name] for name in ("complete", "not_emulated") if name in entry}
    key["values"] = {name: value for name, value in key["values"].items() if name.lower() not in replaced} | given
    key["absent_values"] = [*(name for name in key["absent_values"] if name.lower() not in replaced), *removed]


def keys(view: WindowsView) -> list[Object]:
    """Return every key that the host has, or is known not to have."""
    found: dict[str, Object] = {}
    for entry in (*_computed(view), *entries(view, "registry")):
        _apply(found, entry)
    return [found[name] for name in sorted(found)]


def change(view: WindowsView, entry: Mapping[str, Any]) -> None:
    """Store a script's change. Raises Failure if it touches a value that follows the lab."""
    path = _full(str(entry.get("key"))).lower()
    named = {str(name).lower() for field in ("values", "absent_values") for name in _names(entry.get(field))}
    for computed in _computed(view):
        own = _full(computed["key"]).lower()
        removed = entry.get("absent") and f"{own}\\".startswith(f"{path}\\")
        if removed or (own == path and named & {name.lower() for name in computed["values"]}):
            raise not_emulated(f"changing {', '.join(computed['values'])} in {computed['key']}")
    add(view, "registry", entry)


def _names(value: object) -> list[object]:
    return list(value) if isinstance(value, dict | list) else []
