"""The simulations behind the Assess and What if pages: their starting point, their process and their replays."""

import asyncio
import multiprocessing
import os
import signal
import threading

import pytest

from analysis.assess import engine
from analysis.assess.result import Assessment, FailureCase, FailureKind, SingleFailure, VmFate
from analysis.assess.simulation import transcript_of
from analysis.assess.start_state import StartState
from analysis.assess.trial import Trial
from analysis.assess.what_if import Question
from frontends.api.live.scene import Scene, empty
from frontends.console.state.history import history_of
from frontends.console.state.items import all_items, describe, url_of
from frontends.console.state.recordings import SimulatorRun
from frontends.console.state.scene_health import lab_state_of
from frontends.console.state.simulations import Simulations
from frontends.console.state.starting_point import recorded_lab, starting_point
from frontends.console.state.worker import Report, in_process
from model import operations as op
from model.cluster.definition import ClusterDefinition, NodeDefinition, Role, VirtualDisk
from model.cluster.properties import defaults
from model.cluster.vocabulary import US_PER_S, LunId, NodeId
from model.errors import Failure
from model.lab.lab_document import lab_of
from model.lab.lab_file import parse
from model.scenario.actions import Action, Submit, name_of
from model.scenario.fault_domains import domains
from model.scenario.faults import CutLinks, KillProcess
from model.scenario.targets import RACK
from model.status.health import Health, verdict
from model.values import replace
from tests.analysis.assess.designs import SHARE, case, design_text

LAB = lab_of(
    ClusterDefinition(
        "LAB",
        "lab",
        tuple(NodeDefinition(NodeId(number), f"HyperV-{number}") for number in range(1, 5)),
        tuple(Role(f"D{number}", VirtualDisk(LunId(number + 1)), owner=NodeId(number)) for number in range(1, 5)),
        LunId(1),
        properties=defaults("ws2016"),
    )
)
HOSTS = [SingleFailure(FailureKind.HOST, node.name) for node in LAB.nodes]
FAULT_SETS = (
    (KillProcess("HyperV-2"), KillProcess("HyperV-3")),
    (Submit(op.Offline("D2")), Submit(op.Pause("HyperV-4")), KillProcess("HyperV-1")),
    (KillProcess("bus-A"), CutLinks("HyperV-2", ("array",))),
)


def recording_of(trial: Trial, *faults: Action) -> SimulatorRun:
    trial.set_up(faults)
    run = trial.transcript()
    return SimulatorRun(run.definition, run.facts, run.faults)


def essentials(scene: Scene) -> list[object]:
    return [
        {name: view["state"] == "Online" and view["owner"] for name, view in scene["groups"].items()},
        {name: (view["state"], view["vote"]) for name, view in scene["nodes"].items()},
        scene["cluster"]["leader"],
    ]


@pytest.mark.parametrize("faults", FAULT_SETS, ids=lambda faults: name_of(faults[0].kind))
def test_simulator_recreates_a_degraded_lab_from_its_scene(faults: tuple[Action, ...]) -> None:
    original = recording_of(Trial(LAB), *faults)
    lab, start = recorded_lab(original.definition, original.scene)
    again = Trial(lab)
    again.resume(start)
    assert essentials(recording_of(again).scene) == essentials(original.scene)


def test_vm_that_had_failed_at_a_past_moment_is_down_before_any_failure() -> None:
    recording = recording_of(Trial(LAB))
    scene = recording.scene
    scene["groups"]["D2"]["state"] = "Failed"
    lab, start = recorded_lab(recording.definition, scene)
    assessment = engine.assess(lab, [FailureCase(HOSTS[0])], start=start)
    assert [vm.name for vm in assessment.already_down] == ["D2"]


@pytest.mark.parametrize(
    ("faults", "expected"),
    [
        ((), Health.HEALTHY),
        ((Submit(op.Offline("D2")),), Health.HEALTHY),
        ((Submit(op.Pause("HyperV-2")),), Health.DEGRADED),
        ((KillProcess("HyperV-2"),), Health.DEGRADED),
        ((KillProcess("bus-A"),), Health.DEGRADED),
        ((CutLinks("HyperV-2", ("bus",)),), Health.DEGRADED),
        ((CutLinks("HyperV-2", ("array",)),), Health.DEGRADED),
        ((KillProcess("all"),), Health.DOWN),
    ],
)
def test_replay_has_the_health_of_its_last_scene(faults: tuple[Action, ...], expected: Health) -> None:
    """A VM that was taken offline on purpose is no problem, as in `hvc status --check`."""
    recording = recording_of(Trial(LAB), *faults)
    assert verdict(lab_state_of(recording.definition, recording.scene)) is expected


def test_replayed_incident_starts_at_the_failure_and_not_at_the_preparation() -> None:
    """To make another node the leader, the simulator changes the votes for some time before the failure."""
    cluster = LAB.definition("")
    nodes = tuple(NodeDefinition(NodeId(number), f"HyperV-{number}") for number in range(1, 9))
    lab, start = lab_of(replace(cluster, nodes=nodes)), StartState((), "HyperV-7")
    (result,) = engine.assess(lab, [FailureCase(HOSTS[3])], start=start).results
    run = transcript_of(lab, result.case, result.worst.condition, start)
    recording = SimulatorRun(run.definition, run.facts, run.faults, run.began_us)
    killed = recording.fact_log.facts[recording.undisturbed]
    incident = history_of(recording.fact_log).incidents[-1]
    assert (incident.title, incident.start_us) == ("HyperV-4 stopped", killed.wall_us)


def test_racks_are_items_with_the_names_that_commands_use() -> None:
    """Both sites have a rack R1."""
    places = (("East", "R1"), ("East", "R2"), ("West", "R1"), ("West", "R1"))
    cluster = LAB.definition("")
    nodes = tuple(replace(node, site=site, rack=rack) for node, (site, rack) in zip(cluster.nodes, places, strict=True))
    cluster = replace(cluster, nodes=nodes)
    scene = empty(cluster)
    racks = [name for kind, name in all_items(scene) if kind == "rack"]
    assert racks == ["East/R1", "R2", "West/R1"]
    assert all(RACK + name in domains(cluster) for name in racks)
    assert "0 of 2" in describe("rack", "West/R1", scene)
    assert url_of("rack", "West/R1") == "/nodes/rack:West%2FR1"


def test_interim_results_begin_with_one_failure_of_each_kind() -> None:
    """The final result still has the cases in the order in which they were given."""
    cases = [*map(FailureCase, HOSTS[:2]), FailureCase(SingleFailure(FailureKind.ARRAY, "SAN"))]
    interim: list[Assessment] = []
    final = engine.assess(LAB, cases, interim=interim.append)
    assert [[result.case for result in update.results] for update in interim[:2]] == [[cases[0]], [cases[0], cases[2]]]
    assert [result.case for result in final.results] == cases
    assert interim[0].results[0] == final.results[0]


async def test_recording_starts_before_its_first_fault_and_never_without_quorum() -> None:
    recording = recording_of(Trial(LAB), KillProcess("HyperV-2"))
    assert not (await starting_point(recording))[1].degraded
    assert (await starting_point(recording, recording.undisturbed + 1))[1].faults == (KillProcess("HyperV-2"),)
    with pytest.raises(Failure, match="no quorum"):
        await starting_point(recording, 1)


async def test_recording_keeps_the_witness_vm_and_the_assumed_reserve_and_names_what_it_lacks() -> None:
    """What if still predicts what the lab itself does, whose witness is a process of its own."""
    vms = ['owner = "H1"', 'owner = "H2", startup_memory_mb = 2048']
    text = design_text(["memory_mb = 8192"] * 2, vms, SHARE + '\nruns_on = "V1"')
    lab, start = await starting_point(recording_of(Trial(parse(text.replace("memory_reserve_mb = 0", "")))))
    first, second = engine.assess(lab, [case("host H1"), case("host H2")], start=start).results
    assert (first.worst.quorum, second.survives) == (False, True)
    assert [
        sum(key in assumption for assumption in second.assumptions) for key in ("memory_reserve", "startup_memory")
    ] == [1, 1]
    assert Question(lab, start, first.case).predict().results[0].worst.quorum


@pytest.mark.simulates(80_000)
def test_another_witness_or_version_changes_the_prediction() -> None:
    """Half of the hosts fail at once. Properties that the lab has set are kept."""
    lab = replace(LAB, properties=replace(LAB.properties, same_subnet_delay_ms=500))
    question = Question(lab, StartState((), "HyperV-1"), FailureCase(HOSTS[0], HOSTS[1]))
    bare = question.with_witness("none").with_profile("ws2012")
    questions = (question, bare, bare.with_witness("disk"), question.with_witness("cloud"))
    assert [question.predict().results[0].worst.quorum for question in questions] == [True, False, True, True]
    assert (bare.lab.properties.dynamic_witness, bare.lab.properties.same_subnet_delay_ms) == (False, 500)
    witness = replace(question, case=FailureCase(SingleFailure(FailureKind.WITNESS, "Disk Witness")))
    assert witness.with_witness("cloud").case.target == "Cloud Witness"


async def test_replay_shows_the_predicted_hosts_and_downtime() -> None:
    """The simulator skips most of the resiliency period, but the recording has its full length."""
    simulations = Simulations()
    run = simulations.predict(recording_of(Trial(LAB)), "a test", FailureCase(HOSTS[1]))
    assert run.task is not None
    await run.task
    assert run.assessment is not None, run.error
    (result,) = run.assessment.results
    assert run.verdict is not None
    assert run.verdict.survives
    (vm,) = result.worst.vms
    assert (vm.name, vm.fate) == ("D2", VmFate.RESTARTED)
    recording = await simulations.replay(run, result)
    assert recording.scene["groups"]["D2"]["owner"] == vm.host
    killed, *later = recording.fact_log.facts[recording.undisturbed :]
    online = next(fact for fact in later if fact.kind == "VM_ONLINE")
    assert vm.downtime is not None
    assert (online.wall_us - killed.wall_us) / US_PER_S == pytest.approx(vm.downtime.total)
    assert vm.downtime.total > 240


async def test_dead_simulator_process_raises_failure() -> None:
    with pytest.raises(Failure, match="the simulator process died"):
        await in_process(_die)


@pytest.mark.system
async def test_cancelling_a_simulation_kills_its_process() -> None:
    reported: asyncio.Future[int] = asyncio.get_running_loop().create_future()
    task = asyncio.create_task(in_process(_hang, reported.set_result))
    pid = await reported
    (process,) = (child for child in multiprocessing.active_children() if child.pid == pid)
    task.cancel()
    await asyncio.to_thread(process.join, 60)
    assert process.exitcode == -signal.SIGKILL


def _die(_: Report) -> None:
    os.kill(os.getpid(), signal.SIGKILL)


def _hang(report: Report) -> None:
    report(os.getpid())
    threading.Event().wait()
