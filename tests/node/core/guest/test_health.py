"""What is wrong inside a VM: who still gets an answer, and what the host hears."""

from __future__ import annotations

from model.cluster.policy import JOURNAL_SERVICE
from model.cluster.vocabulary import VmHealth
from node.core.guest.health import MAX_FAILED, MAX_STALLED, InjectedFaults
from node.core.guest.interface import Append, PowerOff, Refuse


def test_only_the_journal_is_missed_by_its_clients() -> None:
    """Another service that fails is heard of, and requests go on to the guest."""
    injected, request = InjectedFaults(), Append(1, b"x")
    assert (injected.health, injected.filter_event(request)) == (VmHealth.WELL, (request, ()))
    injected.fail("spooler")
    assert (injected.health, injected.failed, injected.filter_event(request)) == (
        VmHealth.CRITICAL,
        ("spooler",),
        (request, ()),
    )
    injected.fail()
    assert injected.failed == (JOURNAL_SERVICE, "spooler")
    assert injected.filter_event(request) == (
        None,
        (Refuse(1, "application", "the application in the VM has crashed"),),
    )


def test_a_guest_that_hangs_says_nothing_of_its_services() -> None:
    """Its clients wait until it is turned off, as many as may."""
    injected = InjectedFaults()
    injected.fail("spooler")
    injected.hang()
    assert injected.health is VmHealth.SILENT
    assert [injected.filter_event(Append(n, b"x")) for n in range(MAX_STALLED)] == [(None, ())] * MAX_STALLED
    taken, refused = injected.filter_event(Append(MAX_STALLED, b"x"))
    assert (taken, [each.code for each in refused]) == (None, ["busy"])
    off = PowerOff("it is ill", "terminated")
    taken, refused = injected.filter_event(off)
    assert (taken, len(refused)) == (off, MAX_STALLED)


def test_names_of_services_do_not_fill_the_memory() -> None:
    """Whoever breaks a VM over and over is heard of some of it."""
    injected = InjectedFaults()
    for number in range(2 * MAX_FAILED):
        injected.fail(f"service {number}")
    assert len(injected.failed) == MAX_FAILED
