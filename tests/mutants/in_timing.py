"""Mutants of changes to the timing while the cluster runs (decision 0078)."""

from node.core.quorum.guarantee import Guarantee
from node.core.quorum.lease import QuorumLease
from tests.mutants.patching import Patch, breaks


@breaks("a lease counts what each voter has guaranteed (decision 0078)")
def leader_lengthens_lease_first(patch: Patch) -> None:
    """A leader's lease follows a higher threshold before the voters have applied it."""
    patch.edit(QuorumLease, "_is_bound", "lease_us(guarantee_us)", "lease_us(self._timing.sticky)")


@breaks("a voter keeps a guarantee until its leader knows of the shorter one (decision 0078)")
def voter_shortens_guarantee_first(patch: Patch) -> None:
    """A voter follows a lower threshold while its leader still relies on the higher one."""
    patch.edit(Guarantee, "release", "(is_received or has_run_out)", "True")


@breaks("a guarantee is saved before it is sent (decision 0078)")
def guarantee_is_not_saved(patch: Patch) -> None:
    """A voter that restarts has forgotten that it guaranteed a longer sticky time."""
    patch.edit(Guarantee, "_keep", "self._out.save_guarantee(guarantee_us)", "pass")


TIMING = (leader_lengthens_lease_first, voter_shortens_guarantee_first, guarantee_is_not_saved)
