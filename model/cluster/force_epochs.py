"""Force epochs, which let a partition with forced quorum outrank every other partition.

An epoch combines a round with the id of the forced node, so two partitions that are forced independently never share an
epoch. The epoch forms the high bits of a term (above 32 bits) and of a fencing token (above 18 bits), so comparing
terms or tokens compares epochs first. Epoch 0 means that quorum has never been forced.
"""

from typing import Final

from .vocabulary import FencingToken, NodeId

NODE_BITS: Final = 6  # holds MAX_NODES - 1
TERM_BITS: Final = 32
FENCING_TOKEN_BITS: Final = 18  # enough for one failover per hour for thirty years
MAX_ROUND: Final = 255
"""A 32-bit fencing token leaves 8 bits for the round. Real clusters are forced only a few times, if ever."""


def epoch_of(term: int) -> int:
    """Return the epoch of a term."""
    return term >> TERM_BITS


def first_term(epoch: int) -> int:
    """Return the first term of an epoch, which the forced node leads."""
    return epoch << TERM_BITS | 1


def round_of(epoch: int) -> int:
    """Return the epoch's round: the number of forced starts that the forced node knew of, including its own."""
    return epoch >> NODE_BITS


def forced_node(epoch: int) -> NodeId:
    """Return the node on which quorum was forced to start this epoch. `epoch` must not be 0."""
    return NodeId((epoch & (1 << NODE_BITS) - 1) + 1)


def next_epoch(epoch: int, node: NodeId) -> int:
    """Return the epoch that starts when quorum is forced on `node`. `epoch` is the highest one that the node knows."""
    return round_of(epoch) + 1 << NODE_BITS | node - 1


def first_fencing_token(epoch: int) -> FencingToken:
    """Return the value that separates this epoch's fencing tokens (above) from those of earlier epochs (below)."""
    return FencingToken(epoch << FENCING_TOKEN_BITS)


def epoch_of_fencing_token(fencing_token: int) -> int:
    """Return the force epoch in which a fencing token was issued."""
    return fencing_token >> FENCING_TOKEN_BITS


def format_epoch(epoch: int) -> str:
    """Format an epoch as "0" or as ROUND.NODE, such as "1.2"."""
    return f"{round_of(epoch)}.{forced_node(epoch)}" if epoch else "0"


def format_tag(term: int, index: int) -> str:
    """Format a log position like a Paxos tag, as EPOCH:TERM:INDEX, such as "1.2:3:276"."""
    return f"{term_tag(term)}:{index}"


def term_tag(term: int) -> str:
    """Format a term as EPOCH:TERM."""
    return f"{format_epoch(epoch_of(term))}:{term & (1 << TERM_BITS) - 1}"


def format_term(term: int) -> str:
    """Format a term as "3" or "3 of epoch 1.2"."""
    count, epoch = term & (1 << TERM_BITS) - 1, epoch_of(term)
    return f"{count} of epoch {format_epoch(epoch)}" if epoch else f"{count}"
