"""Faults inside a VM: their effect on clients and on the health that the host sees."""

from model.cluster.policy import JOURNAL_SERVICE
from model.cluster.vocabulary import VmHealth
from node.core.vm.health import MAX_FAILED, MAX_STALLED, InjectedFaults
from node.core.vm.interface import Append, PowerOff, Refuse


def test_failure_of_another_service_is_reported_but_clients_are_served() -> None:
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


def test_hung_guest_reports_no_services_and_stalls_clients() -> None:
    injected = InjectedFaults()
    injected.fail("spooler")
    injected.hang()
    assert injected.health is VmHealth.SILENT
    assert [injected.filter_event(Append(n, b"x")) for n in range(MAX_STALLED)] == [(None, ())] * MAX_STALLED
    taken, refused = injected.filter_event(Append(MAX_STALLED, b"x"))
    assert (taken, [reply.code for reply in refused]) == (None, ["busy"])
    off = PowerOff("it is ill", "terminated")
    taken, refused = injected.filter_event(off)
    assert (taken, len(refused)) == (off, MAX_STALLED)


def test_number_of_tracked_failed_services_is_limited() -> None:
    injected = InjectedFaults()
    for number in range(2 * MAX_FAILED):
        injected.fail(f"service {number}")
    assert len(injected.failed) == MAX_FAILED
