"""The user at the other end of a local connection."""

import os
import socket

import pytest

from runtime.process import local_peer, ports
from tests.runtime.process.other_user import OTHER_USER, as_other_user, needs_root


@needs_root
@pytest.mark.parametrize("family", [socket.AF_INET, socket.AF_INET6])
def test_tcp_peer_is_known_only_while_it_is_connected(family: socket.AddressFamily) -> None:
    """Some clients reach an IPv4 address through an IPv6 socket. Linux lists a closed socket as root's."""
    if family == socket.AF_INET6 and not os.path.exists("/proc/net/tcp6"):
        pytest.skip("this machine has no IPv6")
    with socket.create_server((ports.LOOPBACK, 0)) as server:
        with as_other_user():
            client = socket.socket(family)
        with client:
            client.connect(("::ffff:" * (family == socket.AF_INET6) + ports.LOOPBACK, server.getsockname()[1]))
            with server.accept()[0] as accepted:
                assert (local_peer.user_of(accepted), local_peer.is_trusted(accepted)) == (OTHER_USER, False)
                client.close()
                assert (local_peer.user_of(accepted), local_peer.is_trusted(accepted)) == (None, False)


def test_own_user_is_trusted() -> None:
    """This holds for both kinds of socket."""
    one, other = socket.socketpair()
    server = socket.create_server((ports.LOOPBACK, 0))
    with one, other, server, socket.create_connection(server.getsockname()), server.accept()[0] as accepted:
        assert [local_peer.user_of(end) for end in (one, accepted)] == [os.geteuid()] * 2
        assert local_peer.is_trusted(accepted)
