"""A lab whose VMs are the nodes of a guest cluster."""

import json
import time
from typing import Any

from model.errors import Exit
from tests.support.hvc import Hvc, Seen
from tests.support.timing import WAIT_S

POLL_S = 0.5
"""Each `hvc status` is a process. Without a pause, they would fill a core while a VM boots."""
LAB = """[cluster]
name = "HOSTS"
timing = "lab"
[[node]]
name = "HyperV-1"
[[node]]
name = "HyperV-2"
[[lun]]
id = 1
size = "16 MiB"
[[lun]]
id = 2
size = "64 MiB"
[[lun]]
id = 3
size = "64 MiB"
[witness]
lun = 1

[[guest_cluster]]
name = "GUESTS"
timing = "lab"
witness.lun = 10
[[guest_cluster.node]]
name = "G1"
lun = 2
owner = "HyperV-1"
boot_delay_ms = 15000  # a system takes longer to boot than a cluster to fail over
[[guest_cluster.node]]
name = "G2"
lun = 3
owner = "HyperV-2"
boot_delay_ms = 15000  # a system takes longer to boot than a cluster to fail over
[[guest_cluster.lun]]
id = 10
size = "16 MiB"
[[guest_cluster.lun]]
id = 11
size = "16 MiB"
[[guest_cluster.role]]
name = "Orders"
lun = 11
owner = "G1"
boot_delay_ms = 0
"""


class NestedLab:
    """Runs `hvc` against the host lab and the guest lab."""

    def __init__(self, hvc: Hvc) -> None:
        self.hvc = hvc

    def ok(self, lab: str, *arguments: str, timeout: float = 120) -> str:
        done = self.hvc(*arguments, "--lab", lab, timeout=timeout)
        assert done.returncode == Exit.OK, f"{arguments}: {done.stderr}{done.stdout}"
        return done.stdout

    def group(self, lab: str, name: str) -> dict[str, Any]:
        """Return a group's status. Right after a crash no guest node may reply; the fields are then empty."""
        done = self.hvc("status", "--json", "--lab", lab)
        assert done.returncode in (Exit.OK, Exit.UNREACHABLE), done.stderr
        groups = json.loads(done.stdout)["groups"]
        return next(
            (group for group in groups if group["name"] == name), {"owner": "", "state": "", "fencing_token": 0}
        )

    def healthy(self) -> None:
        """Wait until the host cluster and then the guest cluster are healthy."""
        for lab in ("HOSTS", "GUESTS"):
            self.ok(lab, "status", "--wait", "120", timeout=150)

    def until_owned(self, lab: str, name: str, owner: str) -> dict[str, Any]:
        """Wait until a group is online on `owner`."""
        end = time.monotonic() + WAIT_S
        while (group := self.group(lab, name))["owner"] != owner or group["state"] != "ONLINE":
            assert time.monotonic() < end, f"{name} is not online on {owner}: {group}"
            time.sleep(POLL_S)
        return group

    def probe(self) -> Seen:
        """Write to the role and verify its journal."""
        return self.hvc.probe("Orders", "GUESTS", 1)

    def apart(self) -> dict[str, str]:
        """Put the guest nodes on different hosts and return the hosts. Earlier tests move them."""
        hosts = {name: str(self.group("HOSTS", name)["owner"]) for name in ("G1", "G2")}
        if len({*hosts.values()}) == 1:
            hosts["G1"] = "HyperV-2" if hosts["G2"] == "HyperV-1" else "HyperV-1"
            self.ok("HOSTS", "move", "G1", "--to", hosts["G1"], "--type", "quick")
            self.healthy()
        return hosts
