"""The CIM classes and the collections of a host's operating system."""

from collections.abc import Callable, Mapping
from typing import Final, TypeAlias

from frontends.api.windows.view import Object, WindowsView

from . import counters, events, network, registry, software, storage, system

Rows: TypeAlias = Callable[[WindowsView], list[Object]]
_PERF: Final = "Win32_PerfFormattedData"
CLASSES: Final[Mapping[str, Rows]] = {
    "Win32_OperatingSystem": system.operating_system,
    "Win32_ComputerSystem": system.computer_system,
    "Win32_ComputerSystemProduct": system.product,
    **dict.fromkeys(("Win32_BIOS", "Win32_BaseBoard", "Win32_SystemEnclosure"), system.with_serial_number),
    "Win32_Processor": system.processors,
    "Win32_PhysicalMemory": system.physical_memory,
    "Win32_Service": software.win32_services,
    "Win32_OptionalFeature": software.optional_features,
    "Win32_QuickFixEngineering": software.hotfixes,
    "Win32_DiskDrive": storage.disk_drives,
    "Win32_LogicalDisk": storage.logical_disks,
    "Win32_Volume": storage.win32_volumes,
    "Win32_NetworkAdapter": network.win32_adapters,
    "Win32_NetworkAdapterConfiguration": network.configurations,
    "Win32_Share": network.win32_shares,
    f"{_PERF}_PerfOS_Memory": counters.formatted("Memory"),
    f"{_PERF}_PerfOS_Processor": counters.formatted("Processor"),
    f"{_PERF}_PerfOS_System": counters.formatted("System"),
    f"{_PERF}_PerfDisk_LogicalDisk": counters.formatted("LogicalDisk"),
    f"{_PERF}_HvStats_HyperVHypervisorLogicalProcessor": counters.formatted("Hyper-V Hypervisor Logical Processor"),
    "MPIO_DISK_INFO": storage.multipath_disks,
    "MSFT_NetAdapter": network.adapters,
    "MSFT_NetIPAddress": network.addresses,
    "MSFT_SmbShare": network.smb_shares,
    "MSFT_Disk": storage.disks,
    "MSFT_Partition": storage.partitions,
    "MSFT_Volume": storage.volumes,
    "MSFT_PhysicalDisk": storage.physical_disks,
    "MSFT_StoragePool": storage.pools,
    **dict.fromkeys(("MSFT_VirtualDisk", "MSFT_StorageJob", "MSFT_NetLbfoTeam"), lambda _: []),
}
COLLECTIONS: Final[dict[str, Rows]] = {
    "services": software.services,
    "features": software.features,
    "events": events.events,
    "event-logs": events.event_logs,
    "counter-sets": counters.listing,
    "registry": registry.keys,
}
_NUMBERS: Final[Mapping[str, Mapping[str, int]]] = {
    "BusType": {"Unknown": 0, "Fibre Channel": 6, "iSCSI": 9, "SAS": 10},
    "PartitionStyle": {"RAW": 0, "MBR": 1, "GPT": 2},
    "HealthStatus": {"Healthy": 0, "Warning": 1, "Unhealthy": 2},
    "OperationalStatus": {"OK": 2, "Online": 0xD010, "Offline": 0xD013},
    "DriveType": {"Fixed": 3},
    "FileSystemType": {"Unknown": 0, "NTFS": 14, "ReFS": 15, "CSVFS_NTFS": 0x8000, "CSVFS_ReFS": 0x8001},
    "MediaType": {"Unspecified": 0, "HDD": 3, "SSD": 4},
    "Usage": {"Auto-Select": 1},
    "AddressFamily": {"IPv4": 2, "IPv6": 23},
    "AddressState": {"Preferred": 4},
    "PrefixOrigin": {"Manual": 1},
    "SuffixOrigin": {"Manual": 1},
    "Type": {"Unicast": 1},
}


def with_numbers(instance: Object) -> Object:
    """Return an instance with the numbers that the modules of the MSFT_ classes show as text."""
    if not instance["__CLASS"].startswith("MSFT_"):
        return instance
    texts = {key: value for key, value in instance.items() if key in _NUMBERS and isinstance(value, str)}
    return instance | {key: _NUMBERS[key].get(value, value) for key, value in texts.items()}
