"""Check that a guest cluster survives the replacement of one node's disk.

A node with a restored disk has forgotten its votes and log entries, and joins as a new node. The other nodes must
therefore hold the cluster database and have quorum without that node.
"""

from typing import Final

from model.cluster.vocabulary import ServiceState, StoreId
from model.cluster.votes import Configuration, Voter
from model.errors import Exit, Failure
from model.values import replace
from orchestrator.driver.state import ProcessRole, ProcessState
from orchestrator.observe.observer import Observer
from orchestrator.observe.snapshot import Snapshot

from .drivers import nested_driver_of

REJOIN_S: Final = 20.0
"""How long to wait for quorum: enough for a restored node to rejoin, or for the last node to acquire the witness."""


async def require_quorum_without(hosts: Observer, vm: str) -> None:
    """If `vm` is a guest node, wait until the other nodes of its cluster have quorum without it.

    Raises Failure REFUSED if none of them is running, or if they have no quorum after REJOIN_S seconds.
    """
    driver = nested_driver_of(hosts.driver, vm)
    if driver is not None:
        async with Observer(driver) as nested:
            await _require_quorum(nested, vm)


async def _require_quorum(nested: Observer, vm: str) -> None:
    lab = nested.driver.definition.name
    others = [node.name for node in nested.driver.definition.nodes if node.name != vm]
    nodes = [member for member in await nested.driver.members() if member.role is ProcessRole.NODE]
    text = f"replacing the disk of {vm} would destroy the guest cluster {lab}"
    online = " and ".join(f"`hvc online {node.name}`" for node in nested.driver.definition.nodes)
    remedy = f"start the nodes that can still boot ({online}), then restore one node at a time"
    if not others:
        raise Failure(Exit.REFUSED, f"{text}: it has no other node", "start over with a new lab (`hvc up --fresh`)")
    if not any(node.state is ProcessState.RUNNING for node in nodes if node.name in others):
        raise Failure(Exit.REFUSED, f"{text}: none of its other nodes is running", remedy)
    try:
        await nested.until(lambda snapshot: has_quorum_without(snapshot, vm), "quorum", REJOIN_S)
    except Failure:
        raise Failure(Exit.REFUSED, f"{text}: the other nodes have no quorum without it", remedy) from None


def has_quorum_without(snapshot: Snapshot, vm: str) -> bool:
    """Return True if the other running nodes, together with an online witness, hold a majority of the votes."""
    excluded = next(node.id for node in snapshot.definition.nodes if node.name == vm)
    up = {
        node: reply for node, reply in snapshot.replies.items() if node != excluded and reply.service is ServiceState.UP
    }
    best = replace(snapshot, replies=up).best
    if best is None or not best.quorum:
        return False
    # Status replies carry no store ids, but a node that is UP must have been admitted with its current store.
    voters = tuple(Voter(row.id, StoreId(0)) for row in best.nodes if row.dynamic_weight)
    configuration = Configuration(voters, witness=bool(best.witness_dynamic_weight))
    return configuration.is_quorum(lambda voter: voter.node in up, witness=snapshot.witness_holder is not None)
