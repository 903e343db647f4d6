"""A running node that does not reply is not evidence of anything, and a short pause does not cost it its VMs."""

import asyncio
import itertools
from pathlib import Path
from typing import Any

import pytest

from hvcluster.v1 import node_pb2
from model.lab.lab import LAB_TIME_SCALE
from model.lab.scenario_file import parse
from model.scenario.faults import FreezeProcess, ThawProcess
from model.scenario.scenario import Expectation, GroupObservation, Observation, ScenarioStep, unmet
from model.values import replace
from orchestrator.scenario.run import CONTAINER_TIME_SCALE, run
from runtime.rpc import channels
from sim.scenario.run import run as simulate
from tests.scenarios.files import find, read
from tests.support.timing import TIME_SCALE

LAB = 'why = "a test"\n[lab]\nnodes = 3\nvms = 1\nowners = [1]\n'


@pytest.mark.parametrize(
    ("state", "expect"),
    [
        ("ONLINE", Expectation(1, online=("D1",))),
        ("ONLINE", Expectation(1, served=("all",))),
        ("ONLINE", Expectation(1, off=("HyperV-1",))),
        ("OFFLINE", Expectation(1, down=("D1",))),
    ],
)
def test_expectation_about_a_silent_node_is_not_met(state: str, expect: Expectation) -> None:
    """The reason names the node instead of claiming that it runs nothing."""
    seen = Observation(
        {"D1": GroupObservation(state, "HyperV-1", 1)}, {"HyperV-1": "UP"}, silent=frozenset({"HyperV-1"})
    )
    assert unmet(expect, seen, seen) == "HyperV-1 did not reply to the status query"


@pytest.mark.parametrize(
    "expect",
    [Expectation(1, down=("D1",)), Expectation(1, down=("all",)), Expectation(1, online=("D1",))],
)
def test_vms_are_unknown_if_no_leader_replies_and_a_node_is_silent(expect: Expectation) -> None:
    seen = Observation(silent=frozenset({"HyperV-1"}))
    assert unmet(expect, seen, seen) == "HyperV-1 did not reply to the status query"


@pytest.mark.system
async def test_hold_survives_a_channel_in_reconnect_backoff(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Calls on such a channel fail immediately, so retries without a pause would all fail."""
    unary, loop, lost = channels.unary, asyncio.get_running_loop(), itertools.count()
    backoff_ends = [0.0]

    async def lose_replies(method: Any, request: Any, deadline_s: float) -> channels.CallResult[Any]:
        result = await unary(method, request, deadline_s)
        if isinstance(result.reply, node_pb2.StatusReply) and result.reply.node == 1 and loop.time() < backoff_ends[0]:
            next(lost)
            return channels.CallResult(channels.CallOutcome.UNAVAILABLE, None)
        return result

    def begin_backoff(line: str) -> None:
        if line == "heal":
            backoff_ends[0] = loop.time() + channels.BACKOFF_MAX_MS / 1000

    monkeypatch.setattr(channels, "unary", lose_replies)
    step = '[[step]]\ndo = "heal"\nexpect = { hold = true, within_s = 1, online = ["D1"], healthy = true }\n'
    outcome = await run(parse("backoff", LAB + step), tmp_path, begin_backoff, time_scale=TIME_SCALE)
    assert outcome.broken == ""
    assert next(lost) > 0


@pytest.mark.parametrize(("time_scale", "survives"), [(LAB_TIME_SCALE, False), (CONTAINER_TIME_SCALE, True)])
def test_starved_witness_holder_keeps_quorum_with_the_timers_of_containers(time_scale: float, survives: bool) -> None:
    """The pair that wins an even split depends on the witness's holder, which gets no CPU time for 1.5 real seconds."""
    split = read(find("even-split-file-share"))
    pause = (
        ScenarioStep(FreezeProcess("holder of the witness"), wait_s=1.5 / time_scale),
        *(ScenarioStep(ThawProcess(node.name)) for node in split.lab.nodes),
    )
    hold = next(at for at, step in enumerate(split.steps) if step.expect is not None and step.expect.hold)
    result = simulate(replace(split, steps=(*split.steps[:hold], *pause, *split.steps[hold:])))
    lease_expired = any("too few voters responded" in fact.reason for fact in result.facts)
    assert (result.problem == "", lease_expired) == (survives, not survives)
