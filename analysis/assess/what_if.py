"""Predicts one case from the exact state of a cluster, optionally with another witness or version."""

from collections.abc import Iterable
from dataclasses import dataclass, fields
from typing import Final

from model.cluster.definition import FileWitnessKind
from model.cluster.properties import defaults, with_values
from model.cluster.vocabulary import LunId
from model.lab.lab import Lab, LabLun
from model.lab.short_form import LARGE_LUN_BYTES
from model.scenario.actions import Action
from model.values import replace

from .cases import catalogue_of
from .result import Assessment, FailureCase, FailureKind, SingleFailure
from .simulation import simulate
from .start_state import StartState

_OF_THE_WITNESS: Final = ("set-quorum", "kill-witness", "cut-witness")


@dataclass(frozen=True, slots=True)
class Question:
    """A case, and the cluster and state in which it happens."""

    lab: Lab
    start: StartState
    case: FailureCase

    @property
    def emulated(self) -> Lab:
        """The lab as it runs: its witness is a process of its own, even if the real one is on a VM."""
        return replace(self.lab, witness_server="")

    def predict(self) -> Assessment:
        """Simulate what this lab does in the case, with its present leader and votes. Raises NoQuorum."""
        return simulate(self.emulated, [self.case], start=self.start, vary_roles=False)

    def with_profile(self, profile: str) -> Question:
        """Return the question for another Windows Server version. Properties that are not at their default are kept."""
        was, usual = self.lab.properties, defaults(self.lab.properties.profile)
        names = [field.name for field in fields(was) if field.name != "profile"]
        own = {name: getattr(was, name) for name in names if getattr(was, name) != getattr(usual, name)}
        lab = replace(self.lab, properties=with_values(defaults(profile), own))
        return Question(lab, replace(self.start, without_vote=""), self.case)

    def with_witness(self, witness: str) -> Question:
        """Return the question for a new witness outside every site: "none", "disk", "file share" or "cloud"."""
        kinds = {kind.value.replace("-", " "): kind for kind in FileWitnessKind}
        lab = replace(self.lab, witness_lun=None, file_witness=kinds.get(witness), witness_site="")
        lab = replace(lab, witness_path="", witness_server="")
        if witness == "disk":
            luns = (lun.id for cluster_lab in (lab, *lab.nested) for lun in cluster_lab.luns)
            disk = LabLun(LunId(max(luns, default=0) + 1), LARGE_LUN_BYTES)
            lab = replace(lab, luns=(*lab.luns, disk), witness_lun=disk.id)
        new = next((part for part in catalogue_of(lab) if part.kind is FailureKind.WITNESS), None)

        def renamed(part: SingleFailure) -> SingleFailure:
            return new if new is not None and part.kind is FailureKind.WITNESS else part

        def kept(faults: Iterable[Action]) -> tuple[Action, ...]:
            return tuple(fault for fault in faults if fault.category not in _OF_THE_WITNESS)

        case, start = self.case, self.start
        case = replace(case, first=renamed(case.first), second=case.second and renamed(case.second))
        return Question(
            lab, replace(start, requests=kept(start.requests), faults=kept(start.faults), without_vote=""), case
        )
