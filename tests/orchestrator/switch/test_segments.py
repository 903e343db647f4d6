"""Where the switch sends the frames of guests, and how it answers DHCP and DNS."""

from collections import defaultdict
from functools import partial
from socket import inet_aton
from typing import Any

import pytest
from dpkt import arp, dhcp, dns, ethernet, ip, udp
from hypothesis import given
from hypothesis import strategies as st

from model.vms.guest_network import FloatingAddress
from orchestrator.switch.packets import BROADCAST, HUB_PREFIX
from orchestrator.switch.segments import CONTESTED_PROBES, MISSED_PROBES, Segments, Station

NETWORKS = {"Web 1": "", "DB": "", "Cache": "", "Other": "DMZ"}
FLOATING = "10.0.2.200"


def mac_of(vm: str) -> bytes:
    return b"\x02" + vm.encode().ljust(5)


def frame_to(destination: bytes, sender: str) -> bytes:
    return destination + mac_of(sender) + b"\x88\xb5payload"


def udp_frame(address: str, port: int, message: Any) -> bytes:
    datagram = udp.UDP(sport=68, dport=port, data=bytes(message))
    packet = ip.IP(dst=inet_aton(address), p=ip.IP_PROTO_UDP, data=datagram)
    return bytes(ethernet.Ethernet(dst=BROADCAST, src=mac_of("Web 1"), data=packet))


def dhcp_frame(kind: int, wanted: str) -> bytes:
    options = [(dhcp.DHCP_OPT_MSGTYPE, bytes([kind])), (dhcp.DHCP_OPT_REQ_IP, inet_aton(wanted))]
    return udp_frame("255.255.255.255", 67, dhcp.DHCP(xid=7, chaddr=mac_of("Web 1"), opts=options))


def dns_frame(name: str, kind: int = dns.DNS_A) -> bytes:
    return udp_frame("10.0.2.3", 53, dns.DNS(id=7, qd=[dns.DNS.Q(name=name, type=kind)]))


class SwitchBench:
    def __init__(self) -> None:
        self.moves: list[str] = []
        self.received: defaultdict[str, list[object]] = defaultdict(list)
        floating = [FloatingAddress("Service", FLOATING)]
        self.segments = Segments({"array": "10.0.2.4"}, floating, lambda _, vm: self.moves.append(vm))
        for host, (vm, network) in enumerate(NETWORKS.items(), 15):
            to_guest = partial(self._record, vm)
            to_hub = partial(self._record, f"hub of {vm}")
            self.segments.stations[vm] = Station(vm, f"10.0.2.{host}", network, to_guest, to_hub)

    def _record(self, receiver: str, data: object, _source: object = None) -> None:
        self.received[receiver].append(data)

    def send(self, vm: str, frame: bytes) -> set[str]:
        """Return who receives something."""
        self.received.clear()
        self.segments.forward(vm, 1, NETWORKS[vm], [frame])
        return set(self.received)

    def ask(self, frame: bytes) -> bytes:
        assert self.send("Web 1", frame) == {"Web 1"}
        return bytes(ethernet.Ethernet(self.received["Web 1"][0]).data.data.data)

    def claim(self, vm: str, *, to: str) -> None:
        packet = arp.ARP(op=arp.ARP_OP_REPLY, spa=inet_aton(FLOATING), tpa=inet_aton(to))
        self.send(vm, bytes(ethernet.Ethernet(src=mac_of(vm), dst=BROADCAST, type=ethernet.ETH_TYPE_ARP, data=packet)))


def test_frames_are_flooded_within_one_network_until_their_destination_is_learned() -> None:
    bench = SwitchBench()
    assert bench.send("Web 1", frame_to(mac_of("DB"), "Web 1")) == {"DB", "Cache"}
    assert bench.send("DB", frame_to(BROADCAST, "DB")) == {"Web 1", "Cache", "hub of DB"}
    assert bench.send("Web 1", frame_to(mac_of("DB"), "Web 1")) == {"DB"}
    assert bench.send("Other", frame_to(mac_of("DB"), "Other")) == set()


def test_guest_that_is_connected_to_another_network_leaves_the_previous_one() -> None:
    bench = SwitchBench()
    bench.send("DB", frame_to(BROADCAST, "DB"))
    bench.segments.forward("DB", 1, "DMZ", [])
    assert "DB" not in bench.send("Web 1", frame_to(mac_of("DB"), "Web 1"))
    assert bench.send("Other", frame_to(mac_of("DB"), "Other")) == {"DB"}


def test_guest_cannot_draw_the_gateways_traffic_by_using_its_mac_address() -> None:
    bench = SwitchBench()
    gateway = HUB_PREFIX + inet_aton("10.0.2.2")
    bench.send("Cache", BROADCAST + gateway + b"\x88\xb5")
    assert bench.send("DB", frame_to(gateway, "DB")) == {"hub of DB"}


@pytest.mark.parametrize(("asked", "replied"), [(dhcp.DHCPDISCOVER, dhcp.DHCPOFFER), (dhcp.DHCPREQUEST, dhcp.DHCPACK)])
def test_dhcp_gives_the_vms_address_and_name(asked: int, replied: int) -> None:
    reply = dhcp.DHCP(SwitchBench().ask(dhcp_frame(asked, "10.0.2.15")))
    options = dict(reply.opts)
    assert (reply.xid, reply.chaddr, reply.yiaddr.to_bytes(4)) == (7, mac_of("Web 1"), inet_aton("10.0.2.15"))
    assert options[dhcp.DHCP_OPT_MSGTYPE] == bytes([replied])
    assert options[dhcp.DHCP_OPT_HOSTNAME] == b"web-1"
    assert options[dhcp.DHCP_OPT_DNS_SVRS] == inet_aton("10.0.2.3")


def test_dhcp_refuses_the_address_of_another_vm() -> None:
    reply = dhcp.DHCP(SwitchBench().ask(dhcp_frame(dhcp.DHCPREQUEST, "10.0.2.16")))
    assert dict(reply.opts)[dhcp.DHCP_OPT_MSGTYPE] == bytes([dhcp.DHCPNAK])


@pytest.mark.parametrize(
    ("name", "address"),
    [("DB", "10.0.2.16"), ("web-1.lab.internal", "10.0.2.15"), ("array", "10.0.2.4"), ("service", FLOATING)],
)
def test_dns_resolves_a_name_on_the_same_network(name: str, address: str) -> None:
    reply = dns.DNS(SwitchBench().ask(dns_frame(name)))
    assert (reply.id, reply.qr, [record.ip for record in reply.an]) == (7, 1, [inet_aton(address)])


@pytest.mark.parametrize(
    ("name", "kind", "code"),
    [
        ("other", dns.DNS_A, dns.DNS_RCODE_NXDOMAIN),
        ("example.com", dns.DNS_A, dns.DNS_RCODE_NXDOMAIN),
        ("db", dns.DNS_AAAA, dns.DNS_RCODE_NOERR),
    ],
)
def test_dns_has_no_record_for_other_networks_or_ipv6(name: str, kind: int, code: int) -> None:
    reply = dns.DNS(SwitchBench().ask(dns_frame(name, kind)))
    assert (reply.rcode, reply.an) == (code, [])


def test_dns_resolves_an_address() -> None:
    reply = dns.DNS(SwitchBench().ask(dns_frame("16.2.0.10.in-addr.arpa", dns.DNS_PTR)))
    assert reply.an[0].ptrname == "db.lab.internal"


def test_floating_address_follows_an_announcement_although_the_previous_holder_still_replies() -> None:
    bench = SwitchBench()
    bench.claim("DB", to="10.0.2.2")
    bench.claim("Cache", to=FLOATING)
    bench.claim("Other", to=FLOATING)
    for _ in range(2 * MISSED_PROBES):
        bench.segments.probe()
        bench.claim("DB", to="10.0.2.2")
        bench.claim("Cache", to="10.0.2.2")
    assert bench.moves == ["DB", "Cache"]


def test_floating_address_leaves_a_silent_holder_without_an_announcement() -> None:
    bench = SwitchBench()
    bench.claim("DB", to=FLOATING)
    for _ in range(MISSED_PROBES):
        assert bench.segments.holder(FLOATING) == "DB"
        bench.segments.probe()
        bench.claim("Cache", to="10.0.2.2")
    assert bench.segments.holder(FLOATING) == "Cache"


@pytest.mark.parametrize(("both_answer", "contested"), [(1, {}), (CONTESTED_PROBES + 1, {FLOATING: ("Cache", "DB")})])
def test_floating_address_is_contested_only_if_two_guests_keep_answering(both_answer: int, contested: object) -> None:
    bench = SwitchBench()
    for probe in range(CONTESTED_PROBES + 1):
        bench.segments.probe()
        bench.claim("Cache", to="10.0.2.2")
        if probe < both_answer:
            bench.claim("DB", to="10.0.2.2")
    assert bench.segments.contested() == contested


def test_silent_holder_of_a_floating_address_is_not_reported() -> None:
    bench = SwitchBench()
    bench.claim("DB", to=FLOATING)
    for _ in range(MISSED_PROBES):
        assert bench.segments.live_holders() == {FLOATING: "DB"}
        bench.segments.probe()
    assert bench.segments.live_holders() == {}


@given(
    st.sampled_from([dns_frame("db"), dhcp_frame(dhcp.DHCPREQUEST, "10.0.2.15")]),
    st.dictionaries(st.integers(0, 300), st.integers(0, 255)),
    st.integers(0, 300),
)
def test_damaged_request_raises_nothing_and_stays_on_its_network(
    frame: bytes, changes: dict[int, int], length: int
) -> None:
    damaged = bytes(changes.get(index, byte) for index, byte in enumerate(frame[:length]))
    assert "Other" not in SwitchBench().send("DB", damaged)


@pytest.mark.parametrize(("announces", "unannounced"), [(False, (FLOATING,)), (True, ())])
def test_takeover_without_an_announcement_is_reported(announces: bool, unannounced: tuple[str, ...]) -> None:
    bench = SwitchBench()
    bench.claim("DB", to=FLOATING)
    for probe in range(2 * MISSED_PROBES):
        bench.segments.probe()
        bench.claim("Cache", to=FLOATING if announces and probe == MISSED_PROBES else "10.0.2.2")
    assert (bench.segments.holder(FLOATING), bench.segments.unannounced()) == ("Cache", unannounced)
