"""A failing case for every kind of expectation, shared by the simulator and the real-process tests.

All cases use one lab. At the `remember` step, D1, D2 and D3 run on HyperV-1, HyperV-2 and HyperV-3. Then D2 is moved,
D3 is taken offline, and the application in D1 crashes. No node fails, so only a client request shows that the lab is
unhealthy.
"""

from typing import Final, NamedTuple

from model.lab.scenario_file import Scenario, parse

SETUP: Final = """
why = "Prepare a lab in which every kind of expectation can fail."
[lab]
nodes = 3
vms = 3
owners = [1, 2, 3]
properties = { same_subnet_threshold = 40 }  # a busy machine must not cause a failover
vm.D1 = { monitored_services = [] }  # so that the cluster does not restart it
vm.D2 = { network = "Production", protected_network = false }
[[step]]
remember = true
do = "move"
vm = "D2"
expect = { within_s = 60, moved = ["D2"] }
[[step]]
do = "offline"
name = "D3"
expect = { within_s = 60, down = ["D3"], healthy = true }
[[step]]
do = "crash_app"
target = "D1"
expect = { within_s = 60, unserved = ["D1"], served = ["D2"], stayed = ["D1"] }
"""


class UnmetCase(NamedTuple):
    """The keys of an `expect` table, and a regular expression for the reason why it fails."""

    keys: str
    reason: str


CASES: Final = {
    "healthy": UnmetCase("healthy = true", "D1 does not serve clients"),
    "online": UnmetCase('online = ["D3"]', "D3 is offline"),
    "stayed": UnmetCase('stayed = ["D2"]', "D2 was online on HyperV-2 .* and is online on HyperV-[13]"),
    "moved": UnmetCase('moved = ["D1"]', "D1 has not moved: it was online on HyperV-1 .* and is online on HyperV-1"),
    "restarted": UnmetCase(
        'restarted = ["D2"]', "D2 has not restarted: it was online on HyperV-2 .* and is online on HyperV-[13]"
    ),
    "down": UnmetCase('down = ["D1"]', "D1 is online on HyperV-1"),
    "served": UnmetCase('served = ["D1"]', "the clients of D1 are not served: the application in the VM has crashed"),
    "unserved": UnmetCase('unserved = ["D2"]', "the clients of D2 are served"),
    "not_on": UnmetCase('not_on = ["HyperV-1"]', "D1.* on HyperV-1"),
    "off": UnmetCase('off = ["HyperV-1"]', "HyperV-1 still runs D1"),
    "node": UnmetCase('node = "HyperV-2", state = "DOWN"', "HyperV-2 is UP, not DOWN"),
    "state": UnmetCase('node = "HyperV-1", state = "PAUSED"', "HyperV-1 is UP, not PAUSED"),
    "lun": UnmetCase('online = ["D1"], lun = 9', r"the disk of D1 is on LUN \d"),
    "migration": UnmetCase('online = ["D2"], migration = "quick"', "the migration of D2 is 'live'"),
    "storage_migration": UnmetCase(
        'online = ["D2"], storage_migration = "completed"', "the storage migration of D2 is 'none'"
    ),
    "witness": UnmetCase('witness = "file-share"', "the witness is 'disk:1'"),
    "logged": UnmetCase("logged = 1135", "no running host has logged event 1135"),
    "refused": UnmetCase('refused = ["HyperV-1"]', "the array has not rejected any write from HyperV-1"),
}
"""Keyed by the fields of `Expectation`. `answered` needs a request in progress, and so has its own scenario."""

UNANSWERED: Final = """
why = "A live migration of this much memory takes minutes."
lab = { nodes = 2, vms = 1, vm.D1 = { memory_mb = 262144, active_mb = 262144 } }
step = [{ do = "move", vm = "D1", expect = { within_s = 1, answered = true } }]
"""
UNANSWERED_REASON: Final = "the request of step 1 has no reply yet"


def scenario_with(case: UnmetCase, *, hold: bool = False) -> Scenario:
    """Return the setup, followed by the failing expectation as step 4."""
    return parse("unmet", f"{SETUP}[[step]]\nexpect = {{ within_s = 1, hold = {str(hold).lower()}, {case.keys} }}\n")
