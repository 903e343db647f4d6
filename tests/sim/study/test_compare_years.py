"""Years of the comparison: held against formulas and the votes themselves, and from rates to a picture."""

from __future__ import annotations

import math
import random
from dataclasses import replace
from pathlib import Path

import pytest

from model.cluster.properties import DEFAULT_PROFILE, defaults
from model.cluster.vocabulary import NOBODY, NodeId
from orchestrator.cli import run
from sim.cli.compare import expectations, main
from sim.study.compare import Cell, Topology, Trouble
from sim.study.compare_report import draw, years_text
from sim.study.compare_years import NAMES, Outlook, Pair, years
from sim.study.quorum import Membership
from sim.study.study_file import Question, Rate, read_question
from sim.study.years import YEAR_S
from tests.house import tree
from tests.sim.study.study_bench import NEVER, rate

CELLS = {place: Cell(within_s, 0) for place, within_s in expectations(tree.ROOT / "studies" / "compare.toml").items()}
RATES = tree.ROOT / "studies" / "faults.toml"


def outlooks(span: float, **rates: Rate) -> dict[Topology, Outlook]:
    """The years of each topology; what is not named never fails."""
    question = Question("a test asks", span, 1, {name: rates.get(name, NEVER) for name in NAMES})
    return {outlook.topology: outlook for outlook in years(question, CELLS, workers=1)}


def test_a_host_that_dies_costs_its_repair_or_a_takeover() -> None:
    """Held against formulas: the share of repair on one host, and with another host a takeover for each death."""
    found = outlooks(400, host_killed=rate(500, 1))
    for topology in (Topology.NONE, Topology.ONE_HOST):
        assert found[topology].unavailability.mean == pytest.approx(1 / 501, rel=0.05)
    for topology in (Topology.HOSTS, Topology.GUESTS, Topology.BOTH):
        takeover_s = CELLS[Trouble.HOST_KILLED, topology].away_s
        assert takeover_s is not None
        deaths = YEAR_S / 3600 / 501
        both_s = 3600 * 2 * deaths / 500  # either host dies while the other is mended; the last one returns in an hour
        minutes = (deaths * takeover_s + both_s) / 60
        assert found[topology].incidents_a_year == pytest.approx(deaths, rel=0.05)
        assert found[topology].minutes_a_year.mean == pytest.approx(minutes, rel=0.25)


def test_only_guest_clusters_outlive_a_corrupt_disk() -> None:
    """Issue 6: a host cluster takes the fault along, and another VM has a disk of its own."""
    found = outlooks(400, os_corrupted=rate(2000, 4))
    alone = found[Topology.NONE].minutes_a_year.mean
    assert found[Topology.HOSTS].minutes_a_year.mean == pytest.approx(alone)
    for topology in (Topology.GUESTS, Topology.ONE_HOST, Topology.BOTH):
        assert 0 < found[topology].minutes_a_year.mean < alone / 50


def test_two_nodes_keep_quorum_as_the_votes_say() -> None:
    """Whoever was left last has to return first: what `Pair` says in a line `model/cluster/votes.py` does in steps."""
    chance = random.Random(1)
    properties = replace(defaults(DEFAULT_PROFILE), last_node_keeps_disk_witness=False)  # what `Pair` counts by
    pair, votes, up = Pair(), Membership(2, witness=True, properties=properties), {1, 2}
    waited = 0
    for _ in range(2000):
        node, waiting = NodeId(chance.choice((1, 2))), set(votes.up)
        up = up ^ {node}
        if node in up:
            votes.restore(node)
            votes.forms(waiting)
        else:
            votes.fail(node)
        votes.notice(node)
        assert bool(pair.among(up)) is (votes.leader != NOBODY)
        waited += bool(up) and votes.leader == NOBODY
    assert waited > 100


def test_rates_become_tables_and_a_picture(tmp_path: Path) -> None:
    """Output: the same answer for any number of workers, a row for each topology, one answer, one picture."""
    question = read_question(str(RATES), RATES.read_bytes(), NAMES)
    assert math.isfinite(question.years)
    short = Question(question.why, 80, question.seed, question.rates)
    found = years(short, CELLS, workers=1)
    assert found == years(short, CELLS, workers=2)
    text = years_text(short, found)
    assert all(f"| {each.value} | 99." in text for each in Topology)
    assert all(f"| {each.value} | " in text for each in Trouble)
    pictures = [tmp_path / "one.svg", tmp_path / "two.svg"]
    for picture in pictures:
        draw(CELLS, found, picture)
    assert pictures[0].read_bytes() == pictures[1].read_bytes()
    assert "until mended" in pictures[0].read_text(encoding="utf-8")


@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        (("--years", "10"), "--years needs --rates FILE"),
        (("--rates", str(RATES), "--years", "0"), "--years is 0; choose 1 to"),
        (("--plot", "out.gif"), "ends in .svg or .png"),
        (("--rates", "none.toml"), "none.toml: No such file"),
        (("--rates", str(RATES.with_name("compare.toml"))), "the rates of `host_killed` are missing"),
    ],
)
def test_a_mistake_is_told_before_anything_is_played(
    arguments: tuple[str, ...], words: str, capsys: pytest.CaptureFixture[str]
) -> None:
    """Bad input: status 2 and the remedy."""
    try:
        status: object = main(list(arguments))
    except SystemExit as ended:
        status = ended.code
    assert status == 2
    assert words in capsys.readouterr().err


def test_every_name_leads_to_one_comparison(capsys: pytest.CaptureFixture[str]) -> None:
    """Issue 6: `hvc study compare`; `hvc sim compare` stays what it was."""
    said = []
    for words in (["study", "compare"], ["sim", "compare"], ["sim", "study", "compare"]):
        with pytest.raises(SystemExit):
            run([*words, "--help"])
        said.append(capsys.readouterr().out)
    assert said[0] == said[1] == said[2]
    assert "hvc study compare --rates studies/faults.toml" in said[0]
