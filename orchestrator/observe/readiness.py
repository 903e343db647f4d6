"""Run the readiness probes of real VMs through the switch, and explain a guest that is not ready.

Only observers run probes. The cluster never sees their results, so a failing probe causes no failover.
"""

import asyncio
import contextlib
import os
import re
import signal
import subprocess
from collections.abc import Iterable
from typing import Final

from model.lab.readiness import ReadinessProbe
from orchestrator.driver.driver import Address, Addresses, Driver
from runtime.process import console_log

MAX_REPLY_BYTES: Final = 64 << 10
TAIL_LINES: Final = 15
MAX_LINE_LENGTH: Final = 200
_STATUS_LINE: Final = re.compile(rb"HTTP/\d\.\d (\d{3})\b")
_ESCAPE_SEQUENCE: Final = re.compile(r"\x1b\[[0-?]*[ -/]*[@-~]")


async def probe_error(addresses: Addresses, vm: str) -> str:
    """Run a VM's probe once. Return why it failed, or "" if it passed or the VM has none."""
    probe = addresses.probes.get(vm)
    if probe is None:
        return ""
    address = addresses.ports.get(vm, {}).get(probe.port)
    error = "the switch has not opened the port" if address is None else await _attempt(probe, address)
    return error and f"the readiness probe of port {probe.port} failed: {error}"


async def boot_allowance_s(driver: Driver) -> float:
    """Return the real seconds to add to a wait that may include the boot of a guest with a probe."""
    if not driver.definition.real_vms:
        return 0.0
    return max((probe.boot_s for probe in (await driver.addresses()).probes.values()), default=0.0)


def console_tails(driver: Driver, groups: Iterable[str]) -> str:
    """Return the last console lines of the real VMs among `groups`, to append to an error. Containers give ""."""
    folders = [folder for node in driver.definition.nodes if (folder := driver.data_directory(node.name))]
    if not folders:
        return ""
    text = ""
    for vm in sorted(driver.definition.real_vms.intersection(groups)):
        outputs: list[console_log.ConsoleOutput] = []
        for folder in folders:
            outputs += console_log.read(folder, vm, console_log.Position())
        lines = printable_lines(b"".join(output.data for output in sorted(outputs)))
        text += f"\nthe console of {vm} ends with:" if lines else f"\nthe guest of {vm} wrote nothing to its console"
        text += "".join(f"\n  | {line}" for line in lines[-TAIL_LINES:])
    return text


def printable_lines(output: bytes) -> list[str]:
    """Return the last lines of untrusted output that are not blank, without control characters."""
    text = _ESCAPE_SEQUENCE.sub("", output[-MAX_REPLY_BYTES:].decode(errors="replace")).expandtabs()
    lines = ("".join(filter(str.isprintable, line)) for line in text.splitlines())
    return [line[:MAX_LINE_LENGTH] for line in lines if line.strip()]


async def _attempt(probe: ReadinessProbe, address: Address) -> str:
    if probe.command:
        return await _run_command(probe, address)
    reply = bytearray()
    try:
        async with asyncio.timeout(probe.timeout_s):
            await _exchange(probe, address, reply)
    except TimeoutError:
        if not reply:
            return f"no reply within {probe.timeout_s:g} s"
    except OSError:
        if not reply:
            return "the connection failed"
    return _reply_error(probe, bytes(reply))


async def _exchange(probe: ReadinessProbe, address: Address, reply: bytearray) -> None:
    """Send the request, and collect the reply in `reply`, where it outlasts a timeout. Raises OSError."""
    request = f"GET {probe.http} HTTP/1.0\r\nHost: {address}\r\n\r\n" if probe.http else probe.send
    reader, writer = await asyncio.open_connection(address.host, address.port)
    try:
        writer.write(request.encode())
        while received := await reader.read(MAX_REPLY_BYTES - len(reply)):
            reply += received
            # An HTTP reply is read to its end, or the server would log a broken connection for every probe.
            if not probe.http and not _reply_error(probe, bytes(reply)):
                return
    finally:
        writer.close()


def _reply_error(probe: ReadinessProbe, reply: bytes) -> str:
    if not reply:
        return "the connection was closed without a reply"
    if probe.http:
        status_line = _STATUS_LINE.match(reply)
        if status_line is None:
            return "the reply is not HTTP"
        if not 200 <= int(status_line[1]) < 400:
            return f"HTTP {int(status_line[1])} for {probe.http}"
    return "" if probe.expect.encode() in reply else f"the reply does not contain {probe.expect!r}"


async def _run_command(probe: ReadinessProbe, address: Address) -> str:
    command = [word.replace("{host}", address.host).replace("{port}", str(address.port)) for word in probe.command]
    try:
        process = await asyncio.create_subprocess_exec(
            *command,
            cwd=probe.folder or None,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            start_new_session=True,  # so that its children can be ended with it
        )
    except (OSError, ValueError) as error:
        return f"{command[0]} cannot be started: {error}"
    assert process.stdout is not None, "opened with PIPE"
    output = b""
    try:
        async with asyncio.timeout(probe.timeout_s):
            while received := await process.stdout.read(MAX_REPLY_BYTES):
                output = (output + received)[-MAX_REPLY_BYTES:]
            status = await process.wait()
    except TimeoutError:
        return f"{command[0]} did not finish within {probe.timeout_s:g} s"
    finally:
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.killpg(process.pid, signal.SIGKILL)
        with contextlib.suppress(TimeoutError):  # a child that has left the session can keep the pipe open
            await asyncio.wait_for(process.communicate(), probe.timeout_s)
    if status == 0:
        return ""
    return ": ".join([f"{command[0]} exited with status {status}", *printable_lines(output)[-1:]])
