"""Run a command in the guest of a real VM, on whichever node runs it."""

import shlex
from collections.abc import Sequence
from typing import Final, NamedTuple

import grpc
import grpc.aio

from hvcluster.v1 import console_pb2
from model.errors import Exit, Failure
from orchestrator.observe.observer import Observer

MAX_INPUT_BYTES: Final = 3 << 20
"""The input travels in one gRPC message."""


class GuestCommandResult(NamedTuple):
    """How a command has ended. If `truncated`, one of its outputs has exceeded the agent's limit of 16 MiB."""

    status: int
    output: bytes
    errors: bytes
    truncated: bool


async def run_in_guest(observer: Observer, vm: str, command: Sequence[str], given: bytes = b"") -> GuestCommandResult:
    """Run a command as root, with `given` as its input, and wait for its end.

    Raises:
        Failure: NOT_FOUND if there is no such VM; USAGE if the input is too large, or the command is no text; REFUSED
            if the VM has no image, is not running or has no agent, or if it stopped meanwhile; UNREACHABLE if its node
            does not reply.
    """
    if len(given) > MAX_INPUT_BYTES:
        raise Failure(Exit.USAGE, f"the input is larger than {MAX_INPUT_BYTES >> 20} MiB", "send it in parts")
    try:
        "".join(command).encode()
    except UnicodeEncodeError:
        raise Failure(Exit.USAGE, "the command is not valid UTF-8", "pass such bytes on standard input") from None
    snapshot = await observer.poll()
    vm = observer.driver.known_layout.find("VM", vm, [group.name for group in snapshot.definition.groups])
    if vm not in snapshot.definition.real_vms:
        raise Failure(Exit.REFUSED, f"{vm} has no image, and so runs no commands", "see `hvc vhd build --help`")
    not_running = Failure(Exit.REFUSED, f"{vm} is not running", f"see `hvc why {shlex.quote(vm)}`")
    group = snapshot.group(vm)
    address = None if group is None else (await observer.driver.addresses()).nodes.get(group.owner)
    if group is None or address is None:
        raise not_running
    request = console_pb2.GuestCommand(vm=vm, fencing_token=group.fencing_token, command=command, input=given)
    try:
        parts = [part async for part in observer.console_stub(address).Execute(request)]
    except grpc.aio.AioRpcError as error:
        if error.code() is grpc.StatusCode.NOT_FOUND:
            raise not_running from None
        if error.code() is grpc.StatusCode.FAILED_PRECONDITION:
            remedy = f"see `hvc status`; or see `hvc connect {shlex.quote(vm)} --log`"
            raise Failure(Exit.REFUSED, f"the command has no result from {vm}: {error.details()}", remedy) from None
        text = f"the node of {vm} did not reply, so the command may or may not have run"
        raise Failure(Exit.UNREACHABLE, text, "see `hvc status`") from None
    output = b"".join(part.output for part in parts)
    errors = b"".join(part.errors for part in parts)
    return GuestCommandResult(parts[-1].status, output, errors, parts[-1].truncated)
