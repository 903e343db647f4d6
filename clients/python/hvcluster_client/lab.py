"""`Lab` and `AsyncLab`: the API calls, plus methods that start a lab, wait for it and reset it."""

import asyncio
import contextlib
import os
import subprocess
import time
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from pathlib import Path
from typing import Final, Self, TypedDict, Unpack

from . import credentials, powershell
from .connection import AsyncConnection, Connection
from .errors import LabError, LabTimeoutError, NotFoundError
from .lab_file import Vms, Witness
from .models import ActionResult, ClusterStatus, Group, Node
from .process import LabProcess
from .runs import LabRun, following, following_async
from .timeline import format_timeline

DEFAULT_ADDRESS: Final = "http://127.0.0.1:8088"
"""The default address of `hvc console`, `hvc up --console` and the compose project."""
POLL_INTERVAL_S: Final = 0.1
WAIT_TIMEOUT_S: Final = 30.0
WATCH_TIMEOUT_S: Final = 600.0
CHAOS_S: Final = 120.0
POWERSHELL_TIMEOUT_S: Final = 120.0
Condition = Callable[[ClusterStatus], object]


class LabOptions(TypedDict, total=False):
    """The options of `Lab.up`. The lab runs ten times as fast as Windows Server.

    Attributes:
        nodes: The number of nodes, named HyperV-1, HyperV-2 and so on. Default: 3.
        vms: The names of the VMs, or their number, for D1, D2 and so on. Default: 1.
        profile: The version of Windows Server, from ws2008r2 to ws2025. Default: ws2012r2.
        witness: disk, file-share, cloud or None. Default: disk.
        name: The cluster's name. Default: TEST.
    """

    nodes: int
    vms: Vms
    profile: str
    witness: Witness | None
    name: str


class Lab(Connection):
    """A running lab. Get one from `Lab.up`, `Lab.attach` or the `cluster` fixture. `with` closes it at the end.

    Each method lists its errors. In addition, any call can raise `RefusedError` if the token is wrong or read-only,
    `NotFoundError` if the lab has stopped, and `LabError` if an argument has the wrong type. If the API stays
    silent, a query raises `LabTimeoutError` after 120 seconds, and an action after 6 hours.

    Attributes:
        api: The base URL of the lab's HTTP API.
    """

    def __init__(self, server: credentials.Server, process: LabProcess | None = None) -> None:
        super().__init__(server)
        self._process = process

    @classmethod
    def up(
        cls,
        file: str | os.PathLike[str] | None = None,
        *,
        timeout: float | None = None,
        trust: bool = False,
        **options: Unpack[LabOptions],
    ) -> Self:
        """Start a lab and wait until it is healthy. It stops on `close`, or when this process exits.

        Args:
            file: A lab file. Without one, `options` describe the lab.
            timeout: Real seconds to wait for a healthy lab. Default: 60, plus the longest `boot_s` of its probes.
            trust: Allow the file's commands, external paths and external addresses, as `hvc up --trust` does.
            **options: See `LabOptions`.

        Returns:
            The new lab.

        Raises:
            NotFoundError: The file does not exist, or hvcluster is not installed.
            RefusedError: The file needs `trust`.
            LabTimeoutError: The lab did not become healthy.
            LabError: The file or the options are invalid (`exit_code` 6), or a port is in use (7).
            TypeError: An option is unknown, or was given together with a file.

        Example:
            >>> with Lab.up(nodes=1, vms=["web", "db"], witness=None) as lab:
            ...     [group.name for group in lab.groups()]
            ['db', 'web']
        """
        process = LabProcess(file, timeout, dict(options), trust=trust)
        return cls(process.server, process)

    @classmethod
    def attach(cls, address: str = DEFAULT_ADDRESS, *, token: str | None = None) -> Self:
        """Connect to a running lab. `close` leaves that lab running.

        Args:
            address: The address or the login link of the lab's console.
            token: The API token. Default: the one in the link, HVC_TOKEN, or that of your own console.

        Returns:
            A connection to the lab.

        Raises:
            UnreachableError: Nothing responds at the address.
            RefusedError: The token is missing or wrong.
            NotFoundError: The console has no running lab.
            LabError: The server is not hvcluster's.
            OSError: The file that HVC_CA_FILE names cannot be read.

        Example:
            >>> with Lab.attach(cluster.api) as lab:
            ...     lab.status().cluster
            'TEST'
        """
        lab = cls(credentials.find(address, token))
        try:
            lab.status()
        except BaseException:
            lab.close()
            raise
        return lab

    @property
    def state_dir(self) -> Path | None:
        """The folder with the lab's data and logs, deleted when the lab stops. None for an attached lab."""
        return None if self._process is None else self._process.state_dir

    def vm(self, name: str) -> Group:
        """Look up a VM or another role.

        Args:
            name: Its name (case-insensitive).

        Returns:
            The group as it is now.

        Raises:
            NotFoundError: The lab has no such group, or no node responds.
            UnreachableError: The API does not respond.

        Example:
            >>> vm = cluster.vm("d1")
            >>> vm.name, vm.state, vm.owner
            ('D1', 'ONLINE', 'HyperV-1')
        """
        return _find("VM", name, self.groups())

    def endpoint(self, name: str, port: int) -> tuple[str, int]:
        """Look up the address at which clients reach a port of a real VM's guest. A failover does not change it.

        A connection succeeds even before the guest listens, so wait for a reply in your application's protocol.

        Args:
            name: The VM's name (case-insensitive).
            port: One of the VM's `ports` in the lab file.

        Returns:
            The host and the port to connect to.

        Raises:
            NotFoundError: The lab has no such VM, the VM has no such port, or the VM has never started.
            UnreachableError: The API does not respond.

        Example:
            >>> host, port = cluster.endpoint("DB", 5432)  # doctest: +SKIP
        """
        return _endpoint(self.vm(name), port)

    def node(self, name: str) -> Node:
        """Look up a node.

        Args:
            name: Its name (case-insensitive).

        Returns:
            The node as it is now.

        Raises:
            NotFoundError: The lab has no such node.
            UnreachableError: The API does not respond.

        Example:
            >>> cluster.node("HyperV-2").state
            'UP'
        """
        return _find("node", name, self.nodes())

    def wait_until(
        self, condition: Condition, what: str = "the condition", *, timeout: float = WAIT_TIMEOUT_S
    ) -> ClusterStatus:
        """Poll the lab's status until a condition is true.

        Args:
            condition: A function that takes a `ClusterStatus`. It is called at least once.
            what: What you wait for, for the message of a timeout.
            timeout: Real seconds to wait, regardless of the lab's time scale.

        Returns:
            The first status for which the condition was true.

        Raises:
            LabTimeoutError: The condition is still false. The message lists the lab's problems.
            UnreachableError: The API does not respond.

        Example:
            >>> result = cluster.kill("HyperV-3")
            >>> status = cluster.wait_until(lambda status: status.nodes[2].state == "DOWN", "HyperV-3 to be down")
            >>> status.healthy
            False
        """
        return next(status for status in self._poll(what, timeout) if condition(status))

    def wait_until_healthy(self, *, timeout: float = WAIT_TIMEOUT_S) -> ClusterStatus:
        """Wait until every process is running, every node is up and every VM that should be online is served.

        Args:
            timeout: Real seconds to wait, regardless of the lab's time scale.

        Returns:
            The first healthy status.

        Raises:
            LabTimeoutError: The lab is still not healthy. The message lists its problems.
            UnreachableError: The API does not respond.

        Example:
            >>> result = cluster.restart("HyperV-3")
            >>> cluster.wait_until_healthy().nodes[2].state
            'UP'
        """
        return self.wait_until(lambda status: status.healthy, "a healthy lab", timeout=timeout)

    def wait_until_online(self, name: str, *, not_on: str | None = None, timeout: float = WAIT_TIMEOUT_S) -> Group:
        """Wait until a VM or role is online and served: a request that needs its disk completes.

        A killed or frozen owner serves nobody, so the call waits for the failover. A VM with an image must also
        pass its readiness probe. Without one, the `readiness` of the result is "running, not verified".

        Args:
            name: The VM's name (case-insensitive).
            not_on: A node that does not count. An owner that was only cut off keeps running the VM for a while; name
                it here to wait for the failover.
            timeout: Real seconds to wait, regardless of the lab's time scale.

        Returns:
            The VM as it is now, with its new `owner`.

        Raises:
            NotFoundError: The lab has no such VM, or no node `not_on`.
            LabTimeoutError: The VM is still down. The message lists the lab's problems.
            UnreachableError: The API does not respond.

        Example:
            >>> result = cluster.kill("HyperV-1")
            >>> cluster.wait_until_online("D1").owner in ("HyperV-2", "HyperV-3")
            True
        """
        return _find("VM", name, self.wait_until(*_is_online(name, not_on), timeout=timeout).groups)

    def reset(self, *, timeout: float = WAIT_TIMEOUT_S) -> ClusterStatus:
        """Restart processes, heal links, bring back nodes, VMs and the witness, and wait until the lab is healthy.

        VMs stay on their current nodes. Changed settings, such as node weights, are not restored, and a full volume or
        a damaged disk is not repaired.

        Args:
            timeout: Real seconds to wait for quorum, and then again for a healthy lab.

        Returns:
            The status afterwards.

        Raises:
            RefusedError: The cluster refused to bring back a node or a group.
            LabTimeoutError: The lab did not recover. The message lists its problems.
            UnreachableError: The API does not respond.

        Example:
            >>> result = cluster.kill("HyperV-3")
            >>> cluster.reset().nodes[2].state
            'UP'
        """
        self.reset_lab(timeout)
        return self.status()

    def drain(self, name: str, *, force: bool = False, to: str | None = None) -> ActionResult:
        """Pause a node and wait until its VMs are online on other nodes. Undo it with `resume`.

        Args:
            name: A node's name (case-insensitive) or id.
            force: Turn off VMs that cannot move. They boot on another node if one can take them.
            to: The preferred target node.

        Returns:
            What happened.

        Raises:
            NotFoundError: The lab has no such node.
            RefusedError: The cluster has no quorum, `to` is not available, or a VM could not move.
            LabTimeoutError: The drain did not end in time.
            UnreachableError: The API does not respond, or the cluster lost quorum during the drain.

        Example:
            >>> result = cluster.drain("HyperV-1", to="HyperV-3")
            >>> cluster.vm("D1").owner
            'HyperV-3'
        """
        return self.pause(name, drain=True, force=force, to=to)

    @contextlib.contextmanager
    def watch(
        self, *, max_downtime: float | None = None, max_recovery: float | None = None, timeout: float = WATCH_TIMEOUT_S
    ) -> Iterator[LabRun]:
        """Judge the lab while a `with` block causes faults, and raise unless it passes.

        A client uses every VM from before the block until the VMs are served again after it. The checks are those of
        `hvc chaos --watch`. Nothing is repaired. An exception in the block ends the run without a verdict.

        Args:
            max_downtime: The longest gap allowed, in real seconds. Default: 5, only for gaps of unknown cause.
            max_recovery: Real seconds to wait for service after the block. Default: 60; more for slower timers.
            timeout: Real seconds that the block may take, at most 3600. A longer block cannot pass.

        Yields:
            The run. It has its `verdict` after the block.

        Raises:
            RunFailedError: A check failed. The message is the report.
            RunInconclusiveError: Evidence is missing, for example because nothing happened to the lab.
            RefusedError: Another run is active, or something else has stopped this one.
            LabTimeoutError: The lab did not settle before the block.
            UnreachableError: The API or the array does not respond.

        Example:
            >>> with cluster.watch(max_downtime=30) as run:
            ...     result = cluster.kill(cluster.vm("D1").owner)
            >>> run.verdict.outcome, run.verdict.faults[0].kind
            ('passed', 'kill')
        """
        __tracebackhide__ = True
        started = self.start_watch(max_downtime_s=max_downtime, max_recovery_s=max_recovery, timeout_s=timeout)
        with following(self, started.id) as run:
            yield run
            self.stop_run(run.id)

    def chaos(
        self,
        seconds: float = CHAOS_S,
        *,
        seed: int | None = None,
        kinds: Sequence[str] = (),
        targets: Sequence[str] = (),
        risky: bool = False,
        overlap: int = 1,
        max_downtime: float | None = None,
        max_recovery: float | None = None,
    ) -> LabRun:
        """Inject and repair random faults as `hvc chaos` does, and raise unless the lab passes.

        Args:
            seconds: Start no new fault after these real seconds, at most 3600. There is always one fault.
            seed: Determines the faults. Default: a random one, which the report names.
            kinds: Inject only these kinds of fault; see `hvc chaos --list`.
            targets: Attack only these parts of the lab.
            risky: Also take away the array or a majority of the votes.
            overlap: With `risky`: up to this many faults at once.
            max_downtime: The longest gap allowed, in real seconds.
            max_recovery: Real seconds to wait for a healthy lab after a repair. Default: 60; more for slower timers.

        Returns:
            The run, with its `verdict`.

        Raises:
            RunFailedError: A check failed. The message is the report.
            RunInconclusiveError: Evidence is missing, or another caller stopped the run early.
            NotFoundError: A kind or target is unknown.
            RefusedError: Another run is active.
            LabTimeoutError: The lab did not become healthy before the first fault.
            UnreachableError: The API does not respond.
            LabError: No fault matches the arguments, they need `risky`, or the run was cancelled.

        Example:
            >>> run = cluster.chaos(seconds=1, seed=7)
            >>> run.verdict.outcome, run.verdict.faults[0].kind
            ('passed', 'kill')
        """
        __tracebackhide__ = True
        started = self.start_chaos(
            seconds,
            seed=seed,
            kinds=kinds,
            targets=targets,
            risky=risky,
            overlap=overlap,
            max_downtime_s=max_downtime,
            max_recovery_s=max_recovery,
        )
        with following(self, started.id) as run:
            return run

    def timeline(self, since_us: int = 0) -> str:
        """Describe the lab's state and its recent history, for people to read.

        Args:
            since_us: Leave out facts up to this time, in microseconds since 1970.

        Returns:
            The lab's problems, a line for each group, and the newest 80 facts.

        Raises:
            UnreachableError: The API does not respond.

        Example:
            >>> result = cluster.kill("HyperV-3")
            >>> "HyperV-3 is dead" in cluster.timeline()
            True
        """
        return format_timeline(self.status(), self.facts(since=since_us), since_us)

    def run_powershell(
        self,
        script: str | os.PathLike[str],
        *arguments: str,
        node: str | None = None,
        input: str = "",
        timeout: float = POWERSHELL_TIMEOUT_S,
    ) -> subprocess.CompletedProcess[str]:
        """Run a script or a command in PowerShell 7, with the FailoverClusters and Hyper-V modules of this lab.

        Args:
            script: The path of a .ps1 file, or a command.
            *arguments: The script's arguments.
            node: The node on which it runs. Default: the first node that is running.
            input: The text of its standard input.
            timeout: Real seconds after which PowerShell is killed.

        Returns:
            Its `returncode`, `stdout` and `stderr`. A script that fails raises nothing. If PowerShell is not installed,
            the status is 3 and `stderr` says how to install it.

        Raises:
            NotFoundError: hvcluster is not installed.
            LabTimeoutError: The script is still running. The message has its last output.

        Example:
            >>> cluster.run_powershell("(Get-ClusterGroup D1).OwnerNode.Name").stdout.strip()
            'HyperV-1'
        """
        return powershell.run(self.server, self.state_dir, script, arguments, node=node, input=input, timeout=timeout)

    def close(self) -> None:
        """Close the connection. A lab started by `up` is stopped and its files are deleted.

        Example:
            >>> lab = Lab.up(nodes=1, vms=0, witness=None)
            >>> folder = lab.state_dir
            >>> lab.close()
            >>> folder.exists()
            False
        """
        self._http.close()
        if self._process is not None:
            self._process.stop()
            self._process = None

    def _poll(self, what: str, timeout: float) -> Iterator[ClusterStatus]:
        deadline = time.monotonic() + timeout
        while True:
            yield (status := self.status())
            if time.monotonic() >= deadline:
                raise _timed_out(what, timeout, status, self._console_tails(status))
            time.sleep(POLL_INTERVAL_S)

    def _console_tails(self, status: ClusterStatus) -> str:
        """Return the last console lines of the guests that are not ready, which only a failed `wait` reports."""
        try:
            if vms := _not_ready(status):
                self.wait(vms, timeout_s=0)
        except LabError as error:
            return error.detail.partition("\n")[2]
        return ""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exc_info: object) -> None:
        self.close()


class AsyncLab(AsyncConnection):
    """The asyncio version of `Lab`. It has the same methods, as coroutines; use `async for` with `follow`.

    Example:
        >>> async def owner_of(vm):
        ...     async with await AsyncLab.attach(cluster.api) as lab:
        ...         return (await lab.wait_until_online(vm)).owner
        >>> asyncio.run(owner_of("D1"))
        'HyperV-1'
    """

    def __init__(self, server: credentials.Server, process: LabProcess | None = None) -> None:
        super().__init__(server)
        self._process = process

    @classmethod
    async def up(
        cls,
        file: str | os.PathLike[str] | None = None,
        *,
        timeout: float | None = None,
        trust: bool = False,
        **options: Unpack[LabOptions],
    ) -> Self:
        """See `Lab.up`."""
        process = await asyncio.to_thread(LabProcess, file, timeout, dict(options), trust=trust)
        return cls(process.server, process)

    @classmethod
    async def attach(cls, address: str = DEFAULT_ADDRESS, *, token: str | None = None) -> Self:
        """See `Lab.attach`."""
        lab = cls(await asyncio.to_thread(credentials.find, address, token))
        try:
            await lab.status()
        except BaseException:
            await lab.close()
            raise
        return lab

    @property
    def state_dir(self) -> Path | None:
        """See `Lab.state_dir`."""
        return None if self._process is None else self._process.state_dir

    async def vm(self, name: str) -> Group:
        """See `Lab.vm`."""
        return _find("VM", name, await self.groups())

    async def endpoint(self, name: str, port: int) -> tuple[str, int]:
        """See `Lab.endpoint`."""
        return _endpoint(await self.vm(name), port)

    async def node(self, name: str) -> Node:
        """See `Lab.node`."""
        return _find("node", name, await self.nodes())

    async def wait_until(
        self, condition: Condition, what: str = "the condition", *, timeout: float = WAIT_TIMEOUT_S
    ) -> ClusterStatus:
        """See `Lab.wait_until`."""
        return await anext(status async for status in self._poll(what, timeout) if condition(status))

    async def wait_until_healthy(self, *, timeout: float = WAIT_TIMEOUT_S) -> ClusterStatus:
        """See `Lab.wait_until_healthy`."""
        return await self.wait_until(lambda status: status.healthy, "a healthy lab", timeout=timeout)

    async def wait_until_online(
        self, name: str, *, not_on: str | None = None, timeout: float = WAIT_TIMEOUT_S
    ) -> Group:
        """See `Lab.wait_until_online`."""
        return _find("VM", name, (await self.wait_until(*_is_online(name, not_on), timeout=timeout)).groups)

    async def reset(self, *, timeout: float = WAIT_TIMEOUT_S) -> ClusterStatus:
        """See `Lab.reset`."""
        await self.reset_lab(timeout)
        return await self.status()

    async def drain(self, name: str, *, force: bool = False, to: str | None = None) -> ActionResult:
        """See `Lab.drain`."""
        return await self.pause(name, drain=True, force=force, to=to)

    @contextlib.asynccontextmanager
    async def watch(
        self, *, max_downtime: float | None = None, max_recovery: float | None = None, timeout: float = WATCH_TIMEOUT_S
    ) -> AsyncIterator[LabRun]:
        """See `Lab.watch`, and use `async with`."""
        started = await self.start_watch(max_downtime_s=max_downtime, max_recovery_s=max_recovery, timeout_s=timeout)
        async with following_async(self, started.id) as run:
            yield run
            await self.stop_run(run.id)

    async def chaos(
        self,
        seconds: float = CHAOS_S,
        *,
        seed: int | None = None,
        kinds: Sequence[str] = (),
        targets: Sequence[str] = (),
        risky: bool = False,
        overlap: int = 1,
        max_downtime: float | None = None,
        max_recovery: float | None = None,
    ) -> LabRun:
        """See `Lab.chaos`."""
        started = await self.start_chaos(
            seconds,
            seed=seed,
            kinds=kinds,
            targets=targets,
            risky=risky,
            overlap=overlap,
            max_downtime_s=max_downtime,
            max_recovery_s=max_recovery,
        )
        async with following_async(self, started.id) as run:
            return run

    async def timeline(self, since_us: int = 0) -> str:
        """See `Lab.timeline`."""
        return format_timeline(await self.status(), await self.facts(since=since_us), since_us)

    async def run_powershell(
        self,
        script: str | os.PathLike[str],
        *arguments: str,
        node: str | None = None,
        input: str = "",
        timeout: float = POWERSHELL_TIMEOUT_S,
    ) -> subprocess.CompletedProcess[str]:
        """See `Lab.run_powershell`."""
        return await asyncio.to_thread(
            powershell.run, self.server, self.state_dir, script, arguments, node=node, input=input, timeout=timeout
        )

    async def close(self) -> None:
        """See `Lab.close`."""
        await self._http.aclose()
        if self._process is not None:
            await asyncio.to_thread(self._process.stop)
            self._process = None

    async def _poll(self, what: str, timeout: float) -> AsyncIterator[ClusterStatus]:
        deadline = time.monotonic() + timeout
        while True:
            yield (status := await self.status())
            if time.monotonic() >= deadline:
                raise _timed_out(what, timeout, status, await self._console_tails(status))
            await asyncio.sleep(POLL_INTERVAL_S)

    async def _console_tails(self, status: ClusterStatus) -> str:
        """Return the last console lines of the guests that are not ready, which only a failed `wait` reports."""
        try:
            if vms := _not_ready(status):
                await self.wait(vms, timeout_s=0)
        except LabError as error:
            return error.detail.partition("\n")[2]
        return ""

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exc_info: object) -> None:
        await self.close()


def _find[Named: (Group, Node)](kind: str, name: str, items: Sequence[Named]) -> Named:
    for item in items:
        if item.name.lower() == name.lower():
            return item
    names = ", ".join(item.name for item in items)
    remedy = f"the lab has {names}" if items else "the lab has none, or no node is running"
    raise NotFoundError(f"there is no {kind} '{name}'", remedy)


def _endpoint(vm: Group, port: int) -> tuple[str, int]:
    if str(port) not in vm.ports:
        remedy = f"its ports are {', '.join(vm.ports)}" if vm.ports else "list it in the VM's `ports`, and start the VM"
        raise NotFoundError(f"port {port} of {vm.name} has no address", remedy)
    host, _, number = vm.ports[str(port)].rpartition(":")
    return host.strip("[]"), int(number)


def _is_online(name: str, not_on: str | None) -> tuple[Condition, str]:
    """Return the condition that `wait_until_online` waits for, and a description of that condition."""

    def condition(status: ClusterStatus) -> bool:
        if status.quorum is None or not status.quorum.held:
            return False
        group = _find("VM", name, status.groups)
        if group.state != "ONLINE" or group.owner is None or group.readiness == "not ready":
            return False
        if not_on is not None and _find("node", not_on, status.nodes).name == group.owner:
            return False
        return group.served and group.name in _find("node", group.owner, status.nodes).vms

    return condition, f"{name} to come online" + (f" on a node other than {not_on}" if not_on else "")


def _not_ready(status: ClusterStatus) -> list[str]:
    return [group.name for group in status.groups if group.readiness == "not ready"]


def _timed_out(what: str, timeout: float, status: ClusterStatus, console_tails: str) -> LabTimeoutError:
    problems = list(status.problems)
    problems += [f"{group.name} was taken offline" for group in status.groups if not group.desired_online]
    problems += [f"{group.name} was paused" for group in status.groups if group.paused]
    quorum = status.quorum
    if quorum is not None and quorum.held and quorum.mode != "NodeMajority" and quorum.witness_holder is None:
        problems.append("the witness is offline")
    detail = f"timed out after {timeout:g} s waiting for {what}: {'; '.join(problems) or 'the lab is healthy'}"
    if console_tails:
        detail += f"\n{console_tails}"
    return LabTimeoutError(detail, "see `timeline()`, or raise `timeout`")
