"""The requests and responses of the routes under /runs. No request has a field for a command or a path."""

from typing import Annotated

from pydantic import BaseModel, ConfigDict, Field

from frontends.api.live.runs import MAX_RUN_S
from model.scenario.criteria import WATCH_DOWNTIME_S
from orchestrator.observe.documents.json_models import Doc

Seconds = Annotated[float, Field(gt=0, le=MAX_RUN_S)]
MaxRecovery = Annotated[
    Seconds | None,
    Doc("Real seconds that the lab may take to recover. Default: 60; more for slower timers and guests."),
]


class WatchRequest(BaseModel):
    """The limits of a watch."""

    model_config = ConfigDict(extra="forbid", strict=True)
    max_downtime_s: Annotated[
        Seconds | None,
        Doc(
            f"The longest gap allowed, in real seconds. Default: {WATCH_DOWNTIME_S:g}, only for gaps of unknown cause."
        ),
    ] = None
    max_recovery_s: MaxRecovery = None
    timeout_s: Annotated[Seconds, Doc("A watch that is not stopped within these real seconds cannot pass.")] = 600.0


class ChaosRequest(BaseModel):
    """The faults and limits of a chaos run."""

    model_config = ConfigDict(extra="forbid", strict=True)
    seconds: Annotated[Seconds, Doc("Start no new fault after these real seconds. There is always one fault.")] = 120.0
    seed: Annotated[Annotated[int, Field(ge=0)] | None, Doc("Determines the faults. Default: a random one.")] = None
    kinds: Annotated[list[str], Doc("Inject only these kinds of fault; see `hvc chaos --list`.")] = []
    targets: Annotated[list[str], Doc("Attack only these parts of the lab.")] = []
    risky: Annotated[bool, Doc("Also take away the array or a majority of the votes.")] = False
    overlap: Annotated[int, Field(ge=1, le=8), Doc("With `risky`: up to this many faults at once.")] = 1
    max_downtime_s: Annotated[Seconds | None, Doc("The longest gap allowed, in real seconds.")] = None
    max_recovery_s: MaxRecovery = None


class VerdictCheck(BaseModel):
    """One check of a run."""

    name: Annotated[str, Doc("What must hold.")]
    outcome: Annotated[str, Doc("passed, failed, inconclusive or not checked.")]
    text: Annotated[str, Doc("The evidence or the reason.")]
    remedy: Annotated[str, Doc("What to do about it, or empty.")]


class VerdictFault(BaseModel):
    """A fault that a run has injected or seen."""

    kind: Annotated[str, Doc("Its kind, such as kill.")]
    text: Annotated[str, Doc("The fault and its target, for people to read.")]
    at_s: Annotated[float, Doc("When it began, in real seconds since the run began.")]
    downtime_s: Annotated[float, Doc("The longest gap that it caused for any client.")]
    no_effect: Annotated[str, Doc("Why it had no effect, or empty.")]


class VerdictDowntime(BaseModel):
    """The downtime that one kind of fault caused."""

    kind: Annotated[str, Doc("The kind of fault.")]
    faults: Annotated[int, Doc("The number of such faults.")]
    with_downtime: Annotated[int, Doc("How many of them caused a gap.")]
    median_s: Annotated[float, Doc("The median gap.")]
    longest_s: Annotated[float, Doc("The longest gap.")]


class VerdictClient(BaseModel):
    """What the client of one VM or role has seen."""

    replies: Annotated[int, Doc("The number of requests that succeeded.")]
    failures: Annotated[int, Doc("The number of requests that did not.")]
    acknowledged: Annotated[int, Doc("The number of acknowledged writes.")]
    gaps_s: Annotated[list[float], Doc("The length of each period without service.")]


class VerdictReport(BaseModel):
    """The verdict on a run, with the field names of `hvc chaos --json`. Times are real seconds."""

    lab: Annotated[str, Doc("The cluster's name.")]
    outcome: Annotated[str, Doc("passed, failed or inconclusive.")]
    ok: Annotated[bool, Doc("Whether the run passed.")]
    headline: Annotated[str, Doc("The verdict in one line.")]
    report: Annotated[str, Doc("The whole verdict, for people to read.")]
    seed: Annotated[int | None, Doc("The seed of the faults; null for a watch.")]
    interrupted: Annotated[bool, Doc("Whether the attacks were stopped early.")]
    seconds: Annotated[float, Doc("The length of the run.")]
    checks: Annotated[list[VerdictCheck], Doc("Every check.")]
    context: Annotated[list[str], Doc("For a failure: lines with the faults, the cluster's events and `hvc why`.")]
    busy: Annotated[str, Doc("Why the measured times are unreliable, or empty.")]
    notes: Annotated[list[str], Doc("What the run assumed or left out.")]
    downtime: Annotated[list[VerdictDowntime], Doc("The downtime by kind of fault.")]
    faults: Annotated[list[VerdictFault], Doc("The faults, oldest first.")]
    clients: Annotated[dict[str, VerdictClient], Doc("The clients, by the name of their VM or role.")]


class RunStatus(BaseModel):
    """The state of a watch or a chaos run."""

    id: Annotated[str, Doc("The run's id.")]
    state: Annotated[str, Doc("starting, running, stopping or ended.")]
    verdict: Annotated[VerdictReport | None, Doc("The verdict, once `run_status` finds that the run has ended.")] = None
