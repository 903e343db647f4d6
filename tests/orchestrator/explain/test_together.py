"""The logs of several nodes: what each says of itself and of the others, and whom to believe."""

from __future__ import annotations

from pathlib import Path

from click.testing import CliRunner

from orchestrator.cli.lab.explain import explain
from orchestrator.explain import replay
from orchestrator.explain.together import incidents
from tests.orchestrator.explain.written import causes, explained, log, lost

GONE = "WARN  [NETWORK] Lost connection to node HV-{node}"
NO_QUORUM = "ERR   [QUORUM] Node {node}: Lost quorum ({node})"
BEGIN = "INFO  ---+ LOG BEGIN +---"
POLITE = "INFO  [CORE] Graceful shutdown reported by node HV-2, reason ServiceShutdown"


def test_who_is_left_alone_by_a_polite_stop_has_no_fault_in_its_network() -> None:
    """One of two nodes is patched, and there is no witness."""
    found = causes(
        log(1, f"01 10:00:00 {POLITE}", f"01 10:00:01 {lost(2, '1')}", f"01 10:00:02 {NO_QUORUM.format(node=1)}")
    )
    assert [cause.name for cause in found] == ["left-alone", "stopped-on-purpose"]
    assert "HV-2 had been stopped in good order. HV-1 saw nobody else" in found[0].text
    assert "network" not in found[0].advice


def test_who_is_left_alone_by_a_death_is_not_to_blame() -> None:
    """The other log knows: it ends, and begins again minutes later."""
    alone = log(
        1,
        f"01 10:00:00 {GONE.format(node=2)}",
        f"01 10:00:01 {lost(2, '1')}",
        f"01 10:00:02 {NO_QUORUM.format(node=1)}",
    )
    dead = log(2, "01 09:59:58 INFO  [RCM] tick", f"01 10:05:00 {BEGIN}", "01 11:00:00 INFO  [RCM] tick")
    (cause,) = causes(alone, dead)
    assert (cause.name, cause.lost) == ("node-died", ("HV-2",))
    assert "HV-1 alone was no majority" in cause.text
    assert "System log of HV-2" in cause.advice


def test_a_reboot_that_takes_long_is_one_death() -> None:
    """Its last line says when, not its first one after it."""
    seen = log(1, f"01 10:00:00 {GONE.format(node=2)}", f"01 10:00:01 {lost(2, '1 3')}")
    own = log(2, "01 09:59:58 INFO  [RCM] tick", f"01 10:25:00 {BEGIN}")
    (cause,) = causes(seen, own)
    assert (cause.name, cause.lost) == ("node-died", ("HV-2",))
    assert "ended without a word after 09:59:58" in cause.text


def test_who_misses_the_others_long_after_they_missed_it_stood_still() -> None:
    """Both sides of a cut notice it at the same time."""
    others = [log(node, f"01 10:00:00 {lost(2, '1 3', node)}") for node in (1, 3)]
    late, at_once = (
        log(2, f"01 10:00:{at} {GONE.format(node=1)}", f"01 10:00:{at} {NO_QUORUM.format(node=2)}")
        for at in ("40", "02")
    )
    assert [(cause.name, cause.lost) for cause in causes(*others, late)] == [("stood-still", ("HV-2",))]
    assert [(cause.name, cause.lost) for cause in causes(*others, at_once)] == [("cut-off", ("HV-2",))]


def test_the_same_trouble_with_two_things_is_two_causes() -> None:
    """Each node misses another account."""
    said = "ERR   [RES] Network Name <{name}>: Online of existing computer account failed. status 80072030"
    found = causes(
        log(1, f"01 10:00:00 {said.format(name='FILES')}", f"01 10:00:01 {GONE.format(node=2)}"),
        log(2, f"01 10:00:30 {said.format(name='PAYROLL')}", f"01 10:00:31 {GONE.format(node=1)}"),
    )
    assert [name for name in ("FILES", "PAYROLL") for cause in found if name in cause.text] == ["FILES", "PAYROLL"]


def test_two_clusters_in_one_folder_are_two_incidents() -> None:
    """Node 2 has one name in a cluster."""
    one = log(1, f"01 10:00:00 {GONE.format(node=2)}", f"01 10:00:01 {lost(2, '1 3')}")
    other = log(9, f"01 10:00:00 {GONE.format(node=8)}", f"01 10:00:01 {lost(2, '9 3', 9)}")
    assert len(incidents([one, other])) == 2


def test_a_node_that_came_back_comes_back_when_it_is_played() -> None:
    """Else the next death would find a cluster that was not so weak. Days are played in minutes."""
    back = "INFO  [CORE] Node 1: New View is <ViewChanged joiners=(2) downers=() newView=9(1 2 7) oldView=8()/>"
    found = explained(log(1, f"01 10:00:00 {lost(2, '1 7')}", f"01 10:06:00 {back}", f"04 10:00:00 {lost(7, '1 2')}"))
    steps = replay.scenario(found).split("[[step]]")
    assert [step.split() for step in steps[2:7]] == [
        ["do", "=", '"kill"', "target", "=", '"HyperV-2"'],
        ["wait_s", "=", "360.000"],
        ["do", "=", '"start"', "target", "=", '"HyperV-2"'],
        ["wait_s", "=", "900.000"],
        ["do", "=", '"kill"', "target", "=", '"HyperV-3"'],
    ]
    assert "nodes = 3" in steps[0]


def test_logs_may_lie_in_a_folder_a_node_and_be_called_alike(tmp_path: Path) -> None:
    """Then a line is cited with its node. What cannot be played is explained all the same."""
    for node in (1, 2):
        (tmp_path / f"HV-{node}").mkdir()
        said = f"File Share Witness <FSW>: Failed to create or open directory \\\\fs{node}\\wit, error 53."
        lines = [
            f"Current node: name (HV-{node}) id ({node})",
            f"00000b1c.00000a0c::2024/05/01-10:00:00.000 ERR   [RES] {said}",
        ]
        (tmp_path / f"HV-{node}" / "Cluster.log").write_text("\n".join(lines))
    done = CliRunner().invoke(explain, [str(tmp_path), "--evidence", "--scenario", str(tmp_path / "x.toml")])
    assert "Cluster.log of HV-1, line 2" in done.output
    assert done.exception is not None, "there is nothing to play"


def test_a_room_without_power_is_one_cause() -> None:
    """The logs of all nodes end at the same moment; each begins again when it begins."""
    own = [log(node, "01 03:11:00 INFO  [RCM] tick", f"01 03:{node}1:00 {BEGIN}") for node in (3, 4, 5)]
    (cause,) = causes(*own)
    assert cause.lost == ("HV-3", "HV-4", "HV-5")
    assert "at the same time" in cause.text


def test_a_share_that_the_far_side_of_a_cut_misses_is_no_cause() -> None:
    """It lies on the other side."""
    missed = "ERR   [RES] File Share Witness <FSW>: Failed to arbitrate for \\\\fs1\\wit with 53"
    far = log(
        2,
        *(f"01 10:00:10 {GONE.format(node=1)}", f"01 10:00:10 {lost(1, '2', 2)}", f"01 10:00:31 {missed}"),
        f"01 10:01:40 {NO_QUORUM.format(node=2)}",
    )
    near = log(1, f"01 10:00:10 {GONE.format(node=2)}", f"01 10:00:10 {lost(2, '1')}")
    assert [cause.name for cause in causes(near, far)] == ["cut-off"]


def test_a_resource_that_starts_nowhere_is_not_the_nodes_fault() -> None:
    """Each log tells of its own try."""
    failed = "ERR   [RHS] Online for resource Labels failed."
    (cause,) = causes(
        log(1, f"01 10:00:00 {failed}", f"01 10:00:01 {GONE.format(node=2)}"),
        log(2, f"01 10:00:20 {failed}", f"01 10:00:21 {GONE.format(node=1)}"),
    )
    assert "on 1 more of the nodes it did not start either" in cause.text
