"""The settings of a VM and of its devices, under the names that the Hyper-V module gives them.

A key is `Part.Property`, or only `Property` for the VM itself. The part of a device is its id, such as HardDrive1.
`SETTINGS` has the fields of `Vm` that have a Windows name, and the rows of `_WITHOUT_FIELD`, which no lab file sets.

Each hard drive can have a virtual disk. Of the other kinds, device 0 is the emulated one: the ISO of DvdDrive0 and the
switch of NetworkAdapter0 decide which hosts can run the VM. Every setting without an `effect` is only stored.
`real_settings` has the stricter rules for a real VM.

Sources: Microsoft Learn, the reference of Set-VM, Set-VMMemory, Set-VMProcessor, Set-VMFirmware, Set-VMBios,
Set-VMHardDiskDrive, Set-VMNetworkAdapter and Set-VMNetworkAdapterVlan; "Plan for Hyper-V scalability".
"""

import re
from collections.abc import Container, Mapping
from typing import Any, Final

from model.cluster import identity
from model.cluster.definition import ClusterDefinition, Role, VirtualDisk
from model.cluster.missing_files import missing_files
from model.cluster.vm import (
    MEMORY_LIMITS_MB,
    MEMORY_STEP_MB,
    OPTIONAL_PATH,
    VM_FIELDS,
    WINDOWS_PATH,
    Setting,
    SettingValue,
    Vm,
)
from model.errors import Exit, Failure
from model.formats.sizes import parse_size
from model.formats.suggestions import suggest
from model.formats.wording import describe_size
from model.values import replace

MB: Final = 1 << 20
MAX_ITEMS: Final = 64
HARD_DRIVE, DVD_DRIVE, ADAPTER = "HardDrive", "DvdDrive", "NetworkAdapter"
MAX_DEVICES: Final = {HARD_DRIVE: 256, DVD_DRIVE: 256, ADAPTER: 64}
DISK, DVD, FIRST_ADAPTER = (f"{kind}0" for kind in (HARD_DRIVE, DVD_DRIVE, ADAPTER))
DVD_PATH: Final = f"{DVD}.Path"
SWITCH: Final = f"{FIRST_ADAPTER}.SwitchName"
_DEVICES: Final = "Devices"
"""The stored key for the ids of the devices, if they are not those of a new VM of generation 1."""
FOLDERS: Final = ("Path", "SnapshotFileLocation", "SmartPagingFilePath")
COMPUTED_DEFAULTS: Final = ("Version", "CheckpointType", "Firmware.BootOrder", *FOLDERS)
"""The settings that are empty until they are set, and whose default `values` computes."""
VERSIONS: Final = {"ws2012r2": "5.0", "ws2016": "8.0", "ws2019": "9.0", "ws2022": "10.0", "ws2025": "12.0"}


def rule(setting: Setting) -> str:
    """Return the valid values of a setting in words."""
    low, high = setting.limits
    if setting.choices is not None:
        return f"one of {', '.join(setting.choices)}"
    if isinstance(setting.default, bool):
        return "true or false"
    if setting.is_size:
        return f"a multiple of {setting.step} MiB from {describe_size(low * MB)} to {describe_size(high * MB)}"
    if isinstance(setting.default, int):
        kind = "a number" if setting.step == 1 else f"a multiple of {setting.step}"
        return f"{kind} from {low} to {high}"
    if isinstance(setting.default, tuple):
        return f"a list of up to {MAX_ITEMS} {setting.pattern[1]}"
    return setting.pattern[1]


def _parse(setting: Setting, given: Any) -> SettingValue | None:
    """Return the value that a JSON value stands for, or None if that is not valid."""
    if setting.choices is not None:
        for name, number in setting.choices.items():
            if str(given).lower() in (name.lower(), str(number)):
                return name
        return None
    if isinstance(setting.default, bool):
        return given if isinstance(given, bool) else None
    if isinstance(setting.default, int):
        return _parse_number(setting, given)
    if isinstance(setting.default, str):
        is_text = type(given) in (str, int, float)
        return str(given) if is_text and re.fullmatch(setting.pattern[0], str(given)) else None
    if not isinstance(given, list | tuple):
        given = str(given).split(",") if given != "" else ()
    valid = len(given) <= MAX_ITEMS and all(re.fullmatch(setting.pattern[0], str(item)) for item in given)
    return tuple(map(str, given)) if valid else None


def _parse_number(setting: Setting, given: object) -> int | None:
    number = parse_size(given) if setting.is_size and isinstance(given, str) else given
    unit = MB if setting.is_size else 1
    if type(number) is not int or number % (setting.step * unit):
        return None
    low, high = setting.limits
    return number if low <= number // unit <= high else None


def kind_of(part: str) -> str:
    """Return the entry of `SETTINGS` for a part: HardDrive for HardDrive1."""
    return part.rstrip("0123456789")


_ON_OFF: Final = {"On": 0, "Off": 1}
_VLAN: Final = r"(?:[1-9][0-9]{0,2}|[1-3][0-9]{3}|40[0-8][0-9]|409[0-4])"
BOOT_DEVICES: Final = ("CD", "IDE", "LegacyNetworkAdapter", "Floppy")
_CONTROLLER: Final = {
    "ControllerType": Setting("SCSI", choices={"IDE": 0, "SCSI": 1}),
    "ControllerNumber": Setting(0, (0, 3)),
    "ControllerLocation": Setting(0, (0, 63)),
}
_WITHOUT_FIELD: Final[Mapping[str, Mapping[str, Setting]]] = {
    "": {
        "Generation": Setting(1, (1, 2)),
        "Version": Setting("", pattern=(r"[0-9]{1,3}\.[0-9]", "a version such as 10.0"), off=True),
        "Path": Setting("", pattern=WINDOWS_PATH),
        "SnapshotFileLocation": Setting("", pattern=WINDOWS_PATH),
        "SmartPagingFilePath": Setting("", pattern=WINDOWS_PATH, off=True),
        "AutomaticStartAction": Setting(
            "Nothing",
            choices={"Nothing": 2, "StartIfRunning": 3, "Start": 4},
            description="Whether a VM that is not clustered starts with its host.",
        ),
        "AutomaticStartDelay": Setting(0, (0, 999_999_999)),
        "AutomaticStopAction": Setting(
            "Save",
            choices={"TurnOff": 2, "Save": 3, "ShutDown": 4},
            off=True,
            description="How a VM that is not clustered stops with its host.",
        ),
        "CheckpointType": Setting(
            "",
            choices={"Disabled": 2, "Production": 3, "ProductionOnly": 4, "Standard": 5},
            description="Disabled refuses checkpoints. The default is Production from ws2016, else Standard.",
        ),
        "AutomaticCheckpointsEnabled": Setting(False),
        "LockOnDisconnect": Setting("Off", choices=_ON_OFF),
        "EnhancedSessionTransportType": Setting("VMBus", choices={"VMBus": 0, "HvSocket": 1}, off=True),
        "GuestControlledCacheTypes": Setting(False, off=True),
        "ScsiControllerCount": Setting(1, (0, 4), off=True),
    },
    "Memory": {
        "DynamicMemoryEnabled": Setting(False, off=True),
        "Minimum": Setting(512, MEMORY_LIMITS_MB, MEMORY_STEP_MB, is_size=True),
        "Maximum": Setting(1 << 20, MEMORY_LIMITS_MB, MEMORY_STEP_MB, is_size=True),
        "Buffer": Setting(20, (5, 2000)),
        "Priority": Setting(50, (0, 100)),
    },
    "Processor": {
        "Reserve": Setting(0, (0, 100)),
        "Maximum": Setting(100, (0, 100)),
        "RelativeWeight": Setting(100, (1, 10_000)),
        "CompatibilityForOlderOperatingSystemsEnabled": Setting(False, off=True),
        "ExposeVirtualizationExtensions": Setting(False, off=True),
        "EnableHostResourceProtection": Setting(False),
        "HwThreadCountPerCore": Setting(0, (0, 16), off=True),
    },
    "Firmware": {
        "SecureBoot": Setting("On", choices=_ON_OFF, off=True, generation=2),
        "SecureBootTemplate": Setting(
            "MicrosoftWindows",
            choices={"MicrosoftWindows": 0, "MicrosoftUEFICertificateAuthority": 1, "OpenSourceShieldedVM": 2},
            off=True,
            generation=2,
        ),
        "PreferredNetworkBootProtocol": Setting("IPv4", choices={"IPv4": 0, "IPv6": 1}, generation=2),
        "ConsoleMode": Setting("Default", choices={"Default": 0, "COM1": 1, "COM2": 2, "None": 3}, generation=2),
        "PauseAfterBootFailure": Setting("Off", choices=_ON_OFF, generation=2),
        "BootOrder": Setting((), pattern=(r"[A-Za-z]{1,20}[0-9]{1,3}", "ids of devices"), generation=2),
    },
    "Bios": {
        "NumLockEnabled": Setting(False, off=True, generation=1),
        "StartupOrder": Setting(
            BOOT_DEVICES, pattern=("|".join(BOOT_DEVICES), f"of {', '.join(BOOT_DEVICES)}"), off=True, generation=1
        ),
    },
    "Security": {
        "TpmEnabled": Setting(False, off=True, generation=2),
        "HasKeyProtector": Setting(False, off=True, generation=2),
        "EncryptStateAndVmMigrationTraffic": Setting(False, off=True),
    },
    HARD_DRIVE: {
        "Path": Setting(
            "",
            pattern=OPTIONAL_PATH,
            description="On cluster storage, the attached virtual disk. A VM with a local disk cannot leave its host.",
        ),
        **_CONTROLLER,
        "SupportPersistentReservations": Setting(False),
        "MinimumIOPS": Setting(0, (0, 1_000_000_000)),
        "MaximumIOPS": Setting(0, (0, 1_000_000_000)),
    },
    DVD_DRIVE: _CONTROLLER,
    ADAPTER: {
        "Name": Setting("Network Adapter"),
        "MacAddress": Setting(
            "",
            pattern=(r"(?:[0-9A-Fa-f]{12})?", "12 hexadecimal digits, or nothing"),
            description="The guest of a VM with an image has this address.",
            off=True,
        ),
        "IsLegacy": Setting(False, off=True),
        "MacAddressSpoofing": Setting("Off", choices=_ON_OFF),
        "DhcpGuard": Setting("Off", choices=_ON_OFF),
        "RouterGuard": Setting("Off", choices=_ON_OFF),
        "AllowTeaming": Setting("Off", choices=_ON_OFF),
        "DeviceNaming": Setting("Off", choices=_ON_OFF),
        "IeeePriorityTag": Setting("Off", choices=_ON_OFF),
        "PortMirroringMode": Setting("None", choices={"None": 0, "Destination": 1, "Source": 2}),
        "IovWeight": Setting(0, (0, 100)),
        "VmqWeight": Setting(100, (0, 100)),
        "OperationMode": Setting("Untagged", choices={"Untagged": 0, "Access": 1, "Trunk": 2}),
        "AccessVlanId": Setting(0, (0, 4094)),
        "NativeVlanId": Setting(0, (0, 4094)),
        "AllowedVlanIdList": Setting((), pattern=(f"{_VLAN}(?:-{_VLAN})?", "VLAN ids or ranges such as 10-20")),
    },
}
FIELD_OF: Final = {setting.windows_name: name for name, setting in VM_FIELDS.items() if setting.windows_name}
"""The field of `Vm` for each key that has one."""


def _all_settings() -> dict[str, dict[str, Setting]]:
    parts: dict[str, dict[str, Setting]] = {part: {} for part in _WITHOUT_FIELD}
    for key, field in FIELD_OF.items():
        part, _, name = key.rpartition(".")
        parts.setdefault(kind_of(part), {})[name] = VM_FIELDS[field]
    for part, settings in _WITHOUT_FIELD.items():
        parts[part].update(settings)
    return parts


SETTINGS: Final[Mapping[str, Mapping[str, Setting]]] = _all_settings()
"""The settings by part, or by kind of device."""
_KEY: Final = re.compile(r"(?:([a-z]+)(0|[1-9][0-9]{0,2})?\.)?([a-z]+)")
_DEVICE: Final = re.compile(rf"(?:{'|'.join(MAX_DEVICES)})(?:0|[1-9][0-9]{{0,2}})")
_BY_LOWER_CASE: Final = {(part.lower(), name.lower()): (part, name) for part in SETTINGS for name in SETTINGS[part]}
KEYS: Final = tuple(
    f"{part}{'0' * (part in MAX_DEVICES)}.{name}".lstrip(".") for part, name in _BY_LOWER_CASE.values()
)  # fmt: skip
"""The key of every setting. Those of devices are for device number 0."""


def setting_of(key: str) -> Setting:
    """Return the setting for a key that `parsed` has returned."""
    part, _, name = key.rpartition(".")
    return SETTINGS[kind_of(part)][name]


def parsed(settings: Mapping[str, Any]) -> dict[str, SettingValue]:
    """Return settings with their exact keys and values; sizes are in bytes. Raises Failure USAGE."""
    found: dict[str, SettingValue] = {}
    for given, raw in settings.items():
        match = _KEY.fullmatch(given.lower())
        known = _BY_LOWER_CASE.get((match[1] or "", match[3])) if match else None
        if match is None or known is None or (known[0] in MAX_DEVICES) != bool(match[2]):
            raise Failure(Exit.USAGE, f"unknown setting {given!r}", _remedy_for_unknown(given))
        key = f"{known[0]}{match[2] or ''}.{known[1]}".lstrip(".")
        if (new := _parse(setting_of(key), raw)) is None:
            raise Failure(Exit.USAGE, f"{str(raw)[:80]!r} is not valid for {key}", f"use {rule(setting_of(key))}")
        found[key] = new
    return found


def is_valid(setting: Setting, stored: SettingValue) -> bool:
    """Return True if a `Vm` may hold this value for a setting."""
    given = stored * MB if setting.is_size and isinstance(stored, int) else stored
    return type(stored) is type(setting.default) and _parse(setting, given) == given


def invalid_stored_key(vm: Vm) -> str:
    """Return a key of `vm.stored` that no operation could have stored with its value, or "".

    The other functions here rely on there being none, so check this for a VM from outside.
    """
    for key, stored in vm.stored:
        part, _, name = key.rpartition(".")
        setting = SETTINGS.get(kind_of(part), {}).get(name)
        if key == _DEVICES:
            valid = isinstance(stored, tuple) and _are_devices(stored)
        else:
            is_part = _are_devices((part,)) if kind_of(part) in MAX_DEVICES else part in SETTINGS
            valid = is_part and setting is not None and is_valid(setting, stored)
        if not valid:
            return key or "stored"
    return ""


def _are_devices(ids: tuple[str, ...]) -> bool:
    kinds = [kind_of(device) for device in ids]
    fit = all(kinds.count(kind) <= limit for kind, limit in MAX_DEVICES.items())
    return fit and len(set(ids)) == len(ids) and all(map(_DEVICE.fullmatch, ids))


def _remedy_for_unknown(key: str) -> str:
    for field, setting in VM_FIELDS.items():
        if key.lower() in (field, *setting.aliases):
            if setting.windows_name:
                return f"that is its key in a lab file; here, use {setting.windows_name}"
            return "set it with `hvc set vm` once the VM exists"
    return suggest(key, KEYS) or "docs/reference/vm-settings.md lists the settings"


def lab_file_remedies() -> dict[str, str]:
    """Return what to do about each key of `hvc set vm`, in lower case, if it is written in a lab file."""
    remedies = {}
    for key in KEYS:
        if key in FIELD_OF:
            remedies[key.lower()] = f"in a lab file, its key is {FIELD_OF[key]}"
        else:
            remedies[key.lower()] = "a lab file cannot set it; use `hvc add vm --set`; or use `hvc set vm`"
    return remedies


def devices(role: Role, kind: str = "") -> tuple[str, ...]:
    """Return the ids of a VM's devices, or of those of one kind, in the order in which they were added."""
    stored: Any = dict(role.vm.stored).get(_DEVICES, (DISK, DVD, FIRST_ADAPTER))
    return tuple(stored_key for stored_key in stored if stored_key.startswith(kind))


def given_keys(role: Role) -> list[str]:
    """Return the keys of the settings that may differ from their defaults."""
    return [*FIELD_OF, *(key for key, _ in role.vm.stored if key != _DEVICES)]


def value(role: Role, key: str) -> Any:
    """Return one setting. It is "" for a path or version that has its default; `values` gives those too."""
    if key == SWITCH and not role.vm.adapter_connected:
        return ""
    found = getattr(role.vm, FIELD_OF[key]) if key in FIELD_OF else _stored_value(role, key)
    return found * MB if setting_of(key).is_size else found


def _stored_value(role: Role, key: str) -> Any:
    stored = dict(role.vm.stored)
    first_generation = stored.get("Generation", 1) == 1
    defaults = {
        "AutomaticStartAction": "Nothing" if role.clustered else "StartIfRunning",
        "AutomaticStopAction": "ShutDown" if role.vm.is_real else "Save",
        "Firmware.SecureBoot": "On" if role.vm.setup is None else "Off",
        f"{DISK}.ControllerType": "IDE" if first_generation else "SCSI",
        f"{DVD}.ControllerType": "IDE",
        f"{DVD}.ControllerNumber": 1,
    }
    return stored.get(key, defaults.get(key, setting_of(key).default))


def values(cluster: ClusterDefinition, role: Role) -> dict[str, dict[str, Any]]:
    """Return every setting that a VM has, by part and property. An enum is given by its name."""
    generation, parts = (
        value(role, "Generation"),
        (*(setting for setting in SETTINGS if setting not in MAX_DEVICES), *devices(role)),
    )
    found = {
        part: {
            name: value(role, f"{part}.{name}".lstrip("."))
            for name, setting in SETTINGS[kind_of(part)].items()
            if setting.generation in (0, generation)
        }
        for part in parts
    }
    own = found[""]
    folder = default_folder(cluster, role)
    own["Version"] = own["Version"] or VERSIONS.get(cluster.properties.profile, "")
    own["CheckpointType"] = own["CheckpointType"] or ("Production" if float(own["Version"] or 0) >= 6 else "Standard")
    for name in FOLDERS:
        own[name] = own[name] or own["Path"] or folder
    for disk in role.disks:
        if disk.drive and disk.drive in found and stored_path(role, disk.drive) is None:
            path = identity.vhd_path(cluster, disk, role.name)
            found[disk.drive]["Path"] = identity.path_on_host(cluster, role, path)
    for drive, path in missing_files(role).items():
        found[drive]["Path"] = identity.path_on_host(cluster, role, path)
    if generation == 2 and "Firmware.BootOrder" not in dict(role.vm.stored):
        found["Firmware"]["BootOrder"] = devices(role)
    return {part: settings for part, settings in found.items() if settings}


def default_folder(cluster: ClusterDefinition, role: Role) -> str:
    """Return the folder of a VM whose Path is not set."""
    return f"{identity.disk_path(cluster, role.disk.lun)}\\{role.name}"


def stored_path(role: Role, drive: str) -> str | None:
    """Return the path that was set for a hard drive, or None. The path of an attached virtual disk is not stored."""
    path = dict(role.vm.stored).get(f"{drive}.Path")
    return None if path is None else str(path)


def without_path(role: Role, drive: str) -> Role:
    """Return the VM without the stored path of a hard drive."""
    return without_values(role, [f"{drive}.Path"])


def without_values(role: Role, keys: Container[str]) -> Role:
    """Return the VM with the defaults of some settings that are not fields of `Vm`."""
    return _with_stored(role, {key: old for key, old in role.vm.stored if key not in keys})


def with_data_disk(role: Role, disk: VirtualDisk) -> Role:
    """Return a VM of a lab file with one more disk, in a new drive on the first SCSI controller."""
    drive = f"{HARD_DRIVE}{len(role.disks)}"
    role = with_values(with_device(role, drive), {f"{drive}.ControllerLocation": len(role.data_disks)})
    file = disk.file or f"{role.name}\\{role.name}-{len(role.disks)}.vhd"
    return role.with_disks((*role.disks, replace(disk, drive=drive, file=file)))


def with_values(role: Role, changes: Mapping[str, Any]) -> Role:
    """Return the VM with settings from `parsed`. Nothing is checked here; see `vm_rules`."""
    vm = role.vm
    stored = dict(vm.stored)
    for key, given in changes.items():
        new = given // MB if setting_of(key).is_size else given
        if key == SWITCH:  # a disconnected adapter remembers its network
            vm = replace(vm, network=new or vm.network, adapter_connected=bool(new))
        elif key == DVD_PATH and vm.setup is not None:  # it names a virtual disk, as the path of a hard drive does
            stored[key] = new
        elif key in FIELD_OF:
            vm = replace(vm, **{FIELD_OF[key]: new})
        else:
            stored[key] = new
    if vm.memory_mb != role.vm.memory_mb:
        vm = replace(vm, active_mb=min(vm.active_mb, vm.memory_mb))
    return _with_stored(replace(role, vm=vm), stored)


def with_device(role: Role, device: str) -> Role:
    """Return the VM with one more device, which has the default settings. A boot order gets it as its last entry."""
    stored: dict[str, Any] = {**dict(role.vm.stored), _DEVICES: (*devices(role), device)}
    if "Firmware.BootOrder" in stored:
        stored["Firmware.BootOrder"] += (device,)
    return _with_stored(role, stored)


def without_device(role: Role, device: str) -> Role:
    """Return the VM without a device and its settings."""
    role = with_values(role, {key: "" for key in (DVD_PATH, SWITCH) if key.startswith(device)})
    stored: dict[str, Any] = {key: old for key, old in role.vm.stored if not key.startswith(f"{device}.")}
    stored[_DEVICES] = devices(role)
    for key in stored.keys() & {_DEVICES, "Firmware.BootOrder"}:
        stored[key] = tuple(other for other in stored[key] if other != device)
    return _with_stored(role, stored)


def _with_stored(role: Role, stored: Mapping[str, SettingValue]) -> Role:
    return replace(role, vm=replace(role.vm, stored=tuple((key, stored[key]) for key in sorted(stored))))
