"""The records of a history. `docs/reference/history.md` describes them for other programs.

Times are seconds on the recording machine's monotonic clock. A client is named after its VM or role.
"""

import time
from enum import Enum
from typing import Final, TypeAlias

import msgspec

from model.cluster.vocabulary import LunId
from model.history.invariants import ArrayLayout, ExecutedCommand
from model.history.recorded import RecordedFact
from model.scenario.criteria import Criteria
from model.scenario.faults import FaultImpact
from model.values import Value

HOSTS: Final = 0
"""The number of the host cluster. Guest clusters count from 1."""


class _Record(Value, tag=True, tag_field="type", kw_only=True, omit_defaults=True):
    at_s: float = msgspec.field(default_factory=time.monotonic)


# The run


class RunBegan(_Record):
    """The first record. Without `criteria`, outages are not judged. `flaws` says which lost hosts would be fatal."""

    lab: str
    source: str
    criteria: Criteria | None = None
    flaws: tuple[str, ...] = ()
    unix_time: float = 0.0


class RunEnded(_Record):
    """The faults have ended, and the clients have stopped. The read-back follows."""

    interrupted: bool = False


class RunNote(_Record):
    """Something that the run assumed or left out. It appears next to the result."""

    text: str


class RunError(_Record):
    """The run could not do what it meant to, such as inject a fault."""

    text: str


class MachineBusy(_Record):
    """Since `since_s`, the processors were saturated. If `stalled`, the recorder itself did not get to run."""

    since_s: float
    stalled: bool = False


class CommandEnding(Enum):
    """Why a user's command is over: it exited unasked, or after SIGTERM; that signal ended it; or it was killed."""

    EXITED = "exited"
    STOPPED = "stopped"
    TERMINATED = "terminated"
    TIMED_OUT = "timed out"


class CommandEnded(_Record):
    """The end of the user's `workload` or `verify` command.

    Attributes:
        output: Its last line.
        is_interim: The verify command ran before the end of the run, because a role's program had restarted.
        hosts: The host of each role with a program, by its client, while the verify command ran.
        doubt: What else may have made the verify command fail, as a clause.
    """

    option: str
    ending: CommandEnding
    status: int = 0
    output: str = ""
    is_interim: bool = False
    hosts: dict[str, str] = msgspec.field(default_factory=dict)
    doubt: str = ""

    @property
    def has_succeeded(self) -> bool:
        return self.ending is CommandEnding.EXITED and not self.status

    def describe_exit(self) -> str:
        """Return a clause about its exit status."""
        return f"it exited with status {self.status}" + (f": {self.output}" if self.output else "")


class StepsEnded(_Record):
    """The end of a scenario's steps. `problem` is the first unmet expectation or unexpected reply."""

    steps: int
    problem: str = ""


# Clients


class ClientKind(Enum):
    """What a client's success shows, from the most to the least."""

    WRITER = "writer"
    READER = "reader"
    HOST_ONLY = "host only"
    """The host of a real VM replies. Without a readiness probe, nothing reaches the guest."""
    STATE = "state"
    """A node reports that the group runs. It is a role without a service, or a VM without a network."""
    GUEST_NODE = "guest node"
    """As STATE, for the VM of a guest node. Its gaps are no downtime, because its roles have their own clients."""

    @property
    def sends_requests(self) -> bool:
        return self not in (ClientKind.STATE, ClientKind.GUEST_NODE)


class ClientStarted(_Record):
    """A client starts or resumes. A request that takes `stall_s` counts as a gap even if it succeeds.

    `disk` identifies the disk that has its values, which may outlive its group. It is "" before format 17.
    """

    client: str
    kind: ClientKind
    interval_s: float
    stall_s: float | None = None
    disk: str = ""


class ClientStopped(_Record):
    """A client stops or pauses."""

    client: str


class GroupRemoved(_Record):
    """A client's group no longer exists."""

    client: str


class StopPlanned(_Record):
    """A scenario is about to remove a client's group or take it offline, which may be the last chance to read it.

    Attributes:
        removes: The step removes the group. A group that was only stopped must stay in the cluster.
    """

    client: str
    removes: bool = False


class RequestOutcome(Enum):
    """An unknown or abandoned write may have been stored. A request is abandoned if its client stops."""

    ACKNOWLEDGED = "acknowledged"
    FAILED = "failed"
    UNKNOWN = "unknown"
    ABANDONED = "abandoned"


class RequestEnded(_Record):
    """A request. A write has a `value` that is unique in the history. `sequence` is a position in a VM's journal."""

    client: str
    sent_s: float
    outcome: RequestOutcome
    value: str = ""
    sequence: int = 0
    error: str = ""


class WritesDiscarded(_Record):
    """The run has restored a checkpoint, and so given up the writes after this sequence number.

    Attributes:
        taken_s: When the run asked for the checkpoint, if it did. No write from before that time is given up.
    """

    client: str
    after: int
    taken_s: float = 0.0


class StoredValue(Value, omit_defaults=True):
    """A value that was read back, or "" for another client's. Only a VM's journal has the other fields."""

    value: str
    sequence: int = 0
    fencing_token: int = 0
    previous: str = ""
    checksum: str = ""
    after_restore: bool = False


class ReadBackBegan(_Record):
    """A client begins to read what is stored. It must find every write that was acknowledged before now."""

    client: str


class ValuesRead(_Record):
    """The next part of a read-back."""

    client: str
    values: tuple[StoredValue, ...]


class ReadBackEnded(_Record):
    """The end of a read-back. If `damaged`, the `error` is the VM's own report that a record is not on its disk."""

    client: str
    error: str = ""
    damaged: bool = False


# The application in the guests


class ApplicationBegan(_Record):
    """The user's client works. It writes through `endpoints`: the `members`, or a floating address.

    The endpoints in `readers` have answered a read at the start. `leader_from` says how the leader is known, or is "".
    """

    members: tuple[str, ...]
    endpoints: tuple[str, ...]
    readers: tuple[str, ...]
    leader_from: str = ""


class ApplicationWriting(_Record):
    """The writes start, or they stop for a read. If `gave_up`, an outage has outlasted the time for a recovery."""

    is_on: bool
    gave_up: bool = False


class ApplicationWrite(_Record):
    """An attempt to add a unique `value` to the application's set. With an `error`, it may or may not be stored."""

    endpoint: str
    sent_s: float
    value: int
    error: str = ""


class ApplicationRead(_Record):
    """The values of this run that each endpoint has, once they agree or the time since `since_s` is up."""

    since_s: float
    values: dict[str, tuple[int, ...]]
    errors: dict[str, str]


class RemainingMembersRead(_Record):
    """The values of this run at the endpoints that serve while the members in `absent` are paused or separated.

    They should have each value that was acknowledged by `before_s`, when that fault was in force. The writes continue.
    """

    absent: tuple[str, ...]
    before_s: float
    values: dict[str, tuple[int, ...]]
    errors: dict[str, str]


class LeadersObserved(_Record):
    """The members that claim to lead have changed."""

    leaders: tuple[str, ...]


class FloatingAddressObserved(_Record):
    """A change in the VMs that keep answering for a floating address. There is one, or none, unless it is contested.

    Attributes:
        is_unannounced: The holder has taken the address from another guest, and has not announced that.
    """

    name: str
    vms: tuple[str, ...]
    is_unannounced: bool = False


class ConsoleRead(_Record):
    """The last lines of a guest's console."""

    vm: str
    lines: tuple[str, ...]


# Faults


class HostScope(Value, omit_defaults=True):
    """The one node that a fault has hit, and whether it has hit only the links between its VMs and their clients."""

    host: str
    vm_networks_only: bool = False


class FaultBegan(_Record):
    """A fault or a maintenance operation, which affects only `client`, or the disks on `lun`, if that is set.

    It is `survivable` if it is known to be the only fault, and the hosts must keep quorum. An outage that begins
    more than `onset_s` after it has another cause, unless a failover follows.
    """

    fault: int
    kind: str
    text: str
    impact: FaultImpact = FaultImpact.FAILOVER
    client: str = ""
    survivable: bool = False
    onset_s: float | None = None
    absent: tuple[str, ...] = ()
    """The application's members that it takes away from the others, which should then serve without them."""
    lun: int | None = None
    is_earlier: bool = False
    """It was in force when the run began, so it is no test of the run's."""
    scope: HostScope | None = None


class FaultsPlanned(_Record):
    """The run is to inject a covering set, so that it has this many `faults` in all."""

    faults: int


class DesignAssessed(_Record):
    """A default chaos run has assessed the lab, and is to open with these `failures`.

    It is recorded again, with `unknown`, if the design has changed by the end of the run.

    Attributes:
        accepted: The weaknesses that the lab file accepts. They are not injected.
        unknown: Why the running lab may differ from the design in its file.
        spared: The VMs that are not crashed, because their policy lets them stay Failed.
        limits: The clauses that narrow a pass, such as the VMs that are offline.
    """

    failures: tuple[str, ...]
    accepted: tuple[str, ...] = ()
    unknown: str = ""
    spared: tuple[str, ...] = ()
    limits: tuple[str, ...] = ()


class FaultsChosen(_Record):
    """The options of a chaos run choose its faults, so it does not cover the design."""


class Prediction(Enum):
    """Whether `hvc assess` expects a lab to survive a failure. It may depend on placement, or not be assessed."""

    SURVIVES = "survives"
    FAILS = "fails"
    UNCERTAIN = "uncertain"


class FailureTried(_Record):
    """What an opening fault has done, and what `hvc assess` had `expected`.

    Attributes:
        fault: The number of its `FaultBegan`.
        down: The clients that were not served when the time for their return was up.
        refusal: Why a drain has failed.
        not_injected: Why the failure could not be injected.
    """

    name: str
    fault: int
    prediction: Prediction
    expected: str
    advice: str = ""
    down: tuple[str, ...] = ()
    refusal: str = ""
    not_injected: str = ""


class FaultEnded(_Record):
    """A fault was repaired, or needs no repair. `no_effect` says why it did not take effect, if it did not.

    An operation ends a second time, at the same `at_s`, if the cluster turns out to have `refused` it.
    """

    fault: int
    no_effect: str = ""
    refused: bool = False


class RecoveryEnded(_Record):
    """The lab is healthy after the faults that have ended, or the wait that began at `since_s` has left `problems`.

    A recovery that the run has only noticed is not `awaited`.
    """

    since_s: float
    problems: tuple[str, ...] = ()
    awaited: bool = True


class ProgramsChecked(_Record):
    """The user's programs in roles have `lasted` beyond a health check, or there are `problems`, as with `group`."""

    lasted: tuple[str, ...]
    problems: tuple[str, ...] = ()
    group: str = ""


class ProgramWasDown(_Record):
    """A program of a client's role has not been Online from `left_s` until now, when it returns or the run ends.

    If it has failed, it may have been down from `since_s` on: from its start, if it failed soon after that.
    """

    client: str
    since_s: float
    left_s: float


class CollisionSuspected(_Record):
    """A resource of a client's role has failed while its instance on `host` kept a port or lock on the same machine.

    Either that host is frozen, or the instance has just ended, and its closed connections still have the port.
    """

    client: str
    host: str


# The cluster and the array


class GroupCondition(Value, omit_defaults=True):
    """What the cluster reports about a client's group.

    Attributes:
        host: Its owner, or "".
        allowed_s: How long its policies and the lab's timers let a failover take.
        wanted: False if an operator has taken it or its service offline, paused it, or disconnected its adapter.
            It is also False with `left_offline`.
        stranded: Why it has nowhere to fail over, even if all other nodes work.
        obstacle: Why the cluster cannot start it now.
        luns: The LUNs that hold its disks.
        failback_s: How long a failback takes it down, because it is saved and restored for that.
        coordinators: The hosts that coordinate its shared volumes.
        fencing_token: It changes whenever the cluster starts the group.
        left_offline: A failure has stopped it, and it does not start by itself.
        saving_s: How long it takes to save and restore its memory, while it is being saved or is saved.
        lacks_only_clients: Its host redirects its I/O, and is cut from its clients' network. Its gap then says nothing
            about its storage.
        is_real: It is a VM with an image.
    """

    host: str
    allowed_s: float
    wanted: bool = True
    stranded: str = ""
    obstacle: str = ""
    luns: tuple[int, ...] = ()
    failback_s: float = 0.0
    coordinators: tuple[str, ...] = ()
    fencing_token: int = 0
    left_offline: bool = False
    saving_s: float = 0.0
    lacks_only_clients: bool = False
    is_real: bool = False


class ClusterObserved(_Record):
    """A change in a cluster.

    Attributes:
        lost: What is wrong with each host that cannot run its groups, such as "is dead".
        blocked: Why no failover can help, apart from quorum, such as "the array is dead".
        group_wait_s: ClusterGroupWaitDelay, which a failover may take in addition after the cluster has formed again.
        groups: The conditions that have changed, by client.
    """

    cluster: int
    quorum: bool
    lost: dict[str, str]
    blocked: str
    group_wait_s: float
    groups: dict[str, GroupCondition]


class FactLogged(_Record):
    """A fact from the log of the node `node`."""

    cluster: int
    node: str
    fact: RecordedFact


class GroupExplained(_Record):
    """The output of `hvc why` for a client's group."""

    client: str
    lines: tuple[str, ...]


class CommandsExecuted(_Record):
    """The next part of the array's journal. It has dropped `missed` rows before it, and `rejected` writes in it."""

    commands: tuple[ExecutedCommand, ...]
    rejected: int = 0
    missed: int = 0


class ArrayJournalRead(_Record):
    """The history has the array's journal up to now, unless there is an `error`. There is one layout per cluster."""

    layouts: tuple[ArrayLayout, ...]
    error: str = ""


class LunReleased(_Record):
    """A LUN is no longer a group's disk or a shared volume. Its commands so far are judged by the former `layout`."""

    lun: LunId
    layout: ArrayLayout


HistoryRecord: TypeAlias = (
    RunBegan
    | RunEnded
    | RunNote
    | RunError
    | MachineBusy
    | CommandEnded
    | StepsEnded
    | ClientStarted
    | ClientStopped
    | GroupRemoved
    | StopPlanned
    | RequestEnded
    | WritesDiscarded
    | ReadBackBegan
    | ValuesRead
    | ReadBackEnded
    | ApplicationBegan
    | ApplicationWriting
    | ApplicationWrite
    | ApplicationRead
    | RemainingMembersRead
    | LeadersObserved
    | FloatingAddressObserved
    | ConsoleRead
    | FaultsPlanned
    | DesignAssessed
    | FaultsChosen
    | FailureTried
    | FaultBegan
    | FaultEnded
    | RecoveryEnded
    | ProgramsChecked
    | ProgramWasDown
    | CollisionSuspected
    | ClusterObserved
    | FactLogged
    | GroupExplained
    | CommandsExecuted
    | ArrayJournalRead
    | LunReleased
)
