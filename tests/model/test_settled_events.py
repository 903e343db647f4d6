"""The events of a followed cluster: the nodes' facts, the processes' states and a client's checks, in any order."""

import itertools

import pytest

from model.cluster.definition import ClusterDefinition, NodeDefinition, Role, VirtualDisk
from model.cluster.vocabulary import US_PER_S, LunId, NodeId
from model.history.recorded import RecordedFact, connection_changed, process_changed
from model.history.service_changes import CheckResults
from model.history.settled_events import SettledEvents

NODES = (NodeDefinition(NodeId(1), "A"), NodeDefinition(NodeId(2), "B"))
CLUSTER = ClusterDefinition("LAB", "lab", NODES, (Role("D1", VirtualDisk(LunId(2))),), LunId(1))


def us(seconds: float) -> int:
    return round(seconds * US_PER_S)


def fact(at_s: float, node: int, kind: str, **about: object) -> RecordedFact:
    attributes = {name: str(value) for name, value in about.items()}
    return RecordedFact(NodeId(node), us(at_s), us(at_s), us(at_s), kind, "", "", about=attributes)


def starts(at_s: float, node: int) -> list[RecordedFact]:
    return [
        fact(at_s, node, "GROUP_ASSIGNED", group="D1", owner=node, fencing_token=node),
        fact(at_s + 0.1, node, "VM_ONLINE", group="D1", fencing_token=node),
    ]


def check(sent_s: int, error: str = "", took_s: int = 0) -> CheckResults:
    return CheckResults(us(sent_s), us(sent_s + took_s), {"D1": error})


def lines(*items: RecordedFact | CheckResults, guest: bool = False) -> list[str]:
    """Return the lines for items from second 10 on, which arrive one by one in second 11. D1 was served on A."""
    events = SettledEvents(CLUSTER, is_nested=guest)
    events.add([*starts(1, 1), check(2), check(9)])
    events.settle(None, CLUSTER)
    found = []
    for item in items:
        events.add([item])
        found += events.settle(us(11), CLUSTER)
    found += events.settle(None, CLUSTER)
    return [f"{event.fact.wall_us / US_PER_S:g} {event.text}" for event in found]


def test_failover_has_the_same_lines_in_whatever_order_its_facts_arrive() -> None:
    death = process_changed(us(10.4), "A", "dead", 1)
    items: list[RecordedFact | CheckResults] = [
        fact(10, 2, "NODE_UNREACHABLE", peer=1),
        death,
        *starts(10.2, 2),
        check(11),
    ]
    for order in itertools.permutations(items):
        assert lines(*order) == [
            "10 A is dead",
            "10 D1 is no longer served: it ran on A",
            "10 A is unreachable",
            "10.2 D1 was assigned to B",
            "10.3 D1 failed over from A to B",
            "11 D1 is served again",
        ]


def test_vm_that_has_failed_over_is_not_served_until_a_client_says_so() -> None:
    assert lines(*starts(10, 2), check(11, "no reply"), check(12, "no reply"))[-1] == "10.1 D1 failed over from A to B"


def test_requests_that_time_out_at_the_old_host_are_no_new_outage() -> None:
    late = [check(sent_s, "no reply", took_s=3) for sent_s in (10, 11)]
    assert lines(*late, *starts(11.2, 2), check(12))[-1] == "12 D1 is served again"


def test_client_reports_an_outage_that_no_node_has_logged() -> None:
    found = lines(check(10, "no reply"), check(11, "no reply"), check(12, "no reply"), check(13))
    assert found == [
        "11 D1 is no longer served: no reply; the last successful check was at 00:00:09 UTC",
        "13 D1 is served again",
    ]


def test_outage_that_the_nodes_notice_late_has_the_time_of_the_last_reply() -> None:
    found = lines(check(10), check(11, "no reply", took_s=3), fact(15, 2, "NODE_DOWN", peer=1))
    assert "15 D1 is no longer served: it ran on A; the last successful check was at 00:00:10 UTC" in found


@pytest.mark.parametrize("state", ["dead", "frozen"])
def test_stopped_switch_is_an_outage(state: str) -> None:
    found = lines(process_changed(us(10), "switch", state), process_changed(us(12), "switch", "running"), check(13))
    assert found[1].startswith("10 D1 is no longer served")
    assert found[2:] == ["12 The virtual switch is running", "13 D1 is served again"]


def test_fault_without_an_effect_is_said_to_have_none_once() -> None:
    found = lines(connection_changed(us(10), "B", "storage", 2, connected=False), *map(check, range(11, 20)))
    assert found == ["10 B was disconnected from the network storage", "13 D1 is still served"]


def test_fault_is_not_called_harmless_while_requests_fail() -> None:
    found = lines(process_changed(us(10), "san", "frozen"), *(check(second, "no reply") for second in range(13, 20)))
    assert found == [
        "10 The array is frozen",
        "14 D1 is no longer served: no reply; the last successful check was at 00:00:09 UTC",
    ]


def test_process_that_only_misses_a_connection_is_not_called_dead() -> None:
    silent = process_changed(us(10), "A", "dead", 1, inferred=True)
    assert lines(silent) == ["10 A does not respond"]
    assert lines(silent, guest=True) == []


def test_resource_is_listed_when_it_fails_and_recovers_but_not_when_it_moves() -> None:
    states = enumerate(("ONLINE_PENDING", "ONLINE", "FAILED", "ONLINE_PENDING", "ONLINE"), 10)
    changes = [fact(at_s, 1, "CORE_RESOURCE_CHANGED", resource="the witness", state=state) for at_s, state in states]
    assert lines(*changes) == ["12 The witness failed", "14 The witness is online again"]


def test_move_behind_a_dead_switch_has_its_own_time() -> None:
    found = lines(
        process_changed(us(10), "switch", "dead"), *starts(11, 2), process_changed(us(20), "switch", "running")
    )
    assert found[-2:] == ["11.1 D1 failed over from A to B", "20 The virtual switch is running"]


def test_outage_that_only_a_restart_reveals_is_not_dated_by_it() -> None:
    events = SettledEvents(CLUSTER)
    events.add([*starts(1, 1), fact(30, 1, "SERVICE_STARTED")])
    assert "may have begun earlier" in events.settle(None, CLUSTER)[-1].text


def test_incomplete_logs_say_nothing_about_service() -> None:
    events = SettledEvents(CLUSTER)
    events.incomplete_until_us = us(40)
    events.add([*starts(1, 1), fact(30, 1, "VM_STOPPED", group="D1", fencing_token=1)])
    assert events.settle(None, CLUSTER)[-1].text == "D1 stopped on A"


def test_fact_that_arrives_late_does_not_reopen_an_outage() -> None:
    events = SettledEvents(CLUSTER)
    events.add([*starts(1, 1), check(2), check(14)])
    events.settle(us(20), CLUSTER)
    events.add([*starts(10, 2), check(21)])
    assert [event.text for event in events.settle(None, CLUSTER)] == [
        "D1 was assigned to B",
        "D1 failed over from A to B",
    ]


def test_fault_that_is_reported_after_its_symptom_was_printed_is_not_dated_after_it() -> None:
    events = SettledEvents(CLUSTER)
    events.add([*starts(1, 1), fact(10, 1, "PATH_DOWN", path="A")])
    events.settle(us(15), CLUSTER)
    events.add([process_changed(us(10.3), "san", "dead")])
    (death,) = events.settle(us(16), CLUSTER)
    assert (death.text, death.fact.wall_us) == ("The array is dead", us(10))


def test_reconnected_switch_says_that_its_published_ports_are_not_checked() -> None:
    (found,) = lines(connection_changed(us(10), "switch", "heartbeat-a", 0, connected=True))
    assert "published ports" in found


@pytest.mark.parametrize("death_s", [10, 10.2])
def test_death_that_is_reported_after_the_recovery_has_not_spared_the_vm(death_s: float) -> None:
    events = SettledEvents(CLUSTER)
    events.add([*starts(1, 1), check(9), fact(10, 2, "NODE_DOWN", peer=1), *starts(10.2, 2), check(11)])
    assert events.settle(None, CLUSTER)[-1].text == "D1 is served again"
    events.add([process_changed(us(death_s), "A", "dead", 1), *map(check, range(12, 20))])
    assert [event.text for event in events.settle(None, CLUSTER)] == ["A is dead"]


def test_disconnection_of_the_observer_says_that_its_clients_are_affected() -> None:
    (line,) = lines(connection_changed(us(10), "orchestrator", "clients", 0, connected=False))
    assert line.startswith("10 The orchestrator was disconnected from the network clients: its clients may see")


@pytest.mark.parametrize(("last_failure_s", "is_dated"), [(11, False), (39, True)])
def test_recovery_that_no_client_has_watched_is_not_dated_by_the_next_check(
    last_failure_s: int, is_dated: bool
) -> None:
    failed = [check(sent_s, "refused") for sent_s in range(10, last_failure_s + 1)]
    *_, recovery = lines(*failed, check(40))
    assert recovery.startswith("40 D1 is served again")
    assert ("no client has checked it since 00:00:11 UTC" not in recovery) == is_dated
