"""Correlation of the logs of several nodes."""

from pathlib import Path

from click.testing import CliRunner

from analysis.explain import replay
from analysis.explain.analyse import analyse
from frontends.cli.lab.explain import explain
from tests.analysis.explain.inline_logs import causes, explained, log, lost

GONE = "WARN  [NETWORK] Lost connection to node HV-{node}"
NO_QUORUM = "ERR   [QUORUM] Node {node}: Lost quorum ({node})"
BEGIN = "INFO  ---+ LOG BEGIN +---"
GRACEFUL = "INFO  [CORE] Graceful shutdown reported by node HV-2, reason ServiceShutdown"


def test_quorum_loss_after_a_graceful_stop_is_not_blamed_on_the_network() -> None:
    """One of two nodes is patched, and there is no witness."""
    found = causes(
        log(1, f"01 10:00:00 {GRACEFUL}", f"01 10:00:01 {lost(2, '1')}", f"01 10:00:02 {NO_QUORUM.format(node=1)}")
    )
    assert [cause.name for cause in found] == ["left-alone", "stopped-on-purpose"]
    assert "HV-2 had been shut down gracefully. With no other node reachable, HV-1" in found[0].text
    assert "network" not in found[0].advice


def test_quorum_loss_after_a_peers_death_is_blamed_on_the_peer() -> None:
    """The peer's log ends and restarts minutes later."""
    alone = log(
        1,
        f"01 10:00:00 {GONE.format(node=2)}",
        f"01 10:00:01 {lost(2, '1')}",
        f"01 10:00:02 {NO_QUORUM.format(node=1)}",
    )
    dead = log(2, "01 09:59:58 INFO  [RCM] tick", f"01 10:05:00 {BEGIN}", "01 11:00:00 INFO  [RCM] tick")
    (cause,) = causes(alone, dead)
    assert (cause.name, cause.lost) == ("node-died", ("HV-2",))
    assert "HV-1 had no majority on its own" in cause.text
    assert "System log of HV-2" in cause.advice


def test_long_reboot_is_one_death() -> None:
    """The last line before the gap gives the time, not the first line after it."""
    seen = log(1, f"01 10:00:00 {GONE.format(node=2)}", f"01 10:00:01 {lost(2, '1 3')}")
    own = log(2, "01 09:59:58 INFO  [RCM] tick", f"01 10:25:00 {BEGIN}")
    (cause,) = causes(seen, own)
    assert (cause.name, cause.lost) == ("node-died", ("HV-2",))
    assert "stopped unexpectedly after 09:59:58" in cause.text


def test_node_that_notices_the_loss_late_had_stalled() -> None:
    """In a partition, both sides notice at the same time."""
    others = [log(node, f"01 10:00:00 {lost(2, '1 3', node)}") for node in (1, 3)]
    late, prompt = (
        log(2, f"01 10:00:{at} {GONE.format(node=1)}", f"01 10:00:{at} {NO_QUORUM.format(node=2)}")
        for at in ("40", "02")
    )
    assert [(cause.name, cause.lost) for cause in causes(*others, late)] == [("stood-still", ("HV-2",))]
    assert [(cause.name, cause.lost) for cause in causes(*others, prompt)] == [("cut-off", ("HV-2",))]


def test_same_problem_with_two_resources_is_two_causes() -> None:
    message = "ERR   [RES] Network Name <{name}>: Online of existing computer account failed. status 80072030"
    found = causes(
        log(1, f"01 10:00:00 {message.format(name='FILES')}", f"01 10:00:01 {GONE.format(node=2)}"),
        log(2, f"01 10:00:30 {message.format(name='PAYROLL')}", f"01 10:00:31 {GONE.format(node=1)}"),
    )
    assert [name for name in ("FILES", "PAYROLL") for cause in found if name in cause.text] == ["FILES", "PAYROLL"]


def test_logs_of_two_clusters_are_two_reports() -> None:
    """Node 2 has a different name in each log."""
    one = log(1, f"01 10:00:00 {GONE.format(node=2)}", f"01 10:00:01 {lost(2, '1 3')}")
    other = log(9, f"01 10:00:00 {GONE.format(node=8)}", f"01 10:00:01 {lost(2, '9 3', 9)}")
    assert len(analyse([one, other])) == 2


def test_replay_restarts_a_node_that_rejoined() -> None:
    """Otherwise the next death would hit a weaker cluster than the real one. Long waits are shortened."""
    back = "INFO  [CORE] Node 1: New View is <ViewChanged joiners=(2) downers=() newView=9(1 2 7) oldView=8()/>"
    found = explained(log(1, f"01 10:00:00 {lost(2, '1 7')}", f"01 10:06:00 {back}", f"01 10:50:00 {lost(7, '1 2')}"))
    steps = replay.scenario(found.history).split("[[step]]")
    assert [step.split() for step in steps[2:7]] == [
        ["do", "=", '"kill"', "target", "=", '"HyperV-2"'],
        ["wait_s", "=", "360.000"],
        ["do", "=", '"start"', "target", "=", '"HyperV-2"'],
        ["wait_s", "=", "900.000"],
        ["do", "=", '"kill"', "target", "=", '"HyperV-3"'],
    ]
    assert "nodes = 3" in steps[0]


def test_logs_with_the_same_file_name_are_cited_with_their_node(tmp_path: Path) -> None:
    """The report is printed even though --scenario fails."""
    for node in (1, 2):
        (tmp_path / f"HV-{node}").mkdir()
        message = f"File Share Witness <FSW>: Failed to create or open directory \\\\fs{node}\\wit, error 53."
        lines = [
            f"Current node: name (HV-{node}) id ({node})",
            f"00000b1c.00000a0c::2024/05/01-10:00:00.000 ERR   [RES] {message}",
        ]
        (tmp_path / f"HV-{node}" / "Cluster.log").write_text("\n".join(lines))
    done = CliRunner().invoke(explain, [str(tmp_path), "--evidence", "--scenario", str(tmp_path / "x.toml")])
    assert "Cluster.log of HV-1, line 2" in done.output
    assert done.exception is not None, "there is nothing to replay"


def test_simultaneous_power_loss_is_one_cause() -> None:
    """All logs end at the same moment and restart at different times."""
    own = [log(node, "01 03:11:00 INFO  [RCM] tick", f"01 03:{node}1:00 {BEGIN}") for node in (3, 4, 5)]
    (cause,) = causes(*own)
    assert cause.lost == ("HV-3", "HV-4", "HV-5")
    assert "at the same time" in cause.text


def test_witness_unreachable_across_a_partition_is_not_a_separate_cause() -> None:
    missed = "ERR   [RES] File Share Witness <FSW>: Failed to arbitrate for \\\\fs1\\wit with 53"
    far = log(
        2,
        *(f"01 10:00:10 {GONE.format(node=1)}", f"01 10:00:10 {lost(1, '2', 2)}", f"01 10:00:31 {missed}"),
        f"01 10:01:40 {NO_QUORUM.format(node=2)}",
    )
    near = log(1, f"01 10:00:10 {GONE.format(node=2)}", f"01 10:00:10 {lost(2, '1')}")
    assert [cause.name for cause in causes(near, far)] == ["cut-off"]


def test_resource_that_fails_to_start_on_all_nodes_is_one_cause() -> None:
    failed = "ERR   [RHS] Online for resource Labels failed."
    (cause,) = causes(
        log(1, f"01 10:00:00 {failed}", f"01 10:00:01 {GONE.format(node=2)}"),
        log(2, f"01 10:00:20 {failed}", f"01 10:00:21 {GONE.format(node=1)}"),
    )
    assert "also failed to start on 1 of the other nodes" in cause.text
