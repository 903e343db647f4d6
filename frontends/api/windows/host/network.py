"""A host's network adapters, addresses and shares."""

from __future__ import annotations

from typing import Final

from frontends.api.windows.view import Object, WindowsView
from model.cluster import identity
from model.cluster.network_states import InterfaceState
from model.cluster.settings import NETWORK_PREFIX
from model.lab.lab import BUS_NAMES
from model.lab.windows import local_drives, setting
from orchestrator.observe import inventory

_SHARES: Final = (
    ("ADMIN$", "C:\\Windows", "Remote Admin", 0x80000000),
    ("IPC$", "", "Remote IPC", 0x80000003),
)


def adapters(view: WindowsView) -> list[Object]:
    """Return the instances of MSFT_NetAdapter: one for each heartbeat network and each VM network."""
    links: list[tuple[str, str | None]] = [
        (f"{NETWORK_PREFIX}{bus}", identity.node_address(bus, view.node)) for bus in BUS_NAMES
    ]
    links += [(name, None) for name in view.definition.networks]
    facts = (fact for fact in view.lab.fact_log.facts if fact.node == view.node)
    is_up: dict[str, bool] = {}
    for fact in facts:
        if fact.kind == "SERVICE_STARTED":
            is_up = {}
        elif fact.kind in ("LINK_UP", "LINK_DOWN"):
            is_up[fact.about.get("network", "")] = fact.kind == "LINK_UP"
    for bus in BUS_NAMES:
        state = view.snapshot.interface_states(bus)[view.node]
        is_up[f"{NETWORK_PREFIX}{bus}"] = state is not InterfaceState.FAILED
    found: list[Object] = []
    for index, (name, address) in enumerate(links, 1):
        gbps = setting(view.declared, "link_speed_gbps") * is_up.get(view.definition.link_of(name), True)
        found.append(
            {
                **dict.fromkeys(("Name", "InterfaceAlias", "ifAlias"), name),
                **dict.fromkeys(("InterfaceDescription", "ifDesc"), f"hvcluster Network Adapter ({name})"),
                **dict.fromkeys(("InterfaceIndex", "ifIndex", "device"), index),
                "InterfaceGuid": f"{{{view.guid('adapter', view.host.name, name).upper()}}}",
                "Status": "Up" if gbps else "Disconnected",
                "MediaConnectionState": "Connected" if gbps else "Disconnected",
                "MacAddress": f"02-00-00-00-{view.node:02X}-{index % 256:02X}",
                "LinkSpeed": f"{gbps} Gbps" if gbps else "0 bps",
                **dict.fromkeys(("Speed", "ReceiveLinkSpeed", "TransmitLinkSpeed"), gbps * 10**9),
                "SystemName": view.host.name,
                "address": address,
            }
        )
    return found


def addresses(view: WindowsView) -> list[Object]:
    """Return the instances of MSFT_NetIPAddress. The owner of the core group also has the cluster's address."""
    found = [(adapter, adapter["address"]) for adapter in adapters(view) if adapter["address"]]
    if inventory.core_owner(view.snapshot) == view.host.name:
        found.append((found[BUS_NAMES.index(identity.CLIENT_BUS)][0], identity.cluster_address(view.definition)))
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
    return sorted([*_SHARES, *((f"{letter}$", f"{letter}:\\", "Default share", 0x80000000) for letter in letters)])


def smb_shares(view: WindowsView) -> list[Object]:
    """Return the instances of MSFT_SmbShare: the administrative shares."""
    return [
        {"Name": name, "ScopeName": "*", "Path": path, "Description": text, "Special": True}
        for name, path, text, _ in _shares(view)
    ]


def win32_shares(view: WindowsView) -> list[Object]:
    """Return the instances of Win32_Share."""
    return [
        {"Name": name, "Path": path, "Description": text, "Caption": text, "Type": kind, "Status": "OK"}
        for name, path, text, kind in _shares(view)
    ]
