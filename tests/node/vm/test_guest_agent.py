"""The heartbeat of a real VM, with a socket in place of the guest agent's port."""

import socket
from collections.abc import Iterator

import pytest

from model.cluster.vocabulary import GuestHeartbeat
from node.vm.qemu.guest_agent import MAX_MISSED, GuestAgent


@pytest.fixture
def agent() -> Iterator[GuestAgent]:
    """An agent that has replied to one ping."""
    host, guest = socket.socketpair()
    with host, guest:
        made = GuestAgent(host)
        assert after_silence(made, 2 * MAX_MISSED) is GuestHeartbeat.NO_CONTACT
        assert b"guest-ping" in guest.recv(1 << 16)
        guest.sendall(b'{"return": {}}\n')
        made.ping(excused=False)
        yield made


def after_silence(agent: GuestAgent, pings: int, *, excused: bool = False) -> GuestHeartbeat:
    for _ in range(pings):
        agent.ping(excused=excused)
    return agent.heartbeat


def test_heartbeat_is_lost_after_the_last_allowed_miss(agent: GuestAgent) -> None:
    assert after_silence(agent, MAX_MISSED - 1) is GuestHeartbeat.OK
    assert after_silence(agent, 1) is GuestHeartbeat.LOST


def test_paused_guest_misses_no_heartbeat(agent: GuestAgent) -> None:
    assert after_silence(agent, 2 * MAX_MISSED, excused=True) is GuestHeartbeat.OK


def test_restarting_guest_has_no_contact(agent: GuestAgent) -> None:
    agent.disconnected()
    assert after_silence(agent, 2 * MAX_MISSED) is GuestHeartbeat.NO_CONTACT
