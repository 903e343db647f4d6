"""`hvc pwsh`: run PowerShell as a node of a lab.

Monitoring systems run this command for every check, so all sessions of a local lab share one API process.
"""

import contextlib
import functools
import json
import os
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeAlias

import click

from frontends.api import tokens
from frontends.cli.terminal.extras import require_extra
from frontends.cli.terminal.options import LabSelector, lab_options
from model.errors import Exit, Failure, find
from runtime.process import parent, ports

if TYPE_CHECKING:
    from orchestrator.driver.driver import Driver
    from orchestrator.driver.state import LabDir

_Command: TypeAlias = tuple[list[str], dict[str, str]]
"""A command line and its environment."""


class _PassThrough(click.Command):
    """A command whose own options end at the first argument that is not one of them, such as `-NoLogo`."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        options = [param for param in self.get_params(ctx) if isinstance(param, click.Option)]
        lengths = {name: 1 if option.is_flag else 2 for option in options for name in option.opts}
        end = 0
        while end < len(args) and args[end] != "--" and (args[end] in lengths or args[end].startswith("--")):
            end += lengths.get(args[end], 1)
        separated = end >= len(args) or args[end] == "--"
        return super().parse_args(ctx, args if separated else [*args[:end], "--", *args[end:]])


@click.command(cls=_PassThrough)
@click.option("--node", envvar="HVC_NODE", help="The node to run as. Default: the first node that is running.")
@click.option("--api", envvar="HVC_API", metavar="URL", help="Use this running API, such as http://127.0.0.1:8088.")
@click.option(
    "--drives",
    type=click.Path(file_okay=False, path_type=Path),
    help="Keep each node's C: drive in this folder. Default: the lab's, or a temporary one with --api or --compose.",
)
@click.option("--strict", is_flag=True, help="Fail if the script used anything that is not emulated.")
@click.argument("arguments", nargs=-1, type=click.UNPROCESSED, metavar="[SCRIPT [ARGS]... | -c COMMAND]")
@lab_options
def pwsh(
    node: str | None,
    api: str | None,
    drives: Path | None,
    strict: bool,
    arguments: tuple[str, ...],
    selector: LabSelector,
) -> int:
    """Run a PowerShell script, or open a prompt, as a node.

    The session has the FailoverClusters and Hyper-V modules, and Restart-Computer restarts the emulated node. The
    arguments, standard input and exit status are those of PowerShell 7, which must be installed. The first use builds
    the modules, and the first use on a lab starts the lab's API process, which ends with the lab. A script runs
    with your privileges: this is not a sandbox.

    \b
    hvc pwsh
    hvc pwsh --node HyperV-2 ./check.ps1 -Warning 80
    hvc pwsh -c 'Get-ClusterGroup | Where-Object State -ne Online'
    """
    from frontends.powershell.build import find_powershell

    find_powershell()
    if strict:
        os.environ["HVC_STRICT"] = "1"
    return run_powershell(arguments, selector, node=node, api=api, drives=drives)


def run_powershell(
    arguments: tuple[str, ...], selector: LabSelector, *, node: str | None, api: str | None, drives: Path | None
) -> int:
    """Run PowerShell as `hvc pwsh` does with these options, and return its exit status. Raises Failure."""
    with tempfile.TemporaryDirectory(prefix="hvcluster-", ignore_cleanup_errors=True) as scratch:

        def prepare(server: _Api, default_drives: Path = Path(scratch)) -> _Command:
            return _prepare(server, node, (drives or default_drives).absolute(), arguments)

        if api:
            return _run_alone(*prepare(_running_api(api, Path(scratch))))
        require_extra("api")
        if selector.is_local:
            lab = selector.directory()
            return _run_alone(*prepare(_lab_api(lab), lab.drives))
        return _run_with_api(selector.driver(), prepare)


@dataclass(frozen=True, slots=True)
class _Api:
    """An API's base URL and token. `ca_file` is the certificate to trust, or "" for the system's."""

    url: str
    token: str = field(repr=False)
    ca_file: str = ""


def _running_api(address: str, scratch: Path) -> _Api:
    """Return the API at `address`. HVC_TOKEN and HVC_CA_FILE take precedence over the server's record."""
    token, ca_file = os.environ.get(tokens.TOKEN_VARIABLE, ""), os.environ.get(tokens.CA_VARIABLE, "")
    record = tokens.find(address)
    if record is None:
        return _Api(_base_url(address), token, ca_file)
    if record.ca and not ca_file:
        ca_file = str(scratch / "ca.pem")
        Path(ca_file).write_text(record.ca, encoding="ascii")
    return _Api(_base_url(record.url), token or record.token, ca_file)


def _lab_api(lab: LabDir) -> _Api:
    """Return the API of a local lab, and start its process if none is running. Raises Failure."""
    import asyncio
    import fcntl

    from orchestrator.driver import front_ends

    if not lab.is_started:
        raise Failure(Exit.NOT_FOUND, f"lab {lab.name!r} is not running", "start it with `hvc up`")
    lab.front_ends.mkdir(exist_ok=True, mode=0o700)
    with (lab.front_ends / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # concurrent sessions must not each start one
        if "api" not in front_ends.running(lab):
            asyncio.run(front_ends.start(lab, "api"))
    record = front_ends.running(lab).get("api")
    if record is None:
        raise Failure(Exit.FAILED, "the lab's API process has exited", f"see `hvc status` and {lab.log('api')}")
    return _Api(_base_url(record.url), record.token)


def _base_url(address: str) -> str:
    return f"{address.rstrip('/').removesuffix('/api/v1')}/api/v1"


def _run_with_api(driver: Driver, prepare: Callable[[_Api], _Command]) -> int:
    """Run PowerShell while this process serves a compose lab's API, on a free port and with a token of its own."""
    import asyncio

    from frontends.api import service
    from frontends.api.live.monitor import LabMonitor
    from runtime.process import logs

    logs.configure("pwsh", level="warning")
    access = tokens.ServerAccess()
    application = service.application(LabMonitor(lambda: driver), access)

    async def run() -> int:
        address: asyncio.Future[str] = asyncio.get_running_loop().create_future()
        async with asyncio.TaskGroup() as tasks:
            server = tasks.create_task(service.serve(application, ports.LOOPBACK, 0, address.set_result))
            argv, environment = await asyncio.to_thread(prepare, _Api(_base_url(await address), access.owner))
            with _started(parent.tied(argv), environment) as wait:
                status = await asyncio.to_thread(wait)
            server.cancel()
        return status

    return asyncio.run(run())


def _run_alone(argv: list[str], environment: dict[str, str]) -> int:
    """Run PowerShell from a process without other threads, which can tie its child without starting Python again."""
    with _started(argv, environment, before_exec=functools.partial(parent.tie, os.getpid())) as wait:
        return wait()


@contextlib.contextmanager
def _started(
    argv: list[str], environment: dict[str, str], before_exec: Callable[[], None] | None = None
) -> Iterator[Callable[[], int]]:
    """Run a process during the block, and forward signals to it. Yields a function that waits for its exit status."""
    process = subprocess.Popen(argv, env=environment, preexec_fn=before_exec)

    def forward(number: int, _: object) -> None:
        if number != signal.SIGINT:  # the terminal sends Ctrl-C to PowerShell too
            process.send_signal(number)

    def wait() -> int:
        status = process.wait()
        return status if status >= 0 else 128 - status

    with contextlib.ExitStack() as stack:
        stack.callback(process.kill)
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            stack.callback(signal.signal, number, signal.signal(number, forward))
        yield wait


def _prepare(api: _Api, node: str | None, drives: Path, arguments: tuple[str, ...]) -> _Command:
    """Return the command that runs PowerShell as `node`. Raises Failure."""
    from frontends.powershell.session import session

    nodes = {computer["name"]: computer for computer in _get(api, "computers")}
    running = [name for name, node in nodes.items() if node["running"]]
    name = find("node", node, nodes) if node else [*running, *nodes][0]
    prepared = session(api.url, name, drives, domain=nodes[name]["domain"], token=api.token)
    trust = {tokens.CA_VARIABLE: api.ca_file}
    plain = {} if sys.stdout.isatty() else {"NO_COLOR": "1"}  # PowerShell colours errors even in a pipe
    return [*prepared.argv, "-NoLogo", "-NoProfile", *arguments], prepared.environment | trust | plain


def _get(api: _Api, path: str) -> Any:
    """Return the JSON document at `path`. Raises Failure."""
    import ssl
    from urllib import request

    url = f"{api.url}/{path}"
    try:
        handlers: list[request.BaseHandler] = [request.ProxyHandler({})]
        if api.ca_file:
            handlers.append(request.HTTPSHandler(context=ssl.create_default_context(cafile=api.ca_file)))
        query = request.Request(url)
        query.add_unredirected_header("Authorization", f"Bearer {api.token}")
        with request.build_opener(*handlers).open(query, timeout=60) as response:
            return json.load(response)
    except (OSError, ValueError) as error:
        remedy = "check --api and HVC_TOKEN, and that the lab is running"
        raise Failure(Exit.UNREACHABLE, f"cannot read {url}: {error}", remedy) from None
