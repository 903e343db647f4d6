"""A virtual machine, and the description of its settings.

A setting is defined once, as a field of `Vm` that is annotated with a `Setting`. The field's name is its key in a lab
file. Its `windows_name` is its key in `hvc add vm --set`, `hvc set vm`, `hvc get vm` and the API. The lab file's schema
and writer, the settings backup and the references are derived from the same field.

The limits are from "Plan for Hyper-V scalability" and the reference of Set-VMMemory (Microsoft Learn).
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Annotated, Final, TypeAlias, get_type_hints

from model.values import Value, replace

from .guest_setup import GuestSetup
from .vocabulary import NodeId

SettingValue: TypeAlias = bool | int | str | tuple[str, ...]

MAX_VM_PROCESSORS: Final = 2048
MAX_VM_MEMORY_MB: Final = 240 << 20
MEMORY_LIMITS_MB: Final = (32, MAX_VM_MEMORY_MB)
MEMORY_STEP_MB: Final = 2
WINDOWS_PATH: Final = (
    r"(?=.{1,260}$)(?:[A-Za-z]:[\\/]|\\\\)[^\x00-\x1f]*",
    "a full Windows path of up to 260 characters",
)
OPTIONAL_PATH: Final = (f"|{WINDOWS_PATH[0]}", WINDOWS_PATH[1])


@dataclass(frozen=True, slots=True)
class Setting:
    """A property of a VM or of one of its parts.

    Attributes:
        default: Also gives the type. For a field of `Vm`, it is taken from the field.
        limits: The inclusive range of a number.
        step: A number must be a multiple of this.
        is_size: The number counts MiB. Under its Windows name it is read and written in bytes.
        choices: The names of an enum with their numbers. The name is stored.
        pattern: What a text, or each item of a list, must match, and that rule in words.
        description: What it does in the emulation.
        stored_only: It has no effect, although it has a description.
        windows_name: For a field of `Vm`, `Part.Property` in the Hyper-V module. Without one, only a lab file sets it.
        aliases: Other keys for it in a lab file.
        off: Hyper-V changes it only while the VM is off.
        generation: The only generation of VM that has it, or 0.
    """

    default: SettingValue = ""
    limits: tuple[int, int] = (0, 0)
    step: int = 1
    is_size: bool = False
    choices: Mapping[str, int] | None = None
    pattern: tuple[str, str] = (r"[^\x00-\x1f]{1,260}", "1 to 260 printable characters")
    description: str = ""
    stored_only: bool = False
    windows_name: str = ""
    aliases: tuple[str, ...] = ()
    off: bool = False
    generation: int = 0

    @property
    def effect(self) -> str:
        """What the setting does in the emulation, or "" if it is only stored."""
        return "" if self.stored_only else self.description


def _integration_service(name: str) -> Setting:
    description = f"Whether the integration service {name} is enabled."
    return Setting(description=description, stored_only=True, windows_name=f"IntegrationService.{name}")


class Vm(Value):
    """The hardware and workload of a VM. Its name, disk and owners belong to its `Role`."""

    processors: Annotated[
        int,
        Setting(
            description="The number of virtual processors. The VM cannot start on a host with fewer logical ones.",
            windows_name="Processor.Count",
            limits=(1, MAX_VM_PROCESSORS),
            off=True,
        ),
    ] = 1
    boot_delay_ms: Annotated[int, Setting(description="How long the guest takes to boot.", limits=(0, 3_600_000))] = (
        1000
    )
    memory_mb: Annotated[
        int,
        Setting(
            description="The VM's memory size. It affects placement and how long the VM takes to save and restore.",
            windows_name="Memory.Startup",
            aliases=("memory",),
            limits=MEMORY_LIMITS_MB,
            step=MEMORY_STEP_MB,
            is_size=True,
            off=True,
        ),
    ] = 1024
    active_mb: Annotated[
        int,
        Setting(
            description="The amount of memory in use. Live migration does not copy unused pages.",
            limits=(1, MAX_VM_MEMORY_MB),
            is_size=True,
        ),
    ] = 64
    dirty_mb_per_s: Annotated[
        int,
        Setting(
            description="The memory that the guest modifies per second. Live migration must copy this memory again.",
            limits=(0, MAX_VM_MEMORY_MB),
        ),
    ] = 8
    processor_load: Annotated[
        int,
        Setting(
            description="The VM's load as a percentage of one logical processor, used for balancing.",
            limits=(0, 100 * MAX_VM_PROCESSORS),
        ),
    ] = 0
    network: Annotated[
        str,
        Setting(
            description="The network that the VM is connected to, through the virtual switch of the same name.",
            windows_name="NetworkAdapter0.SwitchName",
            pattern=(r"[^\x00-\x1f\x7f-\x9f]{0,255}", "up to 255 characters, without control characters"),
        ),
    ] = ""
    adapter_connected: Annotated[
        bool, Setting(description="If false, clients cannot reach the VM, and it can run on a host without its switch.")
    ] = True
    processor_compatibility: Annotated[
        bool,
        Setting(
            description="Allow live and quick migration to older processors of the same vendor.",
            windows_name="Processor.CompatibilityForMigrationEnabled",
            off=True,
        ),
    ] = False
    iso: Annotated[
        str,
        Setting(
            description=(
                "The ISO in the DVD drive. The lab never opens it, but the VM runs only on hosts that have it. "
                "A VM with an `image` takes `iso_image` in a lab file, and otherwise the path of a virtual disk."
            ),
            windows_name="DvdDrive0.Path",
            pattern=OPTIONAL_PATH,
        ),
    ] = ""
    notes: Annotated[
        str,
        Setting(
            description="Free text about the VM.",
            stored_only=True,
            windows_name="Notes",
            pattern=(r"[\s\S]{0,1024}", "up to 1024 characters"),
        ),
    ] = ""
    guest_service: Annotated[bool, _integration_service("GuestServiceInterface")] = False
    key_value_pairs: Annotated[bool, _integration_service("KeyValuePairExchange")] = True
    time_sync: Annotated[
        bool,
        Setting(
            description="Whether the guest of a VM with an image steps its clock after a pause or a restore.",
            windows_name="IntegrationService.TimeSynchronization",
        ),
    ] = True
    vss: Annotated[bool, _integration_service("VSS")] = True

    iso_hosts: tuple[NodeId, ...] = ()
    """The hosts that have `iso`; empty means all hosts."""
    image: str = ""
    """The name of the file that a real VM's disk was created from, or "". No node opens the file."""
    ports: tuple[int, ...] = ()
    """The TCP ports of a real VM's guest that clients can reach."""
    stored: tuple[tuple[str, SettingValue], ...] = ()
    """The other settings of `vm_settings` that were set, by key."""
    setup: GuestSetup | None = None
    """Set if QEMU runs the VM. The simulator's real VMs have none."""

    @property
    def is_real(self) -> bool:
        """Whether the VM runs a real operating system under QEMU."""
        return bool(self.image)


def _field_settings() -> dict[str, Setting]:
    settings = {}
    for name, hint in get_type_hints(Vm, include_extras=True).items():
        for setting in getattr(hint, "__metadata__", ()):
            settings[name] = replace(setting, default=getattr(Vm(), name))
    return settings


VM_FIELDS: Final[Mapping[str, Setting]] = _field_settings()
"""The settings that are fields of `Vm`, by the name of the field."""


def round_up_memory(memory_mb: int) -> int:
    """Return the smallest memory size that Hyper-V allows and that is at least `memory_mb`."""
    return max(MEMORY_LIMITS_MB[0], memory_mb + -memory_mb % MEMORY_STEP_MB)
