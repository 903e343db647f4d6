"""A host's network adapters, addresses and shares."""

from typing import Final

from frontends.api.windows import file_servers
from frontends.api.windows.view import Object, WindowsView
from model.cluster import identity
from model.cluster.definition import DEFAULT_LINK
from model.cluster.network_states import InterfaceState
from model.cluster.settings import CLUSTER_ADDRESS
from model.cluster.vocabulary import ResourceState
from model.lab.windows import local_drives
from orchestrator.observe.tables import inventory

_SHARES: Final = (
    ("ADMIN$", "C:\\Windows", "Remote Admin", 0x80000000),
    ("IPC$", "", "Remote IPC", 0x80000003),
)

UNSTATED_BITS_PER_S: Final = 10 * 10**9
"""What an adapter reports if the lab file gives it no speed."""


def adapters(view: WindowsView) -> list[Object]:
    """Return the instances of MSFT_NetAdapter: one for each cluster network and VM network, and the default link."""
    settings = view.definition.settings
    networks = {settings.interface_name(network.bus): network for network in settings.networks}
    links: list[tuple[str, str | None]] = [
        (name, identity.node_address(network.bus, view.node)) for name, network in networks.items()
    ]
    links += [(name, None) for name in view.definition.networks if name != DEFAULT_LINK]
    links.append((DEFAULT_LINK, None))
    facts = (fact for fact in view.lab.fact_log.facts if fact.node == view.node)
    is_up: dict[str, bool] = {}
    for fact in facts:
        if fact.kind == "SERVICE_STARTED":
            is_up = {}
        elif fact.kind in ("LINK_UP", "LINK_DOWN"):
            is_up[fact.about.get("network", "")] = fact.kind == "LINK_UP"
    speeds = {}
    for name, network in networks.items():
        is_up[name] = view.snapshot.interface_states(network.bus)[view.node] is not InterfaceState.FAILED
        speeds[name] = network.adapter.bytes_per_s * 8
    found: list[Object] = []
    for index, (name, address) in enumerate(links, 1):
        is_connected = is_up.get(view.definition.link_of(name), True)
        bits_per_s = (speeds.get(name) or UNSTATED_BITS_PER_S) if is_connected else 0
        guid = view.adapter_guid(address) if address else view.guid("adapter", view.host.name, name).upper()
        found.append(
            {
                **dict.fromkeys(("Name", "InterfaceAlias", "ifAlias"), name),
                **dict.fromkeys(("InterfaceDescription", "ifDesc"), f"hvcluster Network Adapter ({name})"),
                **dict.fromkeys(("InterfaceIndex", "ifIndex", "device"), index),
                "InterfaceGuid": f"{{{guid}}}",
                "Status": "Up" if is_connected else "Disconnected",
                "MediaConnectionState": "Connected" if is_connected else "Disconnected",
                "MacAddress": f"02-00-00-00-{view.node:02X}-{index % 256:02X}",
                "LinkSpeed": _describe_speed(bits_per_s),
                **dict.fromkeys(("Speed", "ReceiveLinkSpeed", "TransmitLinkSpeed"), bits_per_s),
                "SystemName": view.host.name,
                "address": address,
            }
        )
    return found


def _describe_speed(bits_per_s: int) -> str:
    for unit, size in (("Gbps", 10**9), ("Mbps", 10**6), ("Kbps", 10**3)):
        if bits_per_s >= size:
            return f"{bits_per_s / size:g} {unit}"
    return f"{bits_per_s} bps"


def addresses(view: WindowsView) -> list[Object]:
    """Return the instances of MSFT_NetIPAddress. The owner of the core group also has the cluster's address."""
    found = [(adapter, adapter["address"]) for adapter in adapters(view) if adapter["address"]]
    is_online = inventory.core_resource(view.snapshot, CLUSTER_ADDRESS).state is ResourceState.ONLINE
    if is_online and inventory.core_owner(view.snapshot) == view.host.name:
        adapter, _ = found[view.definition.buses.index(view.definition.settings.client_bus)]
        found.append((adapter, identity.cluster_address(view.definition)))
    return [
        dict.fromkeys(("IPAddress", "IPv4Address"), address)
        | {key: adapter[key] for key in ("InterfaceAlias", "InterfaceIndex", "ifIndex", "device")}
        | {"AddressFamily": "IPv4", "PrefixLength": 24, "AddressState": "Preferred", "Type": "Unicast"}
        | dict.fromkeys(("PrefixOrigin", "SuffixOrigin"), "Manual")
        for adapter, address in found
    ]


def _win32(adapter: Object) -> Object:
    return {
        **dict.fromkeys(("Index", "InterfaceIndex"), adapter["InterfaceIndex"]),
        **dict.fromkeys(("Caption", "Description"), adapter["InterfaceDescription"]),
        "MACAddress": adapter["MacAddress"].replace("-", ":"),
    }


def win32_adapters(view: WindowsView) -> list[Object]:
    """Return the instances of Win32_NetworkAdapter."""
    return [
        _win32(adapter)
        | {
            "DeviceID": str(adapter["InterfaceIndex"]),
            "Name": adapter["InterfaceDescription"],
            "Speed": adapter["Speed"],
        }
        | {"NetConnectionID": adapter["Name"], "NetConnectionStatus": 2 if adapter["Speed"] else 7}
        | {"NetEnabled": bool(adapter["Speed"]), "GUID": adapter["InterfaceGuid"], "SystemName": view.host.name}
        for adapter in adapters(view)
    ]


def configurations(view: WindowsView) -> list[Object]:
    """Return the instances of Win32_NetworkAdapterConfiguration."""
    found, everywhere = [], addresses(view)
    for adapter in adapters(view):
        own = [address["IPAddress"] for address in everywhere if address["device"] == adapter["device"]]
        row: Object = {
            "IPEnabled": bool(own),
            "IPAddress": own or None,
            "IPSubnet": ["255.255.255.0"] * len(own) or None,
        }
        row |= {"DefaultIPGateway": None, "DNSDomain": view.definition.domain if own else None}
        found.append(_win32(adapter) | row | {"DNSHostName": view.host.name, "SettingID": adapter["InterfaceGuid"]})
    return found


def _shares(view: WindowsView) -> list[tuple[str, str, str, int]]:
    letters = [drive.letter for drive in local_drives(view.declared, view.host.name)]
    shares = [*_SHARES, *((f"{letter}$", f"{letter}:\\", "Default share", 0x80000000) for letter in letters)]
    if view.is_member and view.definition.volumes and view.properties.profile != "ws2008r2":
        shares.append(("ClusterStorage$", identity.VOLUMES_ROOT, "Cluster Shared Volumes Default Share", 0x80000000))
    return sorted(shares)


def smb_shares(view: WindowsView) -> list[Object]:
    """Return the instances of MSFT_SmbShare: the administrative shares, and those of the host's file servers."""
    own = [
        {"Name": name, "ScopeName": "*", "Path": path, "Description": text, "Special": True}
        for name, path, text, _ in _shares(view)
    ]
    return [*own, *file_servers.smb_shares(view)]


def win32_shares(view: WindowsView) -> list[Object]:
    """Return the instances of Win32_Share."""
    return [
        {"Name": name, "Path": path, "Description": text, "Caption": text, "Type": kind, "Status": "OK"}
        for name, path, text, kind in _shares(view)
    ]
