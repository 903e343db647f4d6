"""Debian's cloud-init in a real VM. The test downloads the system that docs/reference/real-vm-hardware.md describes."""

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path
from urllib.request import urlopen

import pytest

from model.errors import Exit
from tests.programs import IMAGE_BUILDER
from tests.support.hvc import Hvc
from tests.support.timing import REAL_VM_DETECTION_S, patient

TIMEOUT_S = 900
pytestmark = [
    pytest.mark.system,
    pytest.mark.nightly,
    pytest.mark.timeout(3 * TIMEOUT_S),
    pytest.mark.needs(*IMAGE_BUILDER),
]

PACKAGES = "systemd-sysv,udev,dbus,kmod,cloud-init"
LAB = """
cluster = { name = "CLOUD", timing = "lab" }
node = [{ name = "HV-1" }, { name = "HV-2" }]
lun = [{ id = 1, size = "16 MiB" }, { id = 2, size = "4 GiB" }]
witness = { lun = 1 }
volume = [{ name = "Volume1", lun = 2 }]

[[vm]]
name = "Web 1"
volume = "Volume1"
owner = "HV-1"
image = "debian.vhdx"
memory = "512 MiB"
ports = [80]
readiness = { http = "/", boot_s = 800 }
user_data = '''
#cloud-config
locale: "false"  # generating one is slow without KVM
write_files:
  - path: /etc/systemd/system/web.service
    content: |
      [Unit]
      After=cloud-final.service
      [Service]
      ExecStartPre=/bin/sync
      ExecStart=/usr/bin/python3 -m http.server --directory /srv 80
bootcmd:
  - echo boot >> /srv/index.html
runcmd:
  - echo "configured $(hostname)" >> /srv/index.html
  - systemctl add-wants cloud-init.target web
  - systemctl start --no-block web
'''
"""


@pytest.fixture
def hvc(tmp_path: Path) -> Iterator[Hvc]:
    hvc = Hvc(tmp_path)
    yield hvc
    hvc("down", "--purge")


def succeed(hvc: Hvc, *arguments: str) -> str:
    done = hvc(*arguments, timeout=TIMEOUT_S)
    assert done.returncode == Exit.OK, done.stderr
    return done.stdout


def served_lines(hvc: Hvc) -> list[bytes]:
    (vm,) = json.loads(succeed(hvc, "status", "--json"))["groups"]
    with urlopen(f"http://{vm['ports']['80']}/", timeout=60) as response:
        return list(response.read().splitlines())


def test_cloud_init_applies_the_user_data_once_and_not_again_after_a_failover(hvc: Hvc) -> None:
    download = ["mmdebstrap", "--variant=minbase", f"--include={PACKAGES}", "bookworm", "debian.tar"]
    subprocess.run(download, cwd=hvc.folder, timeout=TIMEOUT_S, check=True)
    succeed(hvc, "vhd", "build", "debian.tar", "debian.vhdx", "--system")
    (hvc.folder / "lab.toml").write_text(patient(LAB, REAL_VM_DETECTION_S))
    succeed(hvc, "up", "--trust", "lab.toml")
    assert served_lines(hvc) == [b"boot", b"configured web-1"]

    succeed(hvc, "kill", "HV-1")
    succeed(hvc, "wait", "Web 1")
    assert served_lines(hvc) == [b"boot", b"configured web-1", b"boot"]
