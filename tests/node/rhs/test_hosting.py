"""The worker thread of a resource replies to every call."""

import queue
import threading
from collections.abc import Mapping
from typing import NoReturn
from unittest.mock import Mock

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


def test_resource_that_is_terminated_while_it_is_loaded_does_not_start(monkeypatch: pytest.MonkeyPatch) -> None:
    """Its disk is no longer exported by then, and the start would block the next one."""
    loading, terminated, resource = threading.Event(), threading.Event(), Mock(serves="")

    def construct(_: Mapping[str, str]) -> Mock:
        loading.set()
        terminated.wait(60)
        return resource

    monkeypatch.setitem(TYPES, "Database", construct)
    replies: queue.SimpleQueue[CallReply] = queue.SimpleQueue()
    host = ResourceHost(replies.put)
    host.submit(Call(1, EntryPoint.ONLINE, "Orders", "Orders database", "Database", ()))
    assert loading.wait(60)
    host.submit(Call(2, EntryPoint.TERMINATE, "Orders", "Orders database", "Database", ()))
    assert replies.get(timeout=60).token == 2
    terminated.set()
    assert (replies.get(timeout=60).ok, resource.online.called) == (False, False)
