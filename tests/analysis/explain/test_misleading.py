"""Misleading logs: several days of events, harmless events next to failures, and inconsistent sections."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from analysis.explain import replay, report
from analysis.explain.cause import Confidence
from analysis.explain.logs.case import read
from analysis.explain.quorum import quorum
from tests.analysis.explain.inline_logs import causes, causes_in, explained, log, lost, read_lines


def test_graceful_reboot_does_not_hide_another_nodes_crash() -> None:
    """HV-3 is restarted on purpose. Six minutes later HV-2 is lost, and quorum with it."""
    found = causes(
        log(
            1,
            "01 03:00:00 INFO  [CORE] Graceful shutdown reported by node HV-3, reason ServiceShutdown",
            f"01 03:00:01 {lost(3, '1 2')}",
            "01 03:06:00 WARN  [NETWORK] Lost connection to node HV-2",
            f"01 03:06:01 {lost(2, '1')}",
            "01 03:06:02 WARN  [QUORUM] Node 1: Lost quorum (1)",
        )
    )
    assert [cause.name for cause in found] == ["cut-off", "stopped-on-purpose"]
    assert "HV-2" in found[0].text


def test_old_reboot_does_not_explain_a_death_two_days_later() -> None:
    """Planned events are reported last, whenever they happened."""
    own = log(
        1,
        "01 03:00:00 INFO  [CS] Service Stopping...",
        "01 03:04:00 INFO  ---+ LOG BEGIN +---",
        "03 10:10:00 WARN  [NETWORK] Lost connection to node HV-2",
        f"03 10:10:01 {lost(2, '1 3')}",
    )
    assert [(cause.name, cause.lost) for cause in causes(own)] == [
        ("node-died", ("HV-2",)),
        ("stopped-on-purpose", ("HV-1",)),
    ]


def test_start_without_a_preceding_stop_is_a_crash() -> None:
    """Unrecognised lines are enough to show that the service was running."""
    (cause,) = causes(log(1, "01 02:00:00 INFO  [RCM] tick", "01 06:04:02 INFO  ---+ LOG BEGIN +---"))
    assert (cause.name, cause.lost) == ("node-died", ("HV-1",))


def test_log_that_ends_hours_earlier_does_not_prove_a_death() -> None:
    """The log may simply have been collected at that time."""
    other = log(2, "01 02:00:00 INFO  [RCM] tick", "01 08:59:00 INFO  [RCM] tick")
    early = log(2, "01 02:00:00 INFO  [RCM] tick", "01 03:00:00 INFO  [RCM] tick")
    own = log(
        1,
        "01 02:30:00 INFO  [RCM] tick",
        "01 08:59:59 WARN  [NETWORK] Lost connection to node HV-2",
        f"01 09:00:00 {lost(2, '1 3')}",
    )
    assert "stopped responding and logging" in causes(own, other)[0].text
    assert "or network failure" in causes(own, early)[0].text


def test_deadlocks_on_different_days_are_separate_causes() -> None:
    """A witness failure two days later is unrelated to both."""
    hung = "ERR   [RHS] RhsCall::DeadlockMonitor: Call {call} timed out by 16 milliseconds for resource '{name}'."
    found = causes(
        log(
            1,
            f"01 03:00:00 {hung.format(call='OFFLINERESOURCE', name='SQL')}",
            f"02 03:00:00 {hung.format(call='ISALIVE', name='O' + chr(39) + 'Brien {x} 50%')}",
            "04 02:00:00 WARN  [RES] File Share Witness <FSW>: Failed to arbitrate for \\\\fs1\\w with 64",
        )
    )
    assert [cause.name for cause in found] == ["deadlock", "witness-lost", "deadlock"]
    assert "O'Brien {x} 50% did not respond to a health check" in found[0].text, "newest first"
    assert "SQL did not finish stopping in time" in found[2].text
    assert "fs1" not in found[0].text


def test_failure_reason_comes_from_the_same_resource_and_minute() -> None:
    failed = "ERR   [RHS] Resource Disk 1 IsAlive has indicated failure."
    message = "INFO  [RES] Physical Disk <{name}>: the path is gone"
    (old,) = causes(log(1, f"01 01:00:00 {message.format(name='Disk 1')}", f"01 06:00:00 {failed}"))
    (others,) = causes(log(1, f"01 06:00:00 {message.format(name='Disk 2')}", f"01 06:00:00 {failed}"))
    (own,) = causes(log(1, f"01 06:00:00 {message.format(name='Disk 1')}", f"01 06:00:00 {failed}"))
    assert "No line that was understood says why" in old.text
    assert "No line that was understood says why" in others.text
    assert own.text == 'Disk 1 failed on HV-1 after logging "the path is gone".'


def test_drain_is_reported_as_a_requested_move() -> None:
    """The line names no group or node."""
    assert [cause.name for cause in causes(log(1, "01 03:00:00 INFO  [RCM] Initiating DrainNode"))] == [
        "moved-on-request"
    ]


def test_undated_log_may_begin_at_midnight() -> None:
    case = read_lines("x.log", ["00:00:30.000 ERR   [QUORUM] Node 3: Lost quorum (3)"])
    assert [cause.name for cause in causes(case)] == ["cut-off"]


def test_event_section_does_not_shift_the_period_of_the_log() -> None:
    """An event from noon precedes a log from the night, in which the other node was stopped."""
    begin = "[System] 00000b1c.00000a0c::2024/05/01-12:00:00.000 INFO  The Cluster service was successfully started"
    rows = [
        f"00000b1c.00000a0c::2024/05/01-03:00:02.000 {lost(2, '1 3')}",
        "00000b1c.00000a0c::2024/05/01-04:00:00.000 INFO  x",
    ]
    first = read_lines("HV-1.log", ["Current node: name (HV-1) id (1)", begin, *rows])
    second = log(2, "01 02:00:00 INFO  [RCM] tick", "01 03:00:00 INFO  [CS] Service Stopping...")
    assert [(cause.name, cause.lost) for cause in causes(first, second)] == [("stopped-on-purpose", ("HV-2",))]


def test_loss_found_only_in_the_event_section_is_reported() -> None:
    """The event section reaches further back than the log."""
    text = "ERR   Cluster node 'HV-2' was removed from the active failover cluster membership."
    assert [cause.lost for cause in causes(log(1, f"01 12:00:00 {text}"))] == [("HV-2",)]


def test_snapshot_pause_of_a_volume_is_harmless() -> None:
    text = "has entered a paused state because of 'STATUS_CSV_NO_SNAPSHOTS(c0130021)'"
    (cause,) = causes(log(1, f"01 12:00:00 ERR   Cluster Shared Volume 'Volume1' ('Cluster Disk 1') {text}"))
    assert (cause.name, cause.confidence) == ("volume-paused", Confidence.POSSIBLE)
    assert "network" not in cause.text


def test_slow_restart_counts_as_one_death() -> None:
    """The peer's view and the node's own log describe the same death."""
    first = log(1, "01 02:00:00 INFO  [RCM] tick", f"01 06:00:00 {lost(2, '1 3')}", "01 07:00:00 INFO  [RCM] tick")
    second = log(2, "01 02:00:00 INFO  [RCM] tick", "01 06:04:00 INFO  ---+ LOG BEGIN +---")
    assert [(cause.name, cause.lost) for cause in causes(first, second)] == [("node-died", ("HV-2",))]


@pytest.mark.parametrize(
    ("event", "text"),
    [
        (1230, "the cluster resource 'SQL Server' exceeded its time-out"),
        (1564, "File share witness resource 'FSW' failed to arbitrate for the file share '\\\\fs1\\w$'."),
        (5120, 'Das Volume ""Volume1"" wurde angehalten'),
        (5142, "no value in quotes at all"),
        (1069, ""),
        (1177, ""),
    ],
)
def test_exported_event_with_missing_fields_still_yields_a_cause(event: int, text: str, tmp_path: Path) -> None:
    """Messages can be localised or empty."""
    rows = [f'Error,5/1/2024 3:00:0{n} AM,Microsoft-Windows-FailoverClustering,{event},R,"{text}"' for n in (1, 2)]
    (tmp_path / "events.csv").write_text("\n".join(["Level,Date and Time,Source,Event ID,Task Category", *rows]))
    assert causes(read(tmp_path / "events.csv"))


def test_side_that_loses_the_witness_is_reported_as_one_partition() -> None:
    """Two of four nodes stop. The fault is the network, not the witness."""
    alone = [
        "INFO  [NDP] All routes for route (virtual) local a to remote fe80::1:~0~ are down",
        "WARN  [QUORUM] Node {node}: One off quorum (3 4)",
        "ERR   [RES] File Share Witness <FSW>: Failed to arbitrate for \\\\fs1\\wit with 32",
        "ERR   [QUORUM] Node {node}: Lost quorum (3 4)",
    ]
    sides = [log(node, *(f"01 10:00:0{at} {row.format(node=node)}" for at, row in enumerate(alone))) for node in (3, 4)]
    found = explained(*sides)
    assert [(cause.name, cause.lost) for cause in causes_in(found)] == [("cut-off", ("HV-3", "HV-4"))]
    assert 'side = ["HyperV-3", "HyperV-4"]' in replay.scenario(found.history)


def test_replay_keeps_the_interval_between_deaths() -> None:
    """Dynamic quorum depends on that interval."""
    gone = "INFO  [NETWORK] Lost connection to node HV-{node}"
    found = explained(
        log(
            1,
            *(f"01 10:00:00 {gone.format(node=5)}", f"01 10:00:01 {lost(5, '1 2 3 4')}"),
            *(f"01 10:00:30 {gone.format(node=4)}", f"01 10:00:31 {lost(4, '1 2 3')}"),
        )
    )
    assert [cause.lost for cause in causes_in(found)] == [("HV-5",), ("HV-4",)]
    assert "wait_s = 30.000" in replay.scenario(found.history)


def test_quarantine_is_found_in_peer_and_own_logs() -> None:
    """The quarantine line has the node's name, while its losses have only its id."""
    losses = [f"01 10:{minute}:00 {lost(2, '1 3')}" for minute in (10, 25, 40)]
    seen, *earlier = causes(log(1, *losses, "01 10:40:02 ERR   Cluster node 'HV-2' has been quarantined."))
    assert "leaving 3 times" in seen.text
    assert [(cause.name, cause.lost) for cause in earlier] == [("node-died", ("HV-2",))] * 2
    (own,) = causes(log(2, "01 10:41:00 ERR   [JPM] Node 2: I have been quarantined"))
    assert (own.name, own.lost) == ("quarantined", ("HV-2",))


def test_node_that_defends_its_disk_is_partitioned_not_dead() -> None:
    """Its key holds the reservation that could not be preempted (status 170)."""
    refused = "Failed to preempt reservation, new key 200002734d, old key 100001734d, status 170"
    found = causes(log(2, f"01 10:00:00 {lost(1, '2', 2)}", f"01 10:00:06 WARN  [RES] Physical Disk <Q>: {refused}"))
    assert found[0].name == "cut-off"
    assert "defends its reservation on Q" in found[0].text


@pytest.mark.parametrize(
    ("cause", "message"),
    [
        ("database-down", "SQL server service is not alive"),
        ("database-component", "Failure detected, the state of system component is error"),
    ],
)
def test_sql_server_message_is_the_cause_of_its_resource_failure(cause: str, message: str) -> None:
    begin = "01 10:00:00 ERR   [RES] SQL Server Availability Group <AG1>: [hadrag]"
    failed = "01 10:00:00 WARN  [RHS] Resource AG1 IsAlive has indicated failure."
    found = causes(log(1, f"{begin} {message}", f"{begin} Resource Alive result 0.", failed))
    assert [cause.name for cause in found] == [cause]


def test_io_error_does_not_advise_clearing_the_reservation() -> None:
    """Status 1117 does not mean that another host holds the disk."""
    (cause,) = causes(log(1, "01 10:00:00 ERR   [RES] Physical Disk <Q>: PR reserve failed, status 1117"))
    assert "Clear a reservation" not in cause.advice


def test_logs_without_a_common_node_name_are_marked_as_a_guess() -> None:
    """They may come from two clusters, so no cause is certain."""
    found = explained(log(1, f"01 10:00:00 {lost(2, '1 3')}"), log(2, "01 10:00:00 INFO  [CS] Service Stopping..."))
    assert found.cluster.is_guess
    assert all(cause.confidence is not Confidence.CERTAIN for cause in causes_in(found))


@pytest.mark.system
def test_empty_log_is_skipped_unless_named_explicitly(tmp_path: Path) -> None:
    """A node that was powered off leaves an empty log."""
    (tmp_path / "HV-1_cluster.LOG").write_text(f"00000b1c.00000a0c::2024/05/01-10:00:00.000 {lost(2, '1 3')}\n")
    (tmp_path / "HV-2_cluster.log").touch()
    hvc = [sys.executable, "-m", "hvcluster", "explain", "--json"]
    output = subprocess.run([*hvc, str(tmp_path)], capture_output=True, text=True, check=True)
    assert json.loads(output.stdout)[0]["causes"][0]["lost"] == ["node 2"]
    assert "HV-2_cluster.log contains no cluster log lines" in output.stderr
    assert subprocess.run([*hvc, str(tmp_path / "HV-2_cluster.log")], capture_output=True, check=False).returncode == 4


def test_quarantine_counts_only_ungraceful_departures_within_one_hour() -> None:
    graceful = "INFO  [CORE] Graceful shutdown reported by node HV-2, reason ServiceShutdown"
    back = "INFO  [CORE] Node 1: New View is <ViewChanged joiners=(2) downers=() newView=9(1 2 3) oldView=8()/>"
    found = causes(
        log(
            1,
            *(f"01 03:00:00 {graceful}", f"01 03:00:01 {lost(2, '1 3')}", f"01 03:09:00 {back}"),
            f"02 15:00:00 {lost(2, '1 3')}",
            *(f"03 10:{minute}:00 {lost(2, '1 3')}" for minute in (10, 25, 40)),
            "03 10:40:02 ERR   Cluster node 'HV-2' has been quarantined.",
        )
    )
    assert [cause.name for cause in found] == ["quarantined", *["node-died"] * 3, "stopped-on-purpose"]
    assert "3 times within an hour" in found[0].text


def test_access_denied_on_the_witness_advises_fixing_permissions() -> None:
    message = "File Share Witness <FSW>: Failed to create or open directory \\\\fs1\\wit, error 5."
    (cause,) = causes(log(1, f"01 10:00:00 ERR   [RES] {message}"))
    assert "denied access to HV-1" in cause.text
    assert "full control" in cause.advice


def test_group_names_with_parentheses_and_commas_are_kept_whole() -> None:
    names = ("SQL Server (MSSQLSERVER)", "Sales, East", "node 3")
    (cause,) = causes(log(1, *(f"01 10:00:00 INFO  [RCM] rcm::RcmApi::MoveGroup: ({name}, 2)" for name in names)))
    assert cause.groups == names


def test_long_run_of_moves_does_not_hide_a_node_loss() -> None:
    moved = "INFO  [RCM] move of group vm{at} from HV-1(1) to HV-2(2) of type MoveType::Manual is about to succeed"
    found = explained(
        log(1, *(f"01 10:00:{at // 2:02} {moved.format(at=at)}" for at in range(80)), f"01 10:01:00 {lost(2, '1 3')}")
    )
    output = [*report.text_lines(found, evidence=False)]
    assert any("group vm0 moved to HV-2 (Manual), and 79 more like it" in line for line in output)
    assert any("HV-2 left" in line for line in output)
    assert "vm0, vm1, vm2, vm3, vm4 and 75 others" in causes_in(found)[-1].text


def test_report_shows_dates_when_events_span_several_days() -> None:
    found = explained(log(1, f"01 10:00:00 {lost(2, '1 3')}", f"04 09:00:00 {lost(3, '1')}"))
    output = [*report.text_lines(found, evidence=False)]
    assert [line[:21] for line in output[3:5]] == ["  1  2024-05-01 10:00", "> 2  2024-05-04 09:00"]
    assert "    When: 2024-05-04 09:00:00." in output


def test_death_soon_after_a_graceful_reboot_is_reported() -> None:
    graceful = "INFO  [CORE] Graceful shutdown reported by node HV-2, reason ServiceShutdown"
    back = "INFO  [CORE] Node 1: New View is <ViewChanged joiners=(2) downers=() newView=9(1 2 3) oldView=8()/>"
    found = causes(
        log(
            1,
            f"01 03:00:00 {graceful}",
            f"01 03:00:01 {lost(2, '1 3')}",
            f"01 03:03:30 {back}",
            f"01 03:08:00 {lost(2, '1 3')}",
        )
    )
    assert [cause.name for cause in found] == ["node-died", "stopped-on-purpose"]


def test_service_termination_without_a_stop_request_is_a_crash() -> None:
    """RHS logs this line whatever the reason for the termination."""
    ended = "WARN  [RHS] Cluster service has terminated. Cluster.Service.Running.Event got signaled."
    (cause,) = causes(log(1, f"01 12:00:00 {ended}", "01 12:01:00 INFO  ---+ LOG BEGIN +---"))
    assert (cause.name, cause.lost) == ("node-died", ("HV-1",))


def test_failure_notification_alone_is_a_resource_failure() -> None:
    """An IP address resource logs no failed health check."""
    message = "HandleMonitorReply: FAILURENOTIFICATION for 'Shop IP', gen(0) result 1/0."
    assert [cause.name for cause in causes(log(1, f"01 10:00:00 INFO  [RCM] {message}"))] == ["resource-failed"]


def test_missing_account_does_not_hide_a_later_unrelated_failure() -> None:
    account = "WARN  [RES] Network Name <FILES>: Online of existing computer account failed. status 80072030"
    failed = "WARN  [RHS] Resource {name} IsAlive has indicated failure."
    found = causes(
        log(
            1,
            f"01 10:00:00 {account}",
            f"01 10:00:01 {failed.format(name='FILES')}",
            f"01 10:06:00 {failed.format(name='Billing')}",
        )
    )
    assert [cause.name for cause in found] == ["account-missing", "resource-failed"]
    assert "Billing" in found[1].text


def test_volume_pause_is_classified_by_its_status() -> None:
    """Lost storage, a lost owner, or a harmless snapshot, which is reported last."""
    paused = "ERR   Cluster Shared Volume 'Volume1' ('Cluster Disk 1') has entered a paused state because of '{status}'"
    gone = f"01 12:00:00 {paused.format(status='STATUS_DEVICE_NOT_CONNECTED(c000009d)')}"
    without_owner = f"01 12:00:00 {paused.format(status='STATUS_CONNECTION_DISCONNECTED(c000020c)')}"
    harmless = f"01 01:00:00 {paused.format(status='STATUS_CSV_NO_SNAPSHOTS(c0130021)')}"
    assert [cause.name for cause in causes(log(1, gone))] == ["storage-lost"]
    assert [cause.name for cause in causes(log(1, without_owner, f"01 12:00:05 {lost(2, '1 3')}"))] == ["node-died"]
    assert [cause.name for cause in causes(log(1, harmless, f"01 12:00:05 {lost(2, '1 3')}"))] == [
        "node-died",
        "volume-paused",
    ]


def test_healed_partition_does_not_hide_a_later_death() -> None:
    back = "INFO  [CORE] Node 1: New View is <ViewChanged joiners=(1) downers=() newView=9(1 2 3) oldView=8()/>"
    found = causes(
        log(
            1,
            *(
                "01 10:00:00 WARN  [NETWORK] Lost connection to node HV-2",
                "01 10:00:01 ERR   [QUORUM] Node 1: Lost quorum (1)",
            ),
            *(f"01 10:01:00 {back}", f"01 10:08:00 {lost(2, '1 3')}"),
        )
    )
    assert [cause.name for cause in found] == ["node-died", "cut-off"]


def test_node_loss_is_reported_before_less_severe_episodes() -> None:
    share = "ERR   [RES] File Share Witness <FSW>: Failed to create or open directory \\\\fs1\\wit, error 53."
    stopped = log(1, f"01 16:00:00 {share}", "01 17:00:00 INFO  [CS] Service Stopping...")
    assert [cause.name for cause in causes(stopped)] == ["stopped-on-purpose", "witness-lost"]
    hiccup = "WARN  [RHS] Resource Labels IsAlive has indicated failure."
    gone = log(1, f"01 02:00:00 {hiccup}", f"04 10:00:00 {lost(2, '1 3')}")
    assert [cause.name for cause in causes(gone)] == ["node-died", "resource-failed"]


def test_disk_reserved_by_the_unreachable_node_is_not_a_cause() -> None:
    """That node is the legitimate owner, so its reservation must not be cleared."""
    refused = "Failed to preempt reservation, new key 200002734d, old key 100001734d, status 170"
    missing = "INFO  [JPM] Node 2: No connection to node(s) (1). Cannot join yet"
    found = causes(log(2, f"01 11:00:36 WARN  [RES] Physical Disk <Q>: {refused}", f"01 11:01:40 {missing}"))
    assert [cause.name for cause in found] == ["cannot-join"]


def test_cluster_that_formed_on_a_later_attempt_is_reported_as_formed() -> None:
    """One node started early after a planned shutdown."""
    needed = "INFO  [QUORUM] To achieve quorum cluster needs at least 2 of quorum votes. There is only 1 running"
    (cause,) = causes(log(1, f"01 08:01:30 {needed}", "01 08:05:00 INFO  [RCM] regained quorum, restarting"))
    assert "formed later" in cause.text
    assert quorum(log(1, f"01 08:01:30 {needed}")) == "not reached"


def test_unreachable_domain_controller_is_one_cause_for_all_names() -> None:
    message = "Network Name <{name}>: Unable to Logon. winError 1311"
    rows = [
        row
        for name in ("FILES", "SHOP")
        for row in (
            f"01 14:10:00 WARN  [RES] {message.format(name=name)}",
            f"01 14:10:01 ERR   [RHS] Online for resource {name} failed.",
        )
    ]
    assert [cause.name for cause in causes(log(1, *rows))] == ["no-domain-controller"]
