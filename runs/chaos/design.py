"""What `hvc assess` expects of a lab, in the form in which a chaos run puts it to the test.

`analysis.assess.chaos` computes these values. A run only reads them, so it needs no analysis of its own.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field

from model.scenario.actions import Action
from runs.verdict.records import Prediction


@dataclass(frozen=True, slots=True)
class AssessedFailure:
    """One failure that `hvc assess` counts.

    Attributes:
        name: The name that `hvc assess` prints, such as "site East".
        actions: The faults that cause it, in the order in which to inject them.
        setup: The operations that make it as harmful as it can be, such as giving the lead to the host that fails.
        expected: What `hvc assess` expects, as a clause.
        downtime_s: How long the VMs that return may need, at Windows Server's timing.
        targets: The targets whose random faults would amount to this failure.
        is_drain: Only the drains and moves of those targets would.
    """

    name: str
    prediction: Prediction
    actions: tuple[Action, ...]
    setup: tuple[Action, ...] = ()
    expected: str = ""
    advice: str = ""
    downtime_s: float = 0.0
    targets: frozenset[str] = frozenset()
    is_drain: bool = False


@dataclass(frozen=True, slots=True)
class AssessedDesign:
    """The failures of a lab that a default run must know about.

    Attributes:
        weaknesses: Those that the lab is not known to survive, and that its file does not accept.
        accepted: The others that it is not known to survive.
        hosts: The survived failure of each host that runs a group, by the host's name.
        needs_placement: The answers hold only while the groups stay on their present hosts.
        spared_guests: The nodes and roles whose random faults would amount to a weakness of their guest cluster.
        unknown: A weakness that no fault of the run can show, or why the design could not be assessed, or "".
        notes: What belongs next to the result.
        limits: The clauses that narrow a pass, for the last line.
    """

    weaknesses: tuple[AssessedFailure, ...] = ()
    accepted: tuple[AssessedFailure, ...] = ()
    hosts: Mapping[str, AssessedFailure] = field(default_factory=dict)
    needs_placement: bool = False
    spared_guests: frozenset[str] = frozenset()
    unknown: str = ""
    notes: tuple[str, ...] = ()
    limits: tuple[str, ...] = ()

    def spared_targets(self, *, of_moves: bool) -> set[str]:
        """Return the targets that no random fault may have, or with `of_moves`, no random drain or move."""
        targets = set(self.spared_guests)
        for failure in (*self.weaknesses, *self.accepted):
            if of_moves or not failure.is_drain:
                targets.update(failure.targets)
        return targets
