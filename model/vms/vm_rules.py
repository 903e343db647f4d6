"""Hyper-V's rules for changing the settings and devices of a VM. Each function raises Failure if a rule is broken.

For the settings and the sources, see `vm_settings`.
"""

import ntpath
from collections.abc import Iterator, Mapping
from itertools import count, product
from typing import Any, Final

from model.cluster.definition import ClusterDefinition, Role
from model.cluster.hardware import is_local
from model.cluster.identity import ADMIN_SHARE_PATH, find_vhd
from model.errors import Exit, Failure, find, not_emulated

from . import vm_settings
from .vm_settings import ADAPTER, DISK, DVD, HARD_DRIVE, MAX_DEVICES, devices, setting_of, value

_SLOT: Final = ("ControllerType", "ControllerNumber", "ControllerLocation")
DYNAMIC_ONLY: Final = ("Memory.Minimum", "Memory.Maximum", "Memory.Buffer")
_TURN_OFF: Final = "turn it off first (Stop-VM)"


def created(cluster: ClusterDefinition, role: Role, settings: Mapping[str, Any], *, disk: bool) -> Role:
    """Return a new VM with its first settings. One of generation 2 has no DVD drive."""
    changes = vm_settings.parsed(settings)
    if "Generation" in changes:
        role = vm_settings.with_values(role, {"Generation": changes.pop("Generation")})
    if value(role, "Generation") == 2:
        if cluster.properties.profile in ("ws2008r2", "ws2012"):
            raise Failure(Exit.REFUSED, "generation 2 requires Windows Server 2012 R2 or later", "use generation 1")
        role = vm_settings.without_device(role, DVD)
    return changed(cluster, role if disk else vm_settings.without_device(role, DISK), changes, is_off=True)


def changed(cluster: ClusterDefinition, role: Role, settings: Mapping[str, Any], *, is_off: bool) -> Role:
    """Return the VM with other settings. A setting may always be given the value that it has."""
    changes = vm_settings.parsed(settings)
    for key, given in changes.items():
        part, _, name = key.rpartition(".")
        if vm_settings.kind_of(part) in MAX_DEVICES:
            find(f"device of {role.name} named", part, devices(role))
        if setting_of(key).generation not in (0, value(role, "Generation")):
            raise Failure(
                Exit.REFUSED, f"{role.name} has no {key}, which needs generation {setting_of(key).generation}"
            )
        if name == "SwitchName" and given:
            changes[key] = find("virtual switch", str(given), cluster.networks)
    new, before = vm_settings.with_values(role, changes), vm_settings.values(cluster, role)
    for key, given in changes.items():
        part, _, name = key.rpartition(".")
        if given != before[part][name]:
            _check_change(role, new, key, is_off=is_off)
    _check(cluster, new)
    return new


def changes_to_restore(saved: Role, current: Role) -> dict[str, Any]:
    """Return the settings for `changed` that give a VM its saved values again.

    What `changed` cannot set is left out: devices that were added or removed since, the paths of hard disks, a
    path, version or boot order that had no value of its own, and the limits of Dynamic Memory while that is disabled.
    """
    differing_devices = set(devices(saved)) ^ set(devices(current))
    skipped = {f"{drive}.Path" for drive in devices(current, HARD_DRIVE)}
    if differing_devices:
        skipped.add("Firmware.BootOrder")
    if not value(saved, "Memory.DynamicMemoryEnabled"):
        skipped.update(DYNAMIC_ONLY)
    changes = {}
    for key in sorted({*vm_settings.given_keys(saved), *vm_settings.given_keys(current)} - skipped):
        wanted = value(saved, key)
        if wanted == value(current, key) or key.partition(".")[0] in differing_devices:
            continue
        if wanted in ("", ()) and key in vm_settings.COMPUTED_DEFAULTS:
            continue
        changes[key] = list(wanted) if isinstance(wanted, tuple) else wanted
    return changes


def _check_change(old: Role, new: Role, key: str, *, is_off: bool) -> None:
    part, _, name = key.rpartition(".")
    dynamic = value(new, "Memory.DynamicMemoryEnabled")
    if key == "Generation":
        raise Failure(Exit.REFUSED, f"the generation of {old.name} cannot change", "create another VM")
    if key in DYNAMIC_ONLY and not dynamic:
        raise Failure(Exit.REFUSED, f"{key} needs Dynamic Memory", "also use `Memory.DynamicMemoryEnabled=true`")
    if is_off:
        return
    if key == "Memory.Startup" and not dynamic:
        raise not_emulated("resizing the memory of a VM that is not off", _TURN_OFF)
    narrows = (key == "Memory.Minimum" and value(new, key) > value(old, key)) or (
        key == "Memory.Maximum" and value(new, key) < value(old, key)
    )
    moves_disk = name in _SLOT or (name == "Path" and part.startswith(HARD_DRIVE))
    if setting_of(key).off or narrows or (moves_disk and (_is_fixed(old, part) or _is_fixed(new, part))):
        raise Failure(Exit.REFUSED, f"{key} cannot change this way unless {old.name} is off", _TURN_OFF)


def _is_fixed(role: Role, device: str) -> bool:
    """Return True if a device cannot be added or removed while the VM runs."""
    if device.startswith(ADAPTER):
        return bool(value(role, "Generation") == 1)
    return bool(value(role, f"{device}.ControllerType") == "IDE")


def added(
    cluster: ClusterDefinition,
    role: Role,
    kind: str,
    settings: Mapping[str, Any],
    *,
    is_off: bool,
    as_first: bool = False,
) -> tuple[Role, str]:
    """Return the VM with one more device, and the id of that. A drive gets the first free location that fits.

    With `as_first`, a hard drive with one of the cluster's virtual disks becomes HardDrive0 if the VM has none.
    """
    if len(devices(role, kind)) >= MAX_DEVICES[kind]:
        raise Failure(Exit.REFUSED, f"{role.name} has the maximum of {MAX_DEVICES[kind]} such devices", "remove one")
    paths = (str(given) for name, given in settings.items() if name.lower() == "path")
    used = devices(role) if as_first and any(find_vhd(cluster, path) for path in paths) else (DISK, *devices(role))
    device = next(f"{kind}{number}" for number in count() if f"{kind}{number}" not in used)
    changes = vm_settings.parsed({f"{device}.{name}": given for name, given in settings.items()})
    if kind != ADAPTER:
        keys, taken = [f"{device}.{name}" for name in _SLOT], set(_slots(role).values())
        fitting = (
            slot
            for slot in _possible_slots(role, kind)
            if slot not in taken
            and all(changes.get(key, current) == current for key, current in zip(keys, slot, strict=True))
        )
        if (slot := next(fitting, None)) is None:
            raise Failure(Exit.REFUSED, f"{role.name} has no such free location on a controller", "choose another one")
        changes |= dict(zip(keys, slot, strict=True))
    new = changed(cluster, vm_settings.with_device(role, device), changes, is_off=True)
    if not is_off and _is_fixed(new, device):
        what = "a network adapter of a generation 1 VM" if kind == ADAPTER else "a drive on an IDE controller"
        remedy = (
            f"set ControllerType to SCSI, or turn {role.name} off first (Stop-VM)" if kind == "HardDrive" else _TURN_OFF
        )
        raise Failure(Exit.REFUSED, f"{what} cannot be added unless {role.name} is off", remedy)
    return new, device


def removed(role: Role, name: str, *, is_off: bool) -> tuple[Role, str]:
    """Return the VM without a device, and the exact id of that."""
    device = find(f"device of {role.name} named", name, devices(role))
    if not is_off and _is_fixed(role, device):
        raise Failure(Exit.REFUSED, f"{device} cannot be removed unless {role.name} is off", _TURN_OFF)
    return vm_settings.without_device(role, device), device


def local_disk(role: Role) -> str:
    """Return the path of a hard disk that only the VM's host can open, or ""."""
    paths = [value(role, f"{device}.Path") for device in devices(role, HARD_DRIVE)]
    paths += [disk.file for disk in role.disks if disk.is_external]
    return next((path for path in paths if is_local(path) or ADMIN_SHARE_PATH.fullmatch(path)), "")


def _possible_slots(role: Role, kind: str) -> Iterator[tuple[str, int, int]]:
    """Yield the locations for a drive. Generation 1 has DVD drives only on IDE, and generation 2 has no IDE."""
    for bus in ("SCSI",) if value(role, "Generation") == 2 else ("IDE", "SCSI") if kind == HARD_DRIVE else ("IDE",):
        controllers, locations = (2, 2) if bus == "IDE" else (value(role, "ScsiControllerCount"), 64)
        yield from product((bus,), range(controllers), range(locations))


def _slots(role: Role) -> dict[str, tuple[Any, ...]]:
    drives = (device for device in devices(role) if not device.startswith(ADAPTER))
    return {drive: tuple(value(role, f"{drive}.{name}") for name in _SLOT) for drive in drives}


def _check(cluster: ClusterDefinition, role: Role) -> None:
    for text, remedy in _problems(cluster, role):
        raise Failure(Exit.REFUSED, text, remedy)


def _problems(cluster: ClusterDefinition, role: Role) -> Iterator[tuple[str, str]]:
    """Yield each contradiction among a VM's settings, with its remedy."""
    parts = vm_settings.values(cluster, role)
    memory, slots = parts["Memory"], _slots(role)
    if memory["DynamicMemoryEnabled"] and not memory["Minimum"] <= memory["Startup"] <= memory["Maximum"]:
        yield "the startup memory must be between the minimum and the maximum", "set them together"
    if parts["Processor"]["Reserve"] > parts["Processor"]["Maximum"]:
        yield "the processor reserve must not exceed the maximum", "set them together"
    newest = vm_settings.VERSIONS.get(cluster.properties.profile, "0")
    if float(value(role, "Version") or 0) > float(newest):
        yield f"the hosts do not support version {parts['']['Version']}", "leave the version out"
    for device, slot in slots.items():
        if slot not in _possible_slots(role, vm_settings.kind_of(device)) or [*slots.values()].count(slot) > 1:
            yield f"{device} cannot be at {slot[0]} {slot[1]}:{slot[2]}", "choose a free location that the VM has"
    if "Firmware" in parts:
        order = parts["Firmware"]["BootOrder"]
        if len(set(order)) < len(order) or not set(order) <= set(devices(role)):
            yield "the boot order must list different devices of the VM", f"choose from {', '.join(devices(role))}"
        if any(parts[device]["IsLegacy"] for device in devices(role, ADAPTER)):
            yield "a VM of generation 2 has no legacy network adapter", "use a standard adapter"
    elif sorted(parts["Bios"]["StartupOrder"]) != sorted(vm_settings.BOOT_DEVICES):
        yield "the startup order must list each kind of device once", "list CD, IDE, LegacyNetworkAdapter and Floppy"
    paths = [
        ntpath.normcase(ntpath.normpath(path))
        for device in devices(role, HARD_DRIVE)
        if (path := parts[device]["Path"])
    ]
    if len(set(paths)) < len(paths):
        yield f"that disk is already attached to {role.name}", "use another file"
    if role.clustered and (path := local_disk(role)):
        yield f"{path} is not on storage that all nodes share", "use a path in C:\\ClusterStorage or on a file share"
