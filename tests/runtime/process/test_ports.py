"""Finding free ports and the holders of busy ones."""

import os
import socket
from pathlib import Path

import pytest

from runtime.process import ports


def test_free_ports_are_distinct_and_can_be_bound() -> None:
    found = ports.free(20)
    assert len(set(found)) == 20
    assert all(ports.is_free(port) for port in found)


def test_reserved_port_is_refused_to_other_callers_but_not_to_its_server() -> None:
    first, second = sorted(ports.free(2))
    reservation = ports.reserve([second])
    assert reservation is not None
    with reservation:
        assert ports.reserve([first, second]) is None
        socket.create_server((ports.LOOPBACK, second)).close()
    again = ports.reserve([first, second])
    assert again is not None, "neither the refusal nor the closed reservation holds a port"
    again.close()


def test_port_of_a_server_cannot_be_reserved() -> None:
    with socket.create_server((ports.LOOPBACK, 0)) as server:
        assert ports.reserve([server.getsockname()[1]]) is None


def test_free_ports_are_outside_the_ephemeral_range() -> None:
    """Otherwise an outgoing connection could take a dead node's port before it restarts."""
    low, high = map(int, Path("/proc/sys/net/ipv4/ip_local_port_range").read_text().split())
    if low < 12_000:
        pytest.skip(f"the ephemeral port range starts at {low}, which leaves too few other ports")
    assert all(not low <= port <= high for port in ports.free(20))


def test_free_ports_come_from_the_configured_range(monkeypatch: pytest.MonkeyPatch) -> None:
    """A range that is too small or malformed is an error."""
    (port,) = ports.free(1)
    monkeypatch.setenv(ports.RANGE_VARIABLE, f"{port}-{port}")
    assert ports.free(1) == [port]
    with pytest.raises(OSError, match="cannot find 2 free ports"):
        ports.free(2)
    monkeypatch.setenv(ports.RANGE_VARIABLE, "9-1")
    with pytest.raises(OSError, match="HVC_PORT_RANGE must be a range"):
        ports.free(1)


def test_held_ports_are_released_after_the_block() -> None:
    with ports.held(3) as found:
        assert not any(ports.is_free(port) for port in found)
    assert all(ports.is_free(port) for port in found)


def test_holder_of_a_listening_port_is_identified() -> None:
    with socket.create_server((ports.LOOPBACK, 0)) as server:
        port = server.getsockname()[1]
        holder = ports.holder(port, ports.LOOPBACK)
        assert holder is not None
        assert holder.pid == os.getpid()
        assert f"127.0.0.1:{port} is busy: held by pid {os.getpid()} (" in str(ports.busy(ports.LOOPBACK, port))
    assert ports.holder(port, ports.LOOPBACK) is None


def test_listener_on_another_address_does_not_hold_the_port() -> None:
    """All of 127/8 is loopback, so two addresses can use the same port."""
    with socket.create_server(("127.0.0.2", 0)) as server:
        port = server.getsockname()[1]
        assert ports.holder(port, "127.0.0.1") is None
        assert ports.holder(port, "127.0.0.2") is not None
        assert ports.holder(port, "0.0.0.0") is not None


def test_holder_of_an_ipv6_port_is_identified() -> None:
    """The kernel lists IPv6 sockets in a separate table."""
    if not socket.has_ipv6:
        pytest.skip("this Python has no IPv6")
    try:
        server = socket.create_server(("::1", 0), family=socket.AF_INET6)
    except OSError as error:
        pytest.skip(f"this machine has no IPv6 loopback: {error}")
    with server:
        holder = ports.holder(server.getsockname()[1], "::1")
        assert holder is not None
        assert holder.pid == os.getpid()
