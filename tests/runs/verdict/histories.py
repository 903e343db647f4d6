"""Writes the history of an imagined run with one VM, D1, whose client sends a request every half second."""

from model.cluster.vocabulary import FencingToken, LunId, NodeId, ReservationKey
from model.history.invariants import ArrayLayout, ExecutedCommand
from model.scenario.criteria import Criteria
from model.scenario.faults import FaultImpact
from model.values import replace
from runs.verdict import records as rec
from runs.verdict.judge import judge

INTERVAL_S = 0.5
ALLOWED_S = 20.0
DEAD = {"HV1": "is dead"}


def stored(sequence: int, value: str = "", fencing_token: int = 1) -> rec.StoredValue:
    """Return a journal record that continues the chain."""
    return rec.StoredValue(value, sequence, fencing_token, previous=f"c{sequence - 1}", checksum=f"c{sequence}")


def write_with(fencing_token: int) -> ExecutedCommand:
    return ExecutedCommand(LunId(2), "WRITE", "hv", ReservationKey(FencingToken(fencing_token), NodeId(1)).encode())


class ImaginedRun:
    """D1 starts on HV1. `disk` is what a read-back will find."""

    def __init__(
        self, criteria: Criteria | None, *, kind: rec.ClientKind = rec.ClientKind.WRITER, flaws: tuple[str, ...] = ()
    ) -> None:
        self.now_s = 100.0
        self.records: list[rec.HistoryRecord] = []
        self.disk: list[rec.StoredValue] = []
        self.condition = rec.GroupCondition("HV1", ALLOWED_S)
        self._writes = kind is rec.ClientKind.WRITER
        self._faults = 0
        self.add(rec.RunBegan("LAB", "imagined", criteria, flaws))
        self.observe()
        self.add(rec.ClientStarted("D1", kind, INTERVAL_S, INTERVAL_S))
        self.add(rec.CommandsExecuted((write_with(1),)))

    def add(self, record: rec.HistoryRecord) -> None:
        self.now_s += 0.001
        self.records.append(replace(record, at_s=self.now_s))

    def observe(self, lost: dict[str, str] | None = None, *, quorum: bool = True, blocked: str = "") -> None:
        self.add(rec.ClusterObserved(rec.HOSTS, quorum, lost or {}, blocked, 0.0, {"D1": self.condition}))

    def serve(self, seconds: float = 3) -> None:
        for _ in range(int(seconds / INTERVAL_S)):
            self.now_s += INTERVAL_S
            record = stored(len(self.disk) + 1, f"v{len(self.records)}" if self._writes else "")
            self.disk.append(record)
            self.add(rec.RequestEnded("D1", self.now_s, rec.RequestOutcome.ACKNOWLEDGED, record.value, record.sequence))

    def down(self, seconds: float) -> None:
        for _ in range(int(seconds / INTERVAL_S)):
            self.now_s += INTERVAL_S
            self.add(rec.RequestEnded("D1", self.now_s, rec.RequestOutcome.UNKNOWN, error="no reply"))

    def inject(self, impact: FaultImpact = FaultImpact.FAILOVER, *, client: str = "", survivable: bool = False) -> None:
        self._faults += 1
        self.add(rec.FaultBegan(self._faults, "kill", "kill HV1", impact, client, survivable))

    def repair(self) -> None:
        self.add(rec.FaultEnded(self._faults))
        self.observe()
        since_s = self.now_s
        self.serve()
        self.add(rec.RecoveryEnded(since_s))

    def fail_over(self, seconds: float = 4) -> None:
        """Play a whole round in which D1 moves to HV2."""
        self.serve()
        self.inject()
        self.observe(DEAD)
        self.down(seconds)
        self.condition = replace(self.condition, host="HV2")
        self.observe(DEAD)
        self.serve()
        self.repair()

    def end(self, read_error: str = "") -> list[rec.HistoryRecord]:
        self.add(rec.ClientStopped("D1"))
        self.add(rec.RunEnded())
        if self._writes:
            self.add(rec.ReadBackBegan("D1"))
            self.add(rec.ValuesRead("D1", () if read_error else tuple(self.disk)))
            self.add(rec.ReadBackEnded("D1", read_error))
        self.add(rec.ArrayJournalRead((ArrayLayout({LunId(2): "D1"}, {}, ()),)))
        return self.records

    def problems(self, read_error: str = "") -> dict[str, str]:
        """End the run, and return the outcome of each check that keeps it from passing."""
        return {check.name: check.outcome.value for check in judge(self.end(read_error)).problems}
