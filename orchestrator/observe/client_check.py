"""Sends the client check (`model.status.served`) to the VMs and roles of a running lab, through the switch.

Every check opens a new connection, because an existing connection keeps working even if the switch has stopped
accepting clients.
"""

import asyncio
import json
from collections.abc import Mapping
from enum import Enum, auto
from http import HTTPStatus
from typing import Final, NamedTuple

from model.cluster.resources import GROUP_KEY_HEADER, HEALTH_PATH
from model.status import served
from model.status.cluster_view import ClusterView
from model.status.view import RunView
from orchestrator.driver.driver import Address, Addresses

from .readiness import probe_error

CONCURRENCY: Final = 64
MAX_REPLY_BYTES: Final = 4096


async def client_errors(cluster: ClusterView, addresses: Addresses) -> dict[str, str]:
    """Check every running VM and role, run the readiness probes, and return the errors by name."""
    roles = {group.name for group in cluster.definition.groups if group.resources}
    targets: dict[str, Address] = {}
    errors: dict[str, str] = {}
    for name in served.groups_to_check(cluster):
        run = max(cluster.runs_of(name), key=lambda run: run.fencing_token)
        address = addresses.vms.get(name) or addresses.services.get(name)
        if address is None and run.check_address != run.address:
            address = direct_address(run, addresses)  # a guest node's VM has no port on the switch
        if address is not None:
            targets[name] = address
        elif name not in roles:
            errors[name] = "the virtual switch is down, or has no port for it"
        elif not _host_reaches_array(cluster, run):  # a role without a service cannot be asked
            errors[name] = "its host has no path to the array"
    errors |= await request_errors(targets)
    to_probe = [name for name in targets if name in addresses.probes and name not in errors]
    results = await asyncio.gather(*(probe_error(addresses, name) for name in to_probe))
    return errors | {name: error for name, error in zip(to_probe, results, strict=True) if error}


def direct_address(run: RunView, addresses: Addresses) -> Address | None:
    """Return the address of a VM's own service on its host, or None if the VM has not started."""
    host, _, port = run.check_address.rpartition(":")
    return Address(addresses.resolved.get(host, host.strip("[]")), int(port)) if port.isdecimal() else None


def _host_reaches_array(cluster: ClusterView, run: RunView) -> bool:
    host = next(view for view in cluster.replies.values() if run in view.runs)
    return any(path.up for path in host.paths)


class CheckStage(Enum):
    """How far a failed request got."""

    NOT_CONNECTED = auto()
    UNANSWERED = auto()
    REFUSED = auto()


class CheckError(NamedTuple):
    """Why a request failed, for programs and for people."""

    stage: CheckStage
    text: str


async def request_errors(targets: Mapping[str, Address], group_key: str = "") -> dict[str, str]:
    """Send the client check to each target, and return the texts of the errors by name."""
    return {name: error.text for name, error in (await failed_requests(targets, HEALTH_PATH, group_key)).items()}


async def failed_requests(targets: Mapping[str, Address], path: str, group_key: str = "") -> dict[str, CheckError]:
    """Send a GET for `path` to each target, and return the errors by name.

    A good reply is empty JSON. With a `group_key`, only that group gives one.
    """
    limit = asyncio.Semaphore(CONCURRENCY)

    async def check(address: Address) -> CheckError | None:
        try:
            async with limit, asyncio.timeout(served.CHECK_TIMEOUT_S):
                status, body = await _get(address, path, group_key)
        except TimeoutError:
            return CheckError(CheckStage.UNANSWERED, served.NO_REPLY)
        except OSError, ValueError:
            return CheckError(CheckStage.NOT_CONNECTED, f"the connection to {address} failed")
        if status == HTTPStatus.OK and body.strip() in (b"{}", b"[]"):
            return None
        return CheckError(CheckStage.REFUSED, _reason_in(body) or f"unexpected reply from {address} (HTTP {status})")

    errors = await asyncio.gather(*map(check, targets.values()))
    return {name: error for name, error in zip(targets, errors, strict=True) if error}


def _reason_in(body: bytes) -> str:
    try:
        return str(json.loads(body)["reason"])
    except ValueError, TypeError, KeyError:
        return ""


async def _get(address: Address, path: str, group_key: str) -> tuple[int, bytes]:
    """Return the status and body of an HTTP/1.0 GET. Raises OSError, or ValueError if the reply is not HTTP.

    This avoids aiohttp, because importing it would slow down every `hvc status`.
    """
    key_header = f"{GROUP_KEY_HEADER}: {group_key}\r\n" if group_key else ""
    reader, writer = await asyncio.open_connection(address.host, address.port)
    try:
        writer.write(f"GET {path} HTTP/1.0\r\nHost: {address}\r\n{key_header}\r\n".encode())
        try:
            reply = await reader.readexactly(MAX_REPLY_BYTES)
        except asyncio.IncompleteReadError as ended:
            reply = ended.partial
    finally:
        writer.close()
    head, _, body = reply.partition(b"\r\n\r\n")
    _, status, *_ = head.split(maxsplit=2)
    return int(status), body
