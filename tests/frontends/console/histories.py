"""Histories for the console to show, from cluster logs and from the simulator."""

from pathlib import Path

from analysis.explain.analyse import analyse
from analysis.explain.logs.case import read
from frontends.api.live.playback import FactHistory
from frontends.console.state.recordings import IncidentRecording, recorded
from model.cluster.vocabulary import US_PER_S
from model.scenario.faults import RepairAll
from sim.checkers.lab import CheckedWorld
from sim.faults.labs import Plan
from sim.faults.run_seed import FaultPlayer
from sim.faults.schedule import ScheduledAction, draw

LOGS = Path(__file__).parents[2] / "analysis" / "explain" / "logs"


def load(name: str) -> IncidentRecording:
    """Load a sample log as a recording."""
    return IncidentRecording(analyse([read(LOGS / f"{name}.log")])[0].history)


RECOVERY_TIMEOUT_S = 1_200


def played(plan: Plan, seed: int) -> tuple[CheckedWorld, FactHistory]:
    """Run random faults, repair the lab, and return it with its fact log."""
    lab = CheckedWorld(plan.definition(), seed)
    play = FaultPlayer(lab, draw(plan, seed))
    lab.start()
    play.until(int(plan.minutes * 60 * US_PER_S))
    performed = [*play.performed, ScheduledAction(lab.now, RepairAll())]
    play.repair_all()
    for _ in range(RECOVERY_TIMEOUT_S):
        if not lab.checker.problems():
            break
        lab.run_for(US_PER_S)
    lab.run_for(20 * US_PER_S)
    return lab, FactHistory(lab.definition, recorded(lab.definition, lab.facts, performed))
