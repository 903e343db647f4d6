"""A lab for tests of drains and updates that fail, and the check that they have left it safe."""

from contextlib import AbstractContextManager

from hvcluster_client import Lab

from .client_lab import client_lab

_LAB = """
lun = [{ id = 1, size = "1 GiB" }]
volume = [{ name = "Volume1", lun = 1 }]
vm = [
  { name = "Web", volume = "Volume1", size = "16 MiB", memory_mb = 128, owner = "HV1" },
  { name = "Mail", volume = "Volume1", size = "16 MiB", memory_mb = 128, owner = "HV2" },
  { name = "SQL", volume = "Volume1", size = "16 MiB", memory_mb = 128, owner = "HV2" },
]

[cluster]
name = "PATCH"
profile = "ws2022"
timing = "lab"

[properties]
AutoBalancerMode = 0
"""

FOLLOWS_ITS_VOLUME = """
cluster = { name = "SITES", profile = "ws2022", timing = "lab" }
node = [{ name = "E1", site = "East" }, { name = "E2", site = "East" }, { name = "W1", site = "West" }]
lun = [{ id = 1, size = "1 GiB" }]
volume = [{ name = "V1", lun = 1, site = "East" }]
vm = [{ name = "App", volume = "V1", size = "16 MiB", memory_mb = 128, owner = "E1", preferred = ["W1"] }]
"""
"""A drain of E1 sends App to W1, from where it follows its volume to E2."""


def patch_lab(nodes: int = 3, properties: str = "") -> AbstractContextManager[Lab]:
    """Run a lab without a witness, in which HV1 has the VM Web, and HV2 has Mail and SQL."""
    hosts = ", ".join(f'{{ name = "HV{number}" }}' for number in range(1, nodes + 1))
    return client_lab(f"node = [{hosts}]{_LAB}{properties}")


def allow_live_migration(lab: Lab, *, allowed: bool) -> None:
    for network in lab.networks():
        lab.set_network(network.name, live_migration=allowed)


def incarnations(lab: Lab) -> dict[str, int | None]:
    return {node.name: node.incarnation for node in lab.nodes()}


def restarted_since(lab: Lab, before: dict[str, int | None]) -> set[str]:
    return {name for name, incarnation in incarnations(lab).items() if incarnation != before[name]}


def assert_at_rest(lab: Lab) -> None:
    """Check, without waiting, that no node is paused, no VM is moving, and every VM is served."""
    status = lab.status()
    assert {node.state for node in status.nodes} == {"UP"}
    assert {(group.state, group.moving_to, group.served) for group in status.groups} == {("ONLINE", None, True)}
