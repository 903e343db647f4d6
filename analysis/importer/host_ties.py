"""Finds what ties an exported VM to its host, beyond the switches, ISO files and processors that a lab describes."""

from collections.abc import Iterator
from typing import Final

from model.cluster.hardware import is_local

from . import remarks
from .draft import Remark
from .export_file import ExportRecord
from .inventory import RealVm, volume_of

PINNING: Final = frozenset({remarks.LOCAL_DISK, remarks.LOCAL_CONFIGURATION, remarks.ASSIGNED_DEVICE})
"""The ties that make a VM's host its only possible owner. An export cannot tell whether the others stop a failover."""
_DEVICES: Final = {
    "TpmEnabled": remarks.VIRTUAL_TPM,
    "AssignedDevices": remarks.ASSIGNED_DEVICE,
    "GpuPartitions": remarks.GPU_PARTITION,
    "FibreChannelAdapters": remarks.FIBRE_CHANNEL,
}
_FOLDERS: Final = ("SnapshotFileLocation", "SmartPagingFilePath")


def ties_of(vm: RealVm, host: ExportRecord | None, mounts: dict[str, str]) -> Iterator[Remark]:
    """Yield a remark for each tie of a VM that runs on `host`. `mounts` is as for `volume_of`."""

    def is_on_host(path: str) -> bool:
        if vm.has_own_disk:  # its drive letter is unknown, but is not that of the system
            return path.lower().startswith("c:") and is_local(path)
        return bool(path) and not volume_of(path + "\\", mounts)

    if any(map(is_on_host, vm.vm.texts("Disks"))):
        yield remarks.LOCAL_DISK
    elif is_on_host(vm.vm.text("ConfigurationLocation")):
        yield remarks.LOCAL_CONFIGURATION
    elif any(is_on_host(vm.vm.text(key)) for key in _FOLDERS):
        yield remarks.LOCAL_FOLDER
    for key, remark in _DEVICES.items():
        if vm.vm.number(key):
            yield remark
    private = {name.lower() for name in host.texts("PrivateSwitches")} if host else set()
    if any(name.lower() in private for name in vm.vm.texts("Switches")):
        yield remarks.PRIVATE_SWITCH
    if not vm.vm.text("ConfigurationLocation"):  # the VM's host did not answer, or an older script wrote the export
        yield remarks.TIES_NOT_EXPORTED
