"""Mutants of placement on hosts that differ in their hardware or their access to the array."""

from node.core.leader.storage_loss import StorageLosses
from node.core.owner import groups
from node.core.placement import placement
from tests.mutants.patching import Patch, breaks


@breaks("a VM starts only on a host that has its virtual switch and its ISO")
def owner_ignores_devices(patch: Patch) -> None:
    """A host starts a VM without looking for its switch and its ISO."""
    patch.set(groups, "start_problem", lambda *_: "")


@breaks("a planned move ends only on a host that has the VM's virtual switch and its ISO")
def placement_ignores_devices(patch: Patch) -> None:
    """Every host is assumed to have every switch and every local file."""
    patch.set(placement, "_device_problem", lambda *_: "")


@breaks("a running VM migrates only to a host that has the processor features that it uses")
def migration_ignores_processor(patch: Patch) -> None:
    """Every host is assumed to have the same processor."""
    patch.set(placement, "_processor_problem", lambda *_: "")


@breaks("a VM leaves for lack of storage only to a host that has reached the array since the owner lost it")
def failover_trusts_unverified_paths(patch: Patch) -> None:
    """A host is assumed to reach the array until it reports otherwise."""
    patch.set(StorageLosses, "may_leave", lambda *_: True)


PLACEMENT = (
    owner_ignores_devices,
    placement_ignores_devices,
    migration_ignores_processor,
    failover_trusts_unverified_paths,
)
