"""Operations on a VM itself, with or without a cluster role: its power state, settings and devices, and that role."""

from collections.abc import Mapping
from typing import Annotated, Any, Literal, TypeAlias

from msgspec import field

from model.vms import lab_settings, vm_settings

from .definition import SET, Operation, Ref, Spec, VmName, usage

PowerAction: TypeAlias = Literal[
    "start", "shut-down", "turn-off", "save", "pause", "resume", "reset", "discard-saved-state"
]  # fmt: skip


class PowerVm(Operation):
    """Start, stop, save, pause or reset a VM.

    Unlike `offline`, this does not follow the VM's offline_action. A clustered VM that is off or saved is Offline, and
    one that is paused stays Online. A paused VM keeps its memory, and its clients wait.

    Raises:
        NOT_FOUND: The lab has no such VM.
        REFUSED: The VM's state does not allow the action, it failed to start, or the cluster has no quorum.
    """

    vm: VmName
    action: Annotated[
        PowerAction,
        "`start` also restores a saved VM and resumes a paused one. `turn-off` and `reset` cut the power. "
        "`turn-off` and `discard-saved-state` make a saved VM boot at its next start.",
    ]

    SPEC = Spec(
        "group",
        "power",
        {"vm": "D1", "action": "reset"},
        ("hvc power D1 save", "hvc power D1 start"),
        lasts=True,
        on_bare_hosts=True,
    )


class AddRole(Operation):
    """Make a VM highly available (Add-ClusterVirtualMachineRole).

    The VM is not interrupted. The role has the VM's name and the default policy.

    Raises:
        NOT_FOUND: The lab has no such VM.
        REFUSED: The VM is clustered already, is moving or has a disk on a local drive, its host is down, or the cluster
            has no quorum.
    """

    vm: VmName

    SPEC = Spec("group", "vm cluster", {"vm": "D1"})


class RemoveRole(Operation):
    """Remove a VM's cluster role, and keep the VM (Remove-ClusterGroup).

    The VM is not interrupted, but it no longer fails over. It loses its policy, and leaves its affinity rules and group
    sets.

    Raises:
        NOT_FOUND: The lab has no such VM.
        REFUSED: The VM is not clustered or is moving, its host is down, or the cluster has no quorum.
    """

    vm: VmName

    SPEC = Spec("group", "vm uncluster", {"vm": "D1"})


class SetVm(Operation):
    """Change the settings of a VM and of its devices.

    The keys are the properties of the Hyper-V module, such as Notes, Memory.Startup or NetworkAdapter0.AccessVlanId.
    Other settings keep their values. Most are only stored for scripts; see docs/reference/vm-settings.md. An empty
    DvdDrive0.Path ejects the ISO, and an empty NetworkAdapter0.SwitchName disconnects the adapter. A setting that
    Hyper-V does not have, such as boot_delay_ms, ports or environment, has its key from the lab file.

    Raises:
        NOT_FOUND: The lab has no such VM, device or virtual switch.
        REFUSED: A setting needs the VM to be off or contradicts another one, or the cluster has no quorum.
        USAGE: No setting was given, a setting is unknown, or its value is invalid.
    """

    name: VmName
    settings: Annotated[Mapping[str, Any], "The settings to change. Keys are case-insensitive."]

    SPEC = Spec(
        "group",
        "set vm",
        {"name": "D1", "settings": {"Notes": "payroll"}},
        (
            "hvc set vm D1 Notes=payroll",
            "hvc set vm D1 Memory.Startup=2GiB Processor.Count=2",
            "hvc set vm D1 DvdDrive0.Path=",
            "hvc set vm D1 boot_delay_ms=5000",
        ),
        on_bare_hosts=True,
    )

    def _check_combination(self) -> None:
        windows, _ = lab_settings.split(self.settings)
        vm_settings.parsed(windows)
        if not self.settings:
            raise usage("no setting was given", "see `hvc set vm --help`")


class RenameVm(Operation):
    """Rename a VM that is off or saved, together with its role (Rename-VM).

    It keeps its id, MAC addresses, files, checkpoints, affinity rules and group sets. Clients get a new address for it,
    and its history stays under the old name.

    Raises:
        NOT_FOUND: The lab has no such VM.
        REFUSED: The name is invalid or taken, the VM runs, its disks are busy, it is a node of a guest cluster, or the
            cluster has no quorum.
    """

    vm: VmName
    new_name: Annotated[str, Ref.NEW, "The new name."]

    SPEC = Spec(
        "group",
        "vm rename",
        {"vm": "D1", "new_name": "Shop"},
        ("hvc power D1 save", "hvc vm rename D1 Shop"),
        on_bare_hosts=True,
    )


class AddDevice(Operation):
    """Add a hard drive, DVD drive or network adapter to a VM.

    The result names the device, such as HardDrive1. A hard drive's `Path` attaches a virtual disk from `hvc add vhd`;
    for one that fills a LUN, it can also be `LUN 4`. Any other path on a local drive or a share is only stored, and a
    real VM cannot have one.

    Raises:
        NOT_FOUND: The lab has no such VM, virtual disk or virtual switch.
        REFUSED: The device needs the VM to be off, its location or disk is taken, or the cluster has no quorum.
        USAGE: A setting is unknown, or its value is invalid.
    """

    vm: VmName
    kind: Annotated[Literal["HardDrive", "DvdDrive", "NetworkAdapter"], "The kind of device."]
    settings: Annotated[Mapping[str, Any], SET, "The device's settings, such as `Path` or `SwitchName`."] = field(
        default_factory=dict
    )

    SPEC = Spec(
        "group",
        "add device",
        {"vm": "D1", "kind": "HardDrive", "settings": {"ControllerType": "SCSI"}},
        ("hvc add device D1 NetworkAdapter --set Name=Backup",),
        on_bare_hosts=True,
    )

    @property
    def names_lun(self) -> bool:
        """True if `Path` names the disk that fills a LUN."""
        return self.kind == "HardDrive" and str(self.settings.get("Path")).upper().startswith("LUN ")

    def _check_combination(self) -> None:
        settings = {**self.settings, "Path": ""} if self.names_lun else self.settings
        vm_settings.parsed({f"{self.kind}1.{name}": given for name, given in settings.items()})


class RemoveDevice(Operation):
    """Remove a drive or network adapter from a VM. A hard drive's virtual disk is kept.

    Raises:
        NOT_FOUND: The lab has no such VM or device.
        REFUSED: The device needs the VM to be off, a checkpoint has its disk, or the cluster has no quorum.
    """

    vm: VmName
    device: Annotated[str, Ref.DEVICE, "The id of the device, such as DvdDrive0 or HardDrive1."]

    SPEC = Spec("group", "remove device", {"vm": "D1", "device": "HardDrive1"}, on_bare_hosts=True)
