"""Converts a node's view to and from protobuf. `make generate` writes the messages from the same classes."""

from functools import lru_cache
from typing import Final

from hvcluster.v1 import view_pb2
from model.cluster.policy import Policy
from model.status.view import View

from .proto_converter import ProtoConverter, ProtoRule


def to_proto(view: View) -> view_pb2.View:
    """Encode a view."""
    return view_pb2.View(**_CONVERTER.encode(view))


def from_proto(message: view_pb2.View) -> View | None:
    """Decode a view. Return None if it names a state that does not exist."""
    try:
        return _CONVERTER.decode(View, message)
    except KeyError:
        return None


# A policy has as many fields as the rest of a group, and thousands of groups share a few policies.


@lru_cache
def _policy_message(policy: Policy) -> view_pb2.Policy:
    return view_pb2.Policy(**_CONVERTER.encode(policy))


@lru_cache
def _policy(data: bytes) -> Policy:
    return _CONVERTER.decode(Policy, view_pb2.Policy.FromString(data))


_CONVERTER: Final = ProtoConverter(
    {Policy: ProtoRule(_policy_message, lambda message: _policy(message.SerializeToString()))}
)
