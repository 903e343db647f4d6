"""The parts that the Assess and What if pages share: progress and the replay of a result."""

from pathlib import Path
from typing import Final

from nicegui import ui

from analysis.assess.result import CaseResult
from analysis.assess.start_state import StartState
from frontends.console.pages import permission
from frontends.console.state.recordings import publish
from frontends.console.state.simulations import SimulationJob, Simulations
from frontends.console.state.viewable import Viewable
from model import operations as op
from model.errors import Failure
from model.scenario.actions import Submit
from model.scenario.faults import target_of
from model.scenario.targets import BUS

STYLE: Final = Path(__file__).with_name("simulated.css")
REFRESH_S: Final = 0.25
"""How often a page checks its simulations for news."""
NO_LAB: Final = "No lab is running. Start one with `hvc up`."
OUTDATED: Final = "The lab has changed since this result was simulated. Run it again to start from the current state."
_STATES: Final = {
    "kill": "{} is down",
    "pause": "{} is paused",
    "kill-bus": "Cluster Network {} is down",
    "kill-witness": "the witness is down",
    "kill-san": "the array is down",
    "cut-array": "{} has lost a storage path",
    "cut-bus": "{} has lost a cluster network",
    "cut-route": "{} is cut off from other nodes",
    "cut-peers": "{} cannot call other nodes",
    "cut-witness": "{} cannot reach the witness",
    "mask-lun": "a LUN is masked",
    "cut-network": "{} has lost a VM network",
}
MAX_STATES: Final = 6


def capital(text: str) -> str:
    """Return the text with its first letter in upper case. Names keep their case."""
    return text[:1].upper() + text[1:]


def describe_start(start: StartState) -> str:
    """Return a sentence that names the leader, and what was already wrong when a simulation started."""
    subjects = (
        (
            fault.category,
            fault.names(op.Ref.NODE) if isinstance(fault, Submit) else [target_of(fault).removeprefix(BUS)],
        )
        for fault in start.faults
    )
    states = [*dict.fromkeys(_STATES[kind].format(*names) for kind, names in subjects if kind in _STATES)]
    if len(states) > MAX_STATES:
        states[MAX_STATES - 1 :] = [f"{len(states) - MAX_STATES + 1} more faults"]
    vote = [f"{start.without_vote} has no vote"] if start.without_vote else []
    return f"Starting state: {', '.join([f'{start.leader} leads', *vote, *states])}."


class SimulationStatus(ui.element):
    """A progress bar while a simulation runs, and afterward its error, or a warning that it is out of date."""

    def __init__(self) -> None:
        super().__init__("div")
        with self.classes("progress"):
            self._message = ui.label().props('role="status"')
            self._bar = ui.linear_progress(show_value=False, size="5px").props('rounded aria-label="Progress"')
        self.set_visibility(False)

    def show(self, simulation: SimulationJob, cluster: Viewable | None) -> None:
        """Show the state of a simulation of `cluster`."""
        progress = simulation.progress
        if progress is not None:
            text, tone = f"{progress.text} …", "dim"
        elif simulation.error and simulation.is_outdated(cluster) and (simulation.assessment or simulation.interim):
            text, tone = f"{capital(simulation.error)}. {OUTDATED}", "banner wait"
        elif simulation.error:
            text, tone = f"{capital(simulation.error)}.", "bad"
        else:
            text, tone = OUTDATED if simulation.is_outdated(cluster) else "", "banner wait"
        self.set_visibility(bool(text))
        self._message.set_text(text)
        self._message.classes(replace=tone)
        self._bar.set_visibility(progress is not None)
        fraction = progress.fraction if progress else None
        self._bar.set_value(fraction or 0)
        if self._bar.props.get("indeterminate") != (fraction is None):
            self._bar.props["indeterminate"] = fraction is None


async def replay(simulations: Simulations, simulation: SimulationJob, result: CaseResult, title: str) -> None:
    """Simulate the worst outcome of a case again, and open the recording on the timeline."""
    with ui.context.client.layout:  # the button may be redrawn in the meantime
        if not await permission.permits("record a replay"):
            return
        notice = ui.notification("Recording the failure …", spinner=True, timeout=None)
        try:
            ui.navigate.to(publish(await simulations.replay(simulation, result), title))
        except Failure as failure:
            ui.notify(str(failure), type="negative")
        finally:
            notice.dismiss()
