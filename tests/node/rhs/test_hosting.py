"""The worker thread of a resource replies to every call."""

import queue
from collections.abc import Mapping
from typing import NoReturn

import pytest

from model.cluster.resources import EntryPoint
from node.rhs.hosting import TYPES, ResourceHost
from node.rhs.protocol import Call, CallReply


def test_exception_in_a_constructor_fails_each_online_call(monkeypatch: pytest.MonkeyPatch) -> None:
    def construct(_: Mapping[str, str]) -> NoReturn:
        raise ImportError("no sqlite")

    monkeypatch.setitem(TYPES, "Database", construct)
    replies: queue.SimpleQueue[CallReply] = queue.SimpleQueue()
    host = ResourceHost(replies.put)
    for token in (1, 2):
        host.submit(Call(token, EntryPoint.ONLINE, "Orders", "Orders database", "Database", ()))
        assert replies.get(timeout=60) == CallReply(token, False, "ImportError: no sqlite")
