"""Mutants of the replacement of the witness."""

from model.cluster.definition import WitnessResource
from model.cluster.votes import Configuration, VoteChange
from node.core.leader import planner
from node.core.parts import Parts
from node.core.quorum.witness import Witness
from tests.mutants.patching import Patch, breaks


@breaks("the witness is replaced only while it has no vote")
def witness_is_replaced_with_its_vote(patch: Patch) -> None:
    """One entry gives the old witness's vote to the new witness."""

    def switch(configuration: Configuration, wanted: WitnessResource) -> VoteChange | None:
        return VoteChange(Configuration(configuration.voters, configuration.witness, wanted), "another witness")

    patch.set(planner, "witness_switch", switch)


@breaks("the vote of one witness never counts for another")
def old_witness_votes_for_new_one(patch: Patch) -> None:
    """A running node keeps using the old witness disk after the voter set has named a new one."""

    def witness_for(self: Parts, resource: WitnessResource) -> Witness:
        old = self.planner.witness
        return real(self, resource) if old is None or not old.has_copy else old

    real = Parts._witness_for
    patch.set(Parts, "_witness_for", witness_for)


WITNESS_CHANGES = (witness_is_replaced_with_its_vote, old_witness_votes_for_new_one)
