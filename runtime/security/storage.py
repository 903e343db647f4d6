"""Decides who may log in to the array under which initiator name, over gRPC and iSCSI alike.

Each node has its own CHAP secret. To have its I/O redirected, a node gives the relaying peer a grant, which is derived
from that secret and valid only for the port that goes through that peer.
"""

from typing import Final

from model.storage.scsi import RELAY_PREFIX
from runtime.iscsi import chap

from .access import AccessRole, Principal
from .credentials import Credentials, derive, matches

RELAY_USER: Final = "relay"
"""The CHAP name of a relaying peer. Its CHAP secret is the grant."""
OUTSIDE_USER: Final = "lab"
"""The CHAP name of an initiator outside the cluster, if a secure lab has no CHAP file."""


def node_chap(credentials: Credentials | None) -> chap.ChapCredentials | None:
    """Return the CHAP name and secret of the node that holds `credentials`."""
    if credentials is None:
        return None
    initiator = credentials.identity.holder.initiator
    return chap.ChapCredentials(initiator, credentials.key(f"chap {initiator}"))


def relay_grant(credentials: Credentials | None, initiator: str, port: str) -> str:
    """Return the grant to log in as the node `initiator` on `port`, or "" without that node's secret."""
    secret = "" if credentials is None else credentials.key(f"chap {initiator}")
    return derive(secret, port) if secret else ""


def may_log_in(array: Credentials, caller: Principal, initiator: str, port: str, grant: str) -> bool:
    """Return True if the caller of a gRPC path may use this initiator name."""
    if caller.role is AccessRole.OWNER or caller.initiator == initiator:
        return True
    return _relay(array, initiator, port) == caller and matches(grant, relay_grant(array, initiator, port))


def chap_secrets(array: Credentials, initiator: str, port: str, others: chap.Secrets | None) -> chap.Secrets | None:
    """Return the CHAP secrets that admit an initiator on `port`, or None if it needs none.

    `others` are the secrets from the lab's CHAP file. They never admit an initiator under a node's name.
    """
    secret = array.key(f"chap {initiator.lower()}")
    if not secret:
        needs_default = others is None and array.identity.secure
        return chap.Secrets({OUTSIDE_USER: array.key("chap")}) if needs_default else others
    users = {} if _node(array, initiator) is None else {initiator: secret}
    if _relay(array, initiator, port) is not None:
        users[RELAY_USER] = relay_grant(array, initiator, port)
    return chap.Secrets(users)


def has_lost_access(array: Credentials, initiator: str, port: str) -> bool:
    """Return True if a session belongs to an evicted node, or is relayed by one."""
    if not array.key(f"chap {initiator}"):
        return False
    return (_relay(array, initiator, port) if port.startswith(RELAY_PREFIX) else _node(array, initiator)) is None


def _node(array: Credentials, initiator: str) -> Principal | None:
    return next((member for member in array.identity.members if member.node and member.initiator == initiator), None)


def _relay(array: Credentials, initiator: str, port: str) -> Principal | None:
    """Return the peer that a node's port goes through, or None unless both nodes have access."""
    node = _node(array, initiator)
    peers = (member for member in array.identity.members if node and member.node and member.cluster == node.cluster)
    return next((peer for peer in peers if port == f"{RELAY_PREFIX}{peer.node}"), None)
