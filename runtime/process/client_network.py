"""Finds the Docker network `clients` from inside a container (decision 0088).

Docker resolves a container's name on any network that it shares with the caller, and does not name the interfaces after
their networks. So the members of `clients` share an alias, whose address shows the subnet. The compose file gives that
alias in VARIABLE. Without it, as for local processes and in a swarm, clients may take any route.
"""

import asyncio
import functools
import os
import socket
from collections.abc import Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from ipaddress import IPv4Address, IPv4Network
from pathlib import Path
from typing import Final

VARIABLE: Final = "HVC_CLIENT_NETWORK"
DOMAIN_VARIABLE: Final = "HVC_CLIENT_DOMAIN"
"""The network's full name. Docker also resolves HOSTNAME.NETWORK, even once no member has the alias any longer."""
ROUTES: Final = Path("/proc/net/route")
_THREADS: Final = ThreadPoolExecutor(max_workers=128, thread_name_prefix="lookup")  # more than a lab has hosts
_lookups: Final[dict[str, Future[list[IPv4Address]]]] = {}


class ClientNetwork:
    """The network on which any of `names` resolves. `routes` is the kernel's routing table."""

    def __init__(self, names: Sequence[str], routes: Path = ROUTES) -> None:
        self._names = names
        self._routes = routes
        self._subnet: IPv4Network | None = None

    async def is_connected(self) -> bool:
        """Return True if this container has an interface on the network now."""
        return await self._find_subnet() in self._attached_subnets()

    async def address_of(self, host: str) -> str:
        """Return a container's IP address on the network. Raises OSError unless it and this one are connected."""
        subnet = await self._find_subnet()
        for address in await _resolve(host):
            if subnet is not None and address in subnet:
                return str(address)
        raise OSError(f"{host} cannot be reached on the network of the clients")

    async def _find_subnet(self) -> IPv4Network | None:
        """Return the subnet, or None if this process has never been connected to it. A network keeps its subnet."""
        for name in self._names:
            if self._subnet is None and (members := await _resolve(name)):
                self._subnet = next((subnet for subnet in self._attached_subnets() if members[0] in subnet), None)
        return self._subnet

    def _attached_subnets(self) -> list[IPv4Network]:
        subnets = []
        for line in self._routes.read_text(encoding="ascii").splitlines()[1:]:
            _, destination, gateway, _, _, _, _, mask, *_ = line.split()
            if int(mask, 16) and not int(gateway, 16):
                subnets.append(IPv4Network((socket.ntohl(int(destination, 16)), int(mask, 16).bit_count())))
        return subnets


async def _resolve(name: str) -> list[IPv4Address]:
    """Return a name's addresses. Callers share a lookup that is under way.

    Docker passes the name of a dead container to an outside DNS server, which may not reply. In the event loop's few
    threads, such lookups would hold up those of the live hosts.
    """
    if name not in _lookups or _lookups[name].done():
        _lookups[name] = _THREADS.submit(_look_up, name)
    return await asyncio.shield(asyncio.wrap_future(_lookups[name]))


def _look_up(name: str) -> list[IPv4Address]:
    try:
        found = socket.getaddrinfo(name, None, family=socket.AF_INET, type=socket.SOCK_STREAM)
    except OSError, UnicodeError:  # with a long project name, the network's name is too long for DNS
        return []
    return [IPv4Address(address[0]) for *_, address in found]


@functools.cache
def own() -> ClientNetwork | None:
    """Return the network that this container's compose file names, if any."""
    alias = os.environ.get(VARIABLE)
    if not alias:
        return None
    domain = os.environ.get(DOMAIN_VARIABLE)
    return ClientNetwork([f"{socket.gethostname()}.{domain}", alias] if domain else [alias])


async def address_of(host: str) -> str:
    """Return the address at which clients reach a host. Raises OSError if Docker has disconnected either end."""
    network = own()
    return host if network is None else await network.address_of(host)
