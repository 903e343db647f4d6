"""`hvc status --check` agrees with what a client of the VM gets."""

import re
from pathlib import Path

import httpx2
import pytest

from model.errors import Exit
from tests.support.hvc import Hvc

pytestmark = pytest.mark.system

PATIENT_LAB = """
cluster = { name = "PATIENT", profile = "ws2012r2" }
properties = { path_loss_grace_ms = 600000, guest_disk_timeout_ms = 600000 }
node = [{ name = "H1" }, { name = "H2" }, { name = "H3" }]
lun = [{ id = 2, size = "16 MiB" }]
vm = [{ name = "D1", lun = 2, owner = "H1", boot_delay_ms = 100 }]
"""


def test_check_fails_while_an_online_vm_cannot_write(tmp_path: Path) -> None:
    """The host gets no replies from the array, and waits ten minutes before it fails the VM."""
    (tmp_path / "lab.toml").write_text(PATIENT_LAB)
    hvc = Hvc(tmp_path)
    try:
        assert hvc("up").returncode == Exit.OK
        address = re.findall(r"127\.0\.0\.1:\d+", hvc("get", "vm", "D1", "--json").stdout)[0]
        with httpx2.Client(base_url=f"http://{address}", trust_env=False) as client:
            client.post("/append", content="before", timeout=30).raise_for_status()
            assert hvc("cut", "H1", "array", "--way", "in").returncode == Exit.OK
            with pytest.raises(httpx2.TimeoutException):
                client.post("/append", content="after", timeout=3)
        check = hvc("status", "--check")
    finally:
        hvc("down", "--purge")
    assert check.returncode == Exit.FAILED
    assert re.search(r"D1 .*not serv", check.stdout), check.stdout
