"""The guest cluster in examples/etcd, on processes and in containers. HVC_CHAOS_MINUTES shortens the faults."""

import http.client
import json
import os
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import NamedTuple

import pytest

from runtime.process import ports
from tests.docker import engine
from tests.programs import IMAGE_BUILDER
from tests.support.hvc import Hvc
from tests.support.waiting import until

TIMEOUT_S = 1800

pytestmark = [
    pytest.mark.system,
    pytest.mark.nightly,
    pytest.mark.timeout(2 * TIMEOUT_S),
    pytest.mark.needs("docker", *IMAGE_BUILDER),
]


class EtcdLab(NamedTuple):
    hvc: Callable[..., str]
    ports: list[int]


@pytest.fixture(params=["processes", "containers"])
def etcd(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[EtcdLab]:
    """Start a copy of the example with its own command, on free ports."""
    folder = shutil.copytree(engine.ROOT / "examples" / "etcd", tmp_path / "etcd")
    text = (folder / "lab.toml").read_text()
    free = ports.free(3)
    for member, port in enumerate(free, 1):
        text = text.replace(f'"1237{member}:', f'"{port}:')
    (folder / "lab.toml").write_text(text)
    where = ("--compose", "--project", f"{engine.PREFIX}-etcd") if request.param == "containers" else ()
    hvc = Hvc(folder, cold=True)
    hvc.environment.pop("HVC_IMAGE", None)  # that of the other tests has no QEMU
    hvc.environment["PATH"] = f"{Path(sys.executable).parent}:{os.environ['PATH']}"

    def succeed(*arguments: str) -> str:
        done = hvc(*arguments, *where, timeout=TIMEOUT_S)
        assert done.returncode == 0, done.stderr + done.stdout
        return done.stdout

    try:
        summary = subprocess.check_output(["sh", folder / "up.sh", *where], env=hvc.environment, timeout=TIMEOUT_S)
        for port in free:
            assert f"127.0.0.1:{port}->2379" in summary.decode()
        yield EtcdLab(succeed, free)
    finally:
        hvc("down", "--purge", *where)


def has_leader(port: int) -> bool:
    """Ask a member, which must reply."""
    with closing(http.client.HTTPConnection(ports.LOOPBACK, port, timeout=60)) as connection:
        connection.request("POST", "/v3/maintenance/status", "{}")
        response = connection.getresponse()
        assert response.status == 200
        return "leader" in json.load(response)


def test_member_behind_a_cut_loses_its_peers_and_chaos_loses_no_write(etcd: EtcdLab) -> None:
    groups = json.loads(etcd.hvc("status", "--json"))["groups"]
    hosts = {group["name"]: group["owner"] for group in groups}
    assert len(set(hosts.values())) == 3
    until(lambda: all(map(has_leader, etcd.ports)))
    etcd.hvc("cut", hosts["etcd1"], f"peers:{hosts['etcd2']}", f"peers:{hosts['etcd3']}")
    until(lambda: not has_leader(etcd.ports[0]))
    until(lambda: all(map(has_leader, etcd.ports[1:])))
    etcd.hvc("heal", hosts["etcd1"])
    etcd.hvc("status", "--wait", "600")

    minutes = os.environ.get("HVC_CHAOS_MINUTES")
    limit = ("--minutes", minutes) if minutes else ()
    application = json.loads(etcd.hvc("chaos", "--client", "client.py", "--json", *limit))["application"]
    assert application["acknowledged"] >= 500
    assert len(application["leaders"]) > 1
