"""The initial saved state of a node, in a new cluster or after its store was wiped."""

from functools import lru_cache

from model.cluster.definition import NO_WITNESS, ClusterDefinition, initial_store_id
from model.cluster.force_epochs import first_fencing_token, first_term
from model.cluster.layout import without_database
from model.cluster.vocabulary import (
    NO_NODE,
    Incarnation,
    LunId,
    NodeId,
    StoreId,
)
from model.cluster.votes import Configuration, Voter
from model.values import replace
from node.core.interface.saved_state import RaftSnapshot, SavedState

from .database import Database

FIRST_INDEX = 1
FIRST_TERM = 1


@lru_cache(maxsize=1)
def _first_snapshot(definition: ClusterDefinition, images_written: bool) -> RaftSnapshot:
    database = Database.created(definition, images_written=images_written)
    return RaftSnapshot(FIRST_INDEX, FIRST_TERM, database.first_configuration(), database.encode())


def founded(definition: ClusterDefinition, node: NodeId, *, images_written: bool = False) -> SavedState:
    """Return the state that `New-Cluster` writes to a node's store: the initial database, with all nodes down.

    Real VMs start with the cluster only if `images_written` is set, as in the simulator, whose guests need no image.
    """
    snapshot = _first_snapshot(definition, images_written)
    return SavedState(initial_store_id(definition.id, node), Incarnation(0), FIRST_TERM, NO_NODE, snapshot, ())


def wiped(store: StoreId, incarnation: Incarnation) -> SavedState:
    """Return an empty store with a new identity. Its node has no vote until the cluster admits it.

    `incarnation` must exceed any that the old store reached, so that peers treat the new store as more recent. The
    shell uses the Unix time in seconds.
    """
    return SavedState(store, incarnation, 0, NO_NODE, None, ())


def snapshot_of_wiped_hosts(
    initial: ClusterDefinition, founder: Voter, epoch: int, former_witness_luns: tuple[LunId, ...]
) -> RaftSnapshot:
    """Return the start of a new log in a new force epoch: bare hosts that use no LUN, of which the founder votes."""
    image = Database.created(without_database(initial)).image()
    minimum = first_fencing_token(epoch)
    hosts = tuple(replace(host, admission=minimum) for host in image.members)
    image = replace(image, members=hosts, epoch=epoch, layout_version=minimum, former_witness_luns=former_witness_luns)
    votes = Configuration((founder,), False, NO_WITNESS)
    return RaftSnapshot(FIRST_INDEX, first_term(epoch), votes, Database(image).encode())
