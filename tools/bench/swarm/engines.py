"""Several Docker engines on this machine, each of which behaves like a machine of its own. Needs Linux and root.

    this program --veth-- bridge --veth-- engine-1, engine-2, ...

An engine has its own network, process, mount, host name and time namespaces. Its monotonic clock differs from those of
the others, but all share the kernel and the wall clock. Its volumes are on a disk image, which loses unflushed writes
when the engine is killed. The bridge has a namespace too, so this machine's firewall is neither used nor changed.

The namespaces have no names, so they end with their processes, and those end with this program. Even SIGKILL leaves
only the temporary folder and empty control groups.
"""

import asyncio
import contextlib
import os
import signal
import subprocess
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping
from pathlib import Path
from typing import Final

import psutil

from model.errors import Exit, Failure
from orchestrator.driver.compose import docker
from tools.bench.harness import Unavailable, require

WAIT_S: Final = 120.0
POLL_S: Final = 0.25
CGROUPS: Final = Path("/sys/fs/cgroup")
CGROUP_PARENT: Final = "docker"
"""The control group of ordinary containers, whose CPU weight `.ci/run` raises."""
VOLUMES_BYTES: Final = 64 << 30
"""The size of an engine's disk image, which is sparse."""
_PROGRAMS: Final = {
    "docker": "docker.io",
    "dockerd": "docker.io",
    "ip": "iproute2",
    "nft": "nftables",
    "mkfs.ext4": "e2fsprogs",
    "unshare": "util-linux",
}
# A new /run hides the sockets of this machine's engine. A new /sys shows the namespace's network interfaces. Unless
# its data is on a shared mount, dockerd mounts it again, which would hide the disk image. The shell stays as process 1,
# which reaps orphans.
_BOOT: Final = """
hostname "$1"
mount -t tmpfs tmpfs /run
mkdir /run/cgroup
mount --rbind /sys/fs/cgroup /run/cgroup
mount -t sysfs sysfs /sys
mount --move /run/cgroup /sys/fs/cgroup
mkdir -p data/volumes
mount --bind --make-shared data data
mount -o loop,commit=3600,noinit_itable volumes.img data/volumes
ip link set lo up
ip address add "$2/24" dev lan
ip link set lan up
echo {} >/run/daemon.json
dockerd --config-file=/run/daemon.json --data-root="$PWD/data" --host="unix://$PWD/docker.sock" \\
    --exec-opt=native.cgroupdriver=cgroupfs --cgroup-parent="$3"
exit
"""


def require_support() -> None:
    """Raise Unavailable unless engines can be started here."""
    if os.geteuid():
        raise Unavailable("needs root, to start Docker engines in network namespaces; use sudo")
    require(_PROGRAMS)
    trial = "ip link add trial type vxlan id 1 dstport 4789 && losetup --find"
    done = subprocess.run(["unshare", "--net", "--time", "sh", "-c", trial], capture_output=True, check=False)
    if done.returncode:
        text = " ".join(done.stderr.decode(errors="replace").split())
        raise Unavailable(f"needs a kernel with network and time namespaces, VXLAN and loop devices: {text}")


async def until(condition: Callable[[], Awaitable[object]], goal: str) -> None:
    """Poll until `condition` returns a true value instead of raising Failure. Raises Failure TIMEOUT."""
    last = ""
    try:
        async with asyncio.timeout(WAIT_S):
            while True:
                try:
                    if await condition():
                        return
                except Failure as error:
                    last = f": {error.text}"
                await asyncio.sleep(POLL_S)
    except TimeoutError:
        raise Failure(Exit.TIMEOUT, f"timed out after {WAIT_S:g} s waiting for {goal}{last}") from None


def _run(*command: str) -> None:
    """Run a short command to its end, so that a cancellation cannot leave it half done. Raises Failure."""
    done = subprocess.run(command, capture_output=True, timeout=WAIT_S, check=False, start_new_session=True)
    if done.returncode:
        raise Failure(Exit.REFUSED, f"{' '.join(command)}: {done.stderr.decode(errors='replace').strip()}")


class _Namespaces:
    """A shell in new network and process namespaces, which runs `script` after `proceed`."""

    def __init__(self, folder: Path, script: str, *arguments: str, options: Iterable[str] = ()) -> None:
        unshare = ("unshare", "--net", "--pid", "--fork", "--kill-child", "--mount-proc", *options)
        shell = ("sh", "-ec", f"echo; exec >&2; read _\n{script}", "sh", *arguments)
        with (folder / "output.log").open("ab") as log:
            self._process = subprocess.Popen(
                ("setpriv", "--pdeathsig", "KILL", *unshare, *shell),
                cwd=folder,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
                bufsize=0,
                start_new_session=True,  # Ctrl-C is for this program, which then cleans up in order
            )
        assert self._process.stdout is not None
        if not self._process.stdout.readline():
            self._process.communicate()
            raise Failure(Exit.REFUSED, f"cannot create namespaces: {_last_lines(folder)}")
        self.pid = psutil.Process(self._process.pid).children()[0].pid

    @property
    def is_running(self) -> bool:
        return self._process.poll() is None

    def proceed(self) -> None:
        assert self._process.stdin is not None
        self._process.stdin.write(b"\n")

    def run(self, *command: str) -> None:
        """Run a command in the network namespace. Raises Failure."""
        _run("nsenter", f"--target={self.pid}", "--net", *command)

    def wait(self) -> None:
        """Wait until all processes are gone."""
        self._process.wait(WAIT_S)

    def kill(self) -> None:
        """Kill process 1, which makes the kernel kill all others, and wait until they are gone."""
        if self.is_running:
            with contextlib.suppress(ProcessLookupError):
                os.kill(self.pid, signal.SIGKILL)
        self._process.communicate(timeout=WAIT_S)


def _last_lines(folder: Path) -> str:
    return "\n".join((folder / "output.log").read_text(encoding="utf-8", errors="replace").splitlines()[-5:])


class SwarmEngine:
    """One Docker engine. Its methods raise Failure."""

    def __init__(self, number: int, folder: Path, lan: _Namespaces, subnet: str, cgroup: str) -> None:
        self.name, self.address = f"engine-{number}", f"{subnet}.{number}"
        self.folder = folder / self.name
        self.host = f"unix://{self.folder}/docker.sock"
        self._number, self._lan, self._cgroup = number, lan, f"{cgroup}/{self.name}"
        self._namespaces: _Namespaces | None = None
        self._starts = 0
        self.folder.mkdir()
        with (self.folder / "volumes.img").open("wb") as image:
            image.truncate(VOLUMES_BYTES)
        _run("mkfs.ext4", "-q", "-N", "65536", "-J", "size=32", "-E", "lazy_journal_init", image.name)

    async def docker(self, *arguments: str, variables: Mapping[str, str] | None = None) -> str:
        """Run `docker` against this engine, and return its output."""
        target = {"DOCKER_HOST": self.host, "DOCKER_CONTEXT": "", "DOCKER_TLS": "", "DOCKER_TLS_VERIFY": ""}
        return (await docker(*arguments, limit_s=3 * WAIT_S, variables={**(variables or {}), **target})).strip()

    async def start(self) -> None:
        """Start the engine with the data that it had, and wait until it replies."""
        self._starts += 1
        clock = f"--monotonic={self._number * 1_000_000 // self._starts}"  # a restart sets the clock back
        arguments = (self.name, self.address, f"/{self._cgroup}")
        self._namespaces = namespaces = _Namespaces(self.folder, _BOOT, *arguments, options=("--uts", "--time", clock))
        mac = f"02:00:00:00:00:{self._number:02x}"
        self._lan.run(
            *("ip", "link", "add", self.name, "up", "master", "bridge", "type", "veth"),
            *("peer", "name", "lan", "address", mac, "netns", str(namespaces.pid)),
        )
        namespaces.proceed()

        async def replies_or_ended() -> object:
            return not namespaces.is_running or await self.docker("version")

        await until(replies_or_ended, f"{self.name} to start")
        if not namespaces.is_running:
            raise Failure(Exit.FAILED, f"{self.name} did not start:\n{_last_lines(self.folder)}")

    async def kill(self) -> None:
        """Cut the power: no packet leaves the engine any more, its volumes lose unflushed writes, and it ends."""
        assert self._namespaces is not None
        self._lan.run("ip", "link", "delete", self.name)
        image, unflushed = self.folder / "volumes.img", self.folder / "without-cache.img"
        mounted = os.open(f"/proc/{self._namespaces.pid}/root{self.folder}/data/volumes", os.O_RDONLY)
        try:  # unmounting flushes, and the open directory delays that until the image is copied
            if os.fstat(mounted).st_dev == image.stat().st_dev:
                raise Failure(Exit.FAILED, f"the volumes of {self.name} are not on its disk image")
            os.kill(self._namespaces.pid, signal.SIGKILL)
            await asyncio.to_thread(self._namespaces.wait)
            self.end()
            _run("cp", "--sparse=always", str(image), str(unflushed))
        finally:
            os.close(mounted)
        unflushed.replace(image)

    def end(self) -> None:
        """End all processes of the engine, and remove the control groups of its containers."""
        for state in CGROUPS.glob(f"freezer/{self._cgroup}/*/freezer.state"):
            state.write_text("THAWED")  # with cgroup v1, a paused container cannot be killed
        if self._namespaces is not None:
            self._namespaces.kill()
            self._namespaces = None
        _remove_cgroup(self._cgroup)

    def partition(self, others: Iterable[SwarmEngine]) -> None:
        """Drop all packets to and from other engines. This program still reaches the engine."""
        assert self._namespaces is not None
        peers = f"{{ {', '.join(other.address for other in others)} }}"
        inbound = f"chain in {{ type filter hook prerouting priority raw; ip saddr {peers} drop; }}"
        outbound = f"chain out {{ type filter hook postrouting priority raw; ip daddr {peers} drop; }}"
        self._namespaces.run("nft", f"table ip partition {{ {inbound}; {outbound}; }}")

    def heal(self) -> None:
        """End the partition."""
        assert self._namespaces is not None
        self._namespaces.run("nft", "delete table ip partition")


def _remove_cgroup(name: str) -> None:
    for top in (*CGROUPS.glob(name), *CGROUPS.glob(f"*/{name}")):
        for folder, _, _ in os.walk(top, topdown=False):
            Path(folder).rmdir()


def _connect(lan: _Namespaces) -> tuple[str, str]:
    """Connect this machine to the bridge. Return its interface, and the first three numbers of the subnet."""
    taken = psutil.net_if_stats()
    number = next(octet for octet in range(256) if f"hvc-swarm-{octet}" not in taken)
    link, subnet = f"hvc-swarm-{number}", f"198.18.{number}"  # reserved for benchmarks by RFC 2544
    _run("ip", "link", "add", link, "up", "type", "veth", "peer", "name", "client", "netns", str(lan.pid))
    _run("ip", "address", "add", f"{subnet}.254/24", "dev", link)
    lan.run("ip", "link", "set", "client", "up", "master", "bridge")
    return link, subnet


@contextlib.asynccontextmanager
async def running(count: int, folder: Path) -> AsyncIterator[list[SwarmEngine]]:
    """Run a swarm of `count` engines with their files in the new directory `folder`. The last one is the manager."""
    folder.mkdir()
    cgroup = f"{CGROUP_PARENT}/hvc-swarm-{os.getpid()}"
    with contextlib.ExitStack() as cleanup:  # nothing in it awaits, so a cancellation cannot interrupt it
        cleanup.callback(_remove_cgroup, cgroup)
        lan = _Namespaces(folder, "")
        cleanup.callback(lan.kill)
        lan.run("ip", "link", "add", "bridge", "up", "type", "bridge")
        link, subnet = _connect(lan)
        cleanup.callback(_run, "ip", "link", "delete", link)
        engines = [SwarmEngine(number, folder.resolve(), lan, subnet, cgroup) for number in range(1, count + 1)]
        for engine in engines:
            cleanup.callback(engine.end)
            await engine.start()
        *workers, manager = engines
        await manager.docker("swarm", "init", "--advertise-addr", manager.address)
        token = await manager.docker("swarm", "join-token", "--quiet", "worker")
        for engine in workers:
            await engine.docker("swarm", "join", "--token", token, f"{manager.address}:2377")
        yield engines
