"""The packets that the switch itself reads and writes: DHCP (RFC 2131), DNS (RFC 1035) and ARP (RFC 826).

Performs no I/O. The frames come from guests, so a malformed one gets no reply and raises nothing.
"""

import struct
from collections.abc import Mapping
from ipaddress import IPv4Address
from typing import Any, Final, NamedTuple

import dpkt
from dpkt import arp, dhcp, dns, ethernet, ip, udp

from model.vms.guest_network import DOMAIN, GATEWAY, NAME_SERVER, SUBNET

HUB_PREFIX: Final = b"\x52\x55"
"""In QEMU's user-mode network, the MAC address for each of its IP addresses is this prefix and that address."""
BROADCAST: Final = b"\xff" * 6
HEADER_BYTES: Final = 14
DHCP_PORT: Final = 67
DNS_PORT: Final = 53
TTL_S: Final = 5
_FOREVER: Final = b"\xff" * 4
"""The lease time. An address never expires, because a guest on a failing host could not renew it."""
_MIN_DHCP_BYTES: Final = 300  # RFC 1542, section 2.1
_MALFORMED: Final = (dpkt.Error, struct.error, ValueError, IndexError)
_IPV4: Final = b"\x08\x00"
_ARP: Final = b"\x08\x06"


class AddressClaim(NamedTuple):
    """The sender's address in an ARP packet. An announcement, or gratuitous ARP, says that it has just taken it."""

    address: str
    is_announcement: bool


def is_tcp(frame: bytes) -> bool:
    return frame[12:14] == _IPV4 and frame[23:24] == b"\x06"


def service_port(frame: bytes) -> int | None:
    """Return DHCP_PORT or DNS_PORT if the frame is for that service of the switch. It runs for every frame."""
    if frame[23:24] != b"\x11" or frame[12:14] != _IPV4:  # not UDP
        return None
    start = HEADER_BYTES + 4 * (frame[HEADER_BYTES] & 0x0F)
    port = int.from_bytes(frame[start + 2 : start + 4])
    is_ours = port == DHCP_PORT or (port == DNS_PORT and frame[30:34] == NAME_SERVER.packed)
    return port if is_ours else None


def address_claim(frame: bytes) -> AddressClaim | None:
    """Return what an ARP packet says about its sender, or None for any other frame."""
    if frame[12:14] != _ARP:
        return None
    try:
        packet = arp.ARP(frame[HEADER_BYTES:])
    except _MALFORMED:
        return None
    return AddressClaim(str(IPv4Address(packet.spa)), is_announcement=packet.spa == packet.tpa)


def who_has(address: str) -> bytes:
    """Return the gateway's ARP request for an address."""
    mac = HUB_PREFIX + GATEWAY.packed
    request = arp.ARP(sha=mac, spa=GATEWAY.packed, tpa=IPv4Address(address).packed)
    return bytes(ethernet.Ethernet(dst=BROADCAST, src=mac, type=ethernet.ETH_TYPE_ARP, data=request))


def dhcp_reply(frame: bytes, name: str, address: str) -> bytes | None:
    """Return the frame that gives a guest its host name and address, or None if the request needs no reply."""
    try:
        _, datagram = _read_udp(frame)
        request = dhcp.DHCP(datagram.data)
    except _MALFORMED:
        return None
    asked = dict(request.opts)
    offered = IPv4Address(address).packed
    request_kind = int.from_bytes(asked.get(dhcp.DHCP_OPT_MSGTYPE, b""))
    if request_kind == dhcp.DHCPDISCOVER:
        kind = dhcp.DHCPOFFER
    elif request_kind == dhcp.DHCPREQUEST:
        wanted = asked.get(dhcp.DHCP_OPT_REQ_IP, request.ciaddr.to_bytes(4))
        kind = dhcp.DHCPACK if wanted == offered else dhcp.DHCPNAK  # an image may remember another lease
    else:
        return None
    reply = dhcp.DHCP(op=dhcp.DHCP_OP_REPLY, xid=request.xid, flags=request.flags, chaddr=request.chaddr)
    reply.opts = [(dhcp.DHCP_OPT_MSGTYPE, bytes([kind])), (dhcp.DHCP_OPT_SERVER_ID, GATEWAY.packed)]
    if kind != dhcp.DHCPNAK:
        reply.yiaddr = int.from_bytes(offered)
        reply.opts += [
            (dhcp.DHCP_OPT_LEASE_SEC, _FOREVER),
            (dhcp.DHCP_OPT_NETMASK, SUBNET.netmask.packed),
            (dhcp.DHCP_OPT_ROUTER, GATEWAY.packed),
            (dhcp.DHCP_OPT_DNS_SVRS, NAME_SERVER.packed),
            (dhcp.DHCP_OPT_HOSTNAME, name.encode()),
            (dhcp.DHCP_OPT_DOMAIN, DOMAIN.encode()),
        ]
    payload = bytes(reply).ljust(_MIN_DHCP_BYTES, b"\0")
    return _udp_reply(datagram, payload, source=GATEWAY, mac=BROADCAST, address=BROADCAST[:4])


def dns_reply(frame: bytes, hosts: Mapping[str, str]) -> bytes | None:
    """Return the reply to a query for one name or address. `hosts` has the address of each host name."""
    try:
        packet, datagram = _read_udp(frame)
        query = dns.DNS(datagram.data)
        if query.qr or query.opcode != dns.DNS_QUERY or len(query.qd) != 1:
            return None
        reply = dns.DNS(id=query.id, op=dns.DNS_AA | dns.DNS_RA | (query.op & dns.DNS_RD), qd=query.qd)
        reply.qr = dns.DNS_R
        record = _record(query.qd[0].name, hosts)
        if record is None:
            reply.rcode = dns.DNS_RCODE_NXDOMAIN
        elif record.type == query.qd[0].type:  # for other types, such as AAAA, the name exists without records
            reply.an = [record]
        return _udp_reply(datagram, bytes(reply), source=NAME_SERVER, mac=frame[6:12], address=packet.src)
    except _MALFORMED:
        return None


def _record(name: str, hosts: Mapping[str, str]) -> Any:
    wanted = name.lower().removesuffix(f".{DOMAIN}")
    if wanted in hosts:
        return dns.DNS.RR(name=name, type=dns.DNS_A, ttl=TTL_S, ip=IPv4Address(hosts[wanted]).packed)
    for host, address in hosts.items():
        if IPv4Address(address).reverse_pointer == wanted:
            return dns.DNS.RR(name=name, type=dns.DNS_PTR, ttl=TTL_S, ptrname=f"{host}.{DOMAIN}")
    return None


def _read_udp(frame: bytes) -> tuple[Any, Any]:
    packet = ip.IP(frame[HEADER_BYTES:])
    if not isinstance(packet.data, udp.UDP):
        raise dpkt.UnpackError("a fragment, or a truncated datagram")
    return packet, packet.data


def _udp_reply(request: Any, payload: bytes, *, source: IPv4Address, mac: bytes, address: bytes) -> bytes:
    datagram = udp.UDP(sport=request.dport, dport=request.sport, data=payload)
    datagram.ulen = len(datagram)
    packet = ip.IP(src=source.packed, dst=address, p=ip.IP_PROTO_UDP, data=datagram)
    return bytes(ethernet.Ethernet(dst=mac, src=HUB_PREFIX + source.packed, data=packet))
