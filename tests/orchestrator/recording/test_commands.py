"""The environment of a user's command, and its result after SIGTERM."""

import asyncio
import shlex
import sys

import pytest

from orchestrator.recording.commands import address_variables, started
from runs.verdict.records import CommandEnding
from tests.support.timing import TIMEOUT_S

SOURCE = """
import signal, sys, time
if sys.argv[1] == "default":
    print("ready", flush=True)
    time.sleep(600)
else:
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
    print("ready", flush=True)
    signal.sigwait([signal.SIGTERM])
    time.sleep(0.2)
    sys.exit(int(sys.argv[1]))
"""
"""It waits for the signal, since Python would run a handler only after a sleep that the signal has just preceded."""
PROGRAM = shlex.join([sys.executable, "-c", SOURCE])


def test_variable_that_two_vms_would_share_is_left_out_with_a_note() -> None:
    notes: list[str] = []
    endpoints = [("web-1", "a"), ("web_1", "b"), ("App:80", "c"), ("Orders", "d"), ("Orders", "e")]
    variables = address_variables(endpoints, notes.append)
    assert (variables, len(notes)) == ({"HVC_ADDRESS_APP_80": "c"}, 2)


@pytest.mark.parametrize(
    ("command", "status"),
    [
        ("{} 0", 0),
        ("{} 3", 3),
        ("exec {} 3", 3),
        ("cd / && {} 3 2>&1", 3),
        ("{} 0 && exit 4", 4),
        ("{} 0; sleep 2.5; exit 5", 5),
        ("{} default", None),
        ("{} default; true", None),
        ("while {} default; do :; done", None),
        ("while :; do {} 0; done", None),
        ("{} default | cat", None),
    ],
)
async def test_stopped_workload_has_the_status_of_its_whole_command_or_none(command: str, status: int | None) -> None:
    is_ready = asyncio.Event()
    async with started("workload", command.format(PROGRAM), {}, lambda _: is_ready.set()) as workload:
        await asyncio.wait_for(is_ready.wait(), TIMEOUT_S)
        ended = await workload.stop()
    if status is None:
        assert ended.ending is CommandEnding.TERMINATED
    else:
        assert (ended.ending, ended.status) == (CommandEnding.STOPPED, status)


async def test_command_that_ends_itself_with_sigterm_has_not_succeeded() -> None:
    async with started("verify", "false || kill $$; true", {}, lambda _: None) as verify:
        assert (await verify.wait(TIMEOUT_S)).status == 143
