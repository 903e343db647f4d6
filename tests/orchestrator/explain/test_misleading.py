"""Logs that would mislead: days of them, harmless events beside failures, sections that do not fit each other."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import pytest

from orchestrator.explain import replay, story
from orchestrator.explain.cause import Sure
from orchestrator.explain.causes import quorum
from orchestrator.explain.logs import exported_events
from orchestrator.explain.logs.case import read_lines
from tests.orchestrator.explain.written import causes, explained, log, lost


def test_a_polite_reboot_hides_no_crash_of_another_node() -> None:
    """HV-3 is restarted on purpose; six minutes later HV-2 dies, and quorum with it."""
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


def test_an_old_reboot_is_not_why_a_node_died_two_days_later() -> None:
    """What was wanted is told last, whenever it was."""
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


def test_a_start_without_an_end_is_a_crash() -> None:
    """A healthy node writes nothing that is known here; its log has lines all the same."""
    (cause,) = causes(log(1, "01 02:00:00 INFO  [RCM] tick", "01 06:04:02 INFO  ---+ LOG BEGIN +---"))
    assert (cause.name, cause.lost) == ("node-died", ("HV-1",))


def test_a_log_that_ends_hours_before_proves_no_death() -> None:
    """It may have been saved then."""
    other = log(2, "01 02:00:00 INFO  [RCM] tick", "01 08:59:00 INFO  [RCM] tick")
    early = log(2, "01 02:00:00 INFO  [RCM] tick", "01 03:00:00 INFO  [RCM] tick")
    own = log(
        1,
        "01 02:30:00 INFO  [RCM] tick",
        "01 08:59:59 WARN  [NETWORK] Lost connection to node HV-2",
        f"01 09:00:00 {lost(2, '1 3')}",
    )
    assert causes(own, other)[0].sure is Sure.CERTAIN
    assert causes(own, early)[0].sure is Sure.LIKELY


def test_two_resources_that_hung_on_two_days_are_two_causes() -> None:
    """And a witness that failed two days later has nothing to do with either."""
    hung = "ERR   [RHS] RhsCall::DeadlockMonitor: Call {call} timed out by 16 milliseconds for resource '{name}'."
    found = causes(
        log(
            1,
            f"01 03:00:00 {hung.format(call='OFFLINERESOURCE', name='SQL')}",
            f"02 03:00:00 {hung.format(call='ISALIVE', name='O' + chr(39) + 'Brien {x} 50%')}",
            "04 02:00:00 WARN  [RES] File Share Witness <FSW>: Failed to arbitrate for \\\\fs1\\w with 64",
        )
    )
    assert [cause.name for cause in found] == ["deadlock", "deadlock", "witness-lost"]
    assert "O'Brien {x} 50% did not answer a health check" in found[0].text, "the newest of equals comes first"
    assert "SQL did not finish stopping in time" in found[1].text
    assert "fs1" not in found[0].text


def test_what_another_resource_said_hours_ago_is_no_reason() -> None:
    """Only the resource's own last words, of the same minute."""
    failed = "ERR   [RHS] Resource Disk 1 IsAlive has indicated failure."
    said = "INFO  [RES] Physical Disk <{name}>: the path is gone"
    (old,) = causes(log(1, f"01 01:00:00 {said.format(name='Disk 1')}", f"01 06:00:00 {failed}"))
    (others,) = causes(log(1, f"01 06:00:00 {said.format(name='Disk 2')}", f"01 06:00:00 {failed}"))
    (own,) = causes(log(1, f"01 06:00:00 {said.format(name='Disk 1')}", f"01 06:00:00 {failed}"))
    assert "does not say why" in old.text
    assert "does not say why" in others.text
    assert own.text == "Disk 1 failed on HV-1: the path is gone."


def test_a_drain_is_told() -> None:
    """It names nobody."""
    assert [cause.name for cause in causes(log(1, "01 03:00:00 INFO  [RCM] Initiating DrainNode"))] == [
        "moved-on-request"
    ]


def test_a_log_without_dates_may_begin_at_midnight() -> None:
    """People cut ids and dates off."""
    case = read_lines("x.log", ["00:00:30.000 ERR   [QUORUM] Node 3: Lost quorum (3)"])
    assert [cause.name for cause in causes(case)] == ["cut-off"]


def test_a_section_of_events_does_not_move_the_log() -> None:
    """Events of noon stand before a log of the night; the other node was told to stop."""
    begin = "[System] 00000b1c.00000a0c::2024/05/01-12:00:00.000 INFO  The Cluster service was successfully started"
    rows = [
        f"00000b1c.00000a0c::2024/05/01-03:00:02.000 {lost(2, '1 3')}",
        "00000b1c.00000a0c::2024/05/01-04:00:00.000 INFO  x",
    ]
    first = read_lines("HV-1.log", ["Current node: name (HV-1) id (1)", begin, *rows])
    second = log(2, "01 02:00:00 INFO  [RCM] tick", "01 03:00:00 INFO  [CS] Service Stopping...")
    assert [(cause.name, cause.lost) for cause in causes(first, second)] == [("stopped-on-purpose", ("HV-2",))]


def test_a_loss_that_stands_in_the_events_alone_is_seen() -> None:
    """They reach further back than the log."""
    text = "ERR   Cluster node 'HV-2' was removed from the active failover cluster membership."
    assert [cause.lost for cause in causes(log(1, f"01 12:00:00 {text}"))] == [("HV-2",)]


def test_a_pause_of_a_volume_alone_is_harmless() -> None:
    """And says nothing of who owns it."""
    text = "has entered a paused state because of 'STATUS_CSV_NO_SNAPSHOTS(c0130021)'"
    (cause,) = causes(log(1, f"01 12:00:00 ERR   Cluster Shared Volume 'Volume1' ('Cluster Disk 1') {text}"))
    assert (cause.name, cause.sure) == ("volume-paused", Sure.POSSIBLE)
    assert "network" not in cause.text


def test_a_node_that_takes_minutes_to_start_died_once() -> None:
    """What the others saw and what it says itself are one death."""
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
def test_an_exported_event_may_name_less_than_expected(event: int, text: str, tmp_path: Path) -> None:
    """Texts are translated, and left out: something is told all the same."""
    rows = [f'Error,5/1/2024 3:00:0{n} AM,Microsoft-Windows-FailoverClustering,{event},R,"{text}"' for n in (1, 2)]
    (tmp_path / "events.csv").write_text("\n".join(["Level,Date and Time,Source,Event ID,Task Category", *rows]))
    assert causes(exported_events.read(tmp_path / "events.csv"))


def test_a_side_that_lost_the_witness_was_cut_off_together() -> None:
    """Two of four stop: the witness is well, and the network between the sides is at fault. So it is played again."""
    alone = [
        "INFO  [NDP] All routes for route (virtual) local a to remote fe80::1:~0~ are down",
        "WARN  [QUORUM] Node {node}: One off quorum (3 4)",
        "ERR   [RES] File Share Witness <FSW>: Failed to arbitrate for \\\\fs1\\wit with 32",
        "ERR   [QUORUM] Node {node}: Lost quorum (3 4)",
    ]
    sides = [log(node, *(f"01 10:00:0{at} {row.format(node=node)}" for at, row in enumerate(alone))) for node in (3, 4)]
    found = explained(*sides)
    assert [(cause.name, cause.lost) for cause in found.causes] == [("cut-off", ("HV-3", "HV-4"))]
    assert 'side = ["HyperV-3", "HyperV-4"]' in replay.scenario(found)


def test_deaths_a_while_apart_are_played_a_while_apart() -> None:
    """Dynamic quorum lives from the time between them."""
    gone = "INFO  [NETWORK] Lost connection to node HV-{node}"
    found = explained(
        log(
            1,
            *(f"01 10:00:00 {gone.format(node=5)}", f"01 10:00:01 {lost(5, '1 2 3 4')}"),
            *(f"01 10:00:30 {gone.format(node=4)}", f"01 10:00:31 {lost(4, '1 2 3')}"),
        )
    )
    assert [cause.lost for cause in found.causes] == [("HV-5",), ("HV-4",)]
    assert "wait_s = 30.000" in replay.scenario(found)


def test_a_quarantined_node_is_known_by_its_number_and_says_so_itself() -> None:
    """The line names it, and its losses have its number."""
    losses = [f"01 10:{minute}:00 {lost(2, '1 3')}" for minute in (10, 25, 40)]
    (seen,) = causes(log(1, *losses, "01 10:40:02 ERR   Cluster node 'HV-2' has been quarantined."))
    assert "HV-2 left the cluster suddenly 3 times" in seen.text
    (own,) = causes(log(2, "01 10:41:00 ERR   [JPM] Node 2: I have been quarantined"))
    assert (own.name, own.lost) == ("quarantined", ("HV-2",))


def test_who_defends_its_disk_is_alive() -> None:
    """Its key is on the reservation that could not be taken: 170."""
    refused = "Failed to preempt reservation, new key 200002734d, old key 100001734d, status 170"
    found = causes(log(2, f"01 10:00:00 {lost(1, '2', 2)}", f"01 10:00:06 WARN  [RES] Physical Disk <Q>: {refused}"))
    assert found[0].name == "cut-off"
    assert "lives and defends Q" in found[0].text


@pytest.mark.parametrize(
    ("cause", "said"),
    [
        ("database-down", "SQL server service is not alive"),
        ("database-component", "Failure detected, the state of system component is error"),
    ],
)
def test_what_sql_server_says_of_itself_is_told(cause: str, said: str) -> None:
    """That its resource failed is what follows."""
    begin = "01 10:00:00 ERR   [RES] SQL Server Availability Group <AG1>: [hadrag]"
    failed = "01 10:00:00 WARN  [RHS] Resource AG1 IsAlive has indicated failure."
    found = causes(log(1, f"{begin} {said}", f"{begin} Resource Alive result 0.", failed))
    assert [each.name for each in found] == [cause]


def test_an_error_of_the_storage_is_no_reservation_to_clear() -> None:
    """1117: nobody need hold the disk."""
    (cause,) = causes(log(1, "01 10:00:00 ERR   [RES] Physical Disk <Q>: PR reserve failed, status 1117"))
    assert "Clear a reservation" not in cause.advice


def test_logs_that_name_nobody_else_are_a_guess() -> None:
    """They may be of two clusters: nothing is certain then, and it is said."""
    found = explained(log(1, f"01 10:00:00 {lost(2, '1 3')}"), log(2, "01 10:00:00 INFO  [CS] Service Stopping..."))
    assert found.is_guess
    assert all(cause.sure is not Sure.CERTAIN for cause in found.causes)


def test_a_stray_file_in_a_folder_is_left_out(tmp_path: Path) -> None:
    """An empty log is that of a node that was off. One that is named must be there."""
    (tmp_path / "HV-1_cluster.LOG").write_text(f"00000b1c.00000a0c::2024/05/01-10:00:00.000 {lost(2, '1 3')}\n")
    (tmp_path / "HV-2_cluster.log").touch()
    hvc = [sys.executable, "-c", "from orchestrator.cli import main; main()", "explain", "--json"]
    told = subprocess.run([*hvc, str(tmp_path)], capture_output=True, text=True, check=True)
    assert json.loads(told.stdout)[0]["causes"][0]["lost"] == ["node 2"]
    assert "HV-2_cluster.log has no line of a cluster log; it is left out" in told.stderr
    assert subprocess.run([*hvc, str(tmp_path / "HV-2_cluster.log")], capture_output=True, check=False).returncode == 4


def test_a_quarantine_counts_the_leaves_of_one_hour() -> None:
    """A crash of the day before is a matter of its own, and a polite leave is none."""
    polite = "INFO  [CORE] Graceful shutdown reported by node HV-2, reason ServiceShutdown"
    back = "INFO  [CORE] Node 1: New View is <ViewChanged joiners=(2) downers=() newView=9(1 2 3) oldView=8()/>"
    found = causes(
        log(
            1,
            *(f"01 03:00:00 {polite}", f"01 03:00:01 {lost(2, '1 3')}", f"01 03:09:00 {back}"),
            f"02 15:00:00 {lost(2, '1 3')}",
            *(f"03 10:{minute}:00 {lost(2, '1 3')}" for minute in (10, 25, 40)),
            "03 10:40:02 ERR   Cluster node 'HV-2' has been quarantined.",
        )
    )
    assert [cause.name for cause in found] == ["quarantined", "node-died", "stopped-on-purpose"]
    assert "3 times within an hour" in found[0].text


def test_a_witness_that_refuses_is_there() -> None:
    """5, access denied: nobody has to bring the share back."""
    said = "File Share Witness <FSW>: Failed to create or open directory \\\\fs1\\wit, error 5."
    (cause,) = causes(log(1, f"01 10:00:00 ERR   [RES] {said}"))
    assert "refused HV-1" in cause.text
    assert "full control" in cause.advice


def test_groups_keep_their_whole_names() -> None:
    """SQL Server's own group has parentheses; people write commas."""
    names = ("SQL Server (MSSQLSERVER)", "Sales, East", "node 3")
    (cause,) = causes(log(1, *(f"01 10:00:00 INFO  [RCM] rcm::RcmApi::MoveGroup: ({name}, 2)" for name in names)))
    assert cause.groups == names


def test_a_storm_of_moves_hides_nothing() -> None:
    """Eighty machines leave a host before it dies."""
    moved = "INFO  [RCM] move of group vm{at} from HV-1(1) to HV-2(2) of type MoveType::Manual is about to succeed"
    found = explained(
        log(1, *(f"01 10:00:{at // 2:02} {moved.format(at=at)}" for at in range(80)), f"01 10:01:00 {lost(2, '1 3')}")
    )
    told = [*story.told(found, evidence=False)]
    assert any("group vm0 moved to HV-2 (Manual), and 79 more like it" in line for line in told)
    assert any("HV-2 left" in line for line in told)
    assert "vm0, vm1, vm2, vm3, vm4 and 75 others" in found.causes[-1].text


def test_days_are_told_apart() -> None:
    """Each cause says when; the story names a new day."""
    found = explained(log(1, f"01 10:00:00 {lost(2, '1 3')}", f"04 09:00:00 {lost(3, '1')}"))
    told = [*story.told(found, evidence=False)]
    assert [line.strip() for line in told if "When" in line] == [
        "When: 2024-05-04 09:00:00.",
        "When: 2024-05-01 10:00:00.",
    ]
    assert "    2024-05-04" in told


def test_a_node_that_dies_after_its_patches_has_died() -> None:
    """It had left politely, and was back for five minutes."""
    polite = "INFO  [CORE] Graceful shutdown reported by node HV-2, reason ServiceShutdown"
    back = "INFO  [CORE] Node 1: New View is <ViewChanged joiners=(2) downers=() newView=9(1 2 3) oldView=8()/>"
    found = causes(
        log(
            1,
            f"01 03:00:00 {polite}",
            f"01 03:00:01 {lost(2, '1 3')}",
            f"01 03:03:30 {back}",
            f"01 03:08:00 {lost(2, '1 3')}",
        )
    )
    assert [cause.name for cause in found] == ["node-died", "stopped-on-purpose"]


def test_a_service_that_ends_by_itself_has_crashed() -> None:
    """The process that hosts resources says that it ended, whatever the reason."""
    ended = "WARN  [RHS] Cluster service has terminated. Cluster.Service.Running.Event got signaled."
    (cause,) = causes(log(1, f"01 12:00:00 {ended}", "01 12:01:00 INFO  ---+ LOG BEGIN +---"))
    assert (cause.name, cause.lost) == ("node-died", ("HV-1",))


def test_a_failure_that_only_the_cluster_service_tells_is_seen() -> None:
    """An address has no health check that is told of."""
    said = "HandleMonitorReply: FAILURENOTIFICATION for 'Shop IP', gen(0) result 1/0."
    assert [cause.name for cause in causes(log(1, f"01 10:00:00 INFO  [RCM] {said}"))] == ["resource-failed"]


def test_one_role_without_its_account_does_not_hide_another_one() -> None:
    """Six minutes later another service dies by itself."""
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


def test_a_volume_pauses_for_its_storage_or_for_its_owner() -> None:
    """Only a pause without either is harmless, and that is told last."""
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


def test_a_node_that_was_cut_off_and_is_back_hides_no_death() -> None:
    """Seven minutes later another one dies."""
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
    assert [cause.name for cause in found] == ["cut-off", "node-died"]


def test_what_took_a_node_down_comes_before_what_damaged_nobody() -> None:
    """A share that was silent an hour before, and a role that recovered three days ago."""
    share = "ERR   [RES] File Share Witness <FSW>: Failed to create or open directory \\\\fs1\\wit, error 53."
    stopped = log(1, f"01 16:00:00 {share}", "01 17:00:00 INFO  [CS] Service Stopping...")
    assert [cause.name for cause in causes(stopped)] == ["stopped-on-purpose", "witness-lost"]
    hiccup = "WARN  [RHS] Resource Labels IsAlive has indicated failure."
    gone = log(1, f"01 02:00:00 {hiccup}", f"04 10:00:00 {lost(2, '1 3')}")
    assert [cause.name for cause in causes(gone)] == ["node-died", "resource-failed"]


def test_a_disk_that_the_unreachable_node_holds_is_where_it_belongs() -> None:
    """170, and the key is that of the node which cannot be reached: nobody is to clear it."""
    refused = "Failed to preempt reservation, new key 200002734d, old key 100001734d, status 170"
    missing = "INFO  [JPM] Node 2: No connection to node(s) (1). Cannot join yet"
    found = causes(log(2, f"01 11:00:36 WARN  [RES] Physical Disk <Q>: {refused}", f"01 11:01:40 {missing}"))
    assert [cause.name for cause in found] == ["cannot-join"]


def test_a_cluster_that_formed_at_the_second_try_runs() -> None:
    """After a planned shutdown one node was early."""
    needed = "INFO  [QUORUM] To achieve quorum cluster needs at least 2 of quorum votes. There is only 1 running"
    (cause,) = causes(log(1, f"01 08:01:30 {needed}", "01 08:05:00 INFO  [RCM] regained quorum, restarting"))
    assert "Now it runs" in cause.text
    assert quorum(log(1, f"01 08:01:30 {needed}")) == "never reached"


def test_all_names_fail_for_one_reason() -> None:
    """1311: no domain controller answers."""
    said = "Network Name <{name}>: Unable to Logon. winError 1311"
    rows = [
        row
        for name in ("FILES", "SHOP")
        for row in (
            f"01 14:10:00 WARN  [RES] {said.format(name=name)}",
            f"01 14:10:01 ERR   [RHS] Online for resource {name} failed.",
        )
    ]
    assert [cause.name for cause in causes(log(1, *rows))] == ["no-domain-controller"]
