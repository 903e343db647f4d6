"""The steps of a plan. Most are operations; the others are work that only the lab can do."""

import json
from collections.abc import Callable, Iterable, Mapping
from typing import Any, TypeAlias

from model.changes.edits import MAX_VALUE_LENGTH, SECRET_KEYS
from model.changes.keys import LabKey
from model.cluster.vocabulary import LunId
from model.errors import Failure
from model.operations import Operation
from model.status.configuration import ClusterConfiguration
from model.values import Value


class ProvideLun(Value):
    """Create a LUN unless it exists, and present it to the nodes and to `outside_initiators`."""

    lun: LunId
    blocks: int
    outside_initiators: tuple[str, ...] = ()


class EnlargeLun(Value):
    lun: LunId
    blocks: int


class PresentLuns(Value):
    """Present the LUNs that the other hosts have to a new host."""

    host: str


class CopyImage(Value):
    """Copy the file that `key` of a VM names to the VM's first disk, or to the disk at `dvd_path`."""

    vm: str
    key: str
    dvd_path: str = ""


class Objection(Value):
    """Why a step cannot be taken now. The plan fails unless another step removes the cause."""

    text: str
    remedy: str


Action: TypeAlias = Operation | ProvideLun | EnlargeLun | PresentLuns | CopyImage | Objection


class Step(Value):
    """One action and its description.

    Attributes:
        key: The key of the lab file that asks for it, without the cluster's name.
        vm: The VM that is shut down first if the cluster accepts the step only then.
        erases: The id of the disk that it erases, or 0.
        is_repeatable: Every plan for its key has it, because the cluster does not show that it was taken.
        is_restart: It starts a VM that the plan has shut down. The next step waits, so that one VM is down at a time.
        reveals_disks: The step mounts a LUN with files, so the remaining steps must be planned again.
    """

    key: LabKey
    text: str
    action: Action
    vm: str = ""
    erases: int = 0
    is_repeatable: bool = False
    is_restart: bool = False
    reveals_disks: bool = False


class RefusedStep(Exception):
    """A step that cannot be taken. `text` says what it would do, and `key` is that of the step."""

    def __init__(self, key: LabKey, text: str, error: Failure) -> None:
        super().__init__(f"cannot {text}: {error.text}")
        self.key = key
        self.text = text
        self.error = error


class RefusedPlan(Exception):
    """All the reasons that were found why a cluster cannot take an edit."""

    def __init__(self, steps: list[RefusedStep]) -> None:
        super().__init__("\n".join(f"{step}; {step.error.remedy}" for step in steps))
        self.steps = steps


Phase: TypeAlias = Callable[[ClusterConfiguration], Iterable[Step]]


def assignments(values: Mapping[str, Any]) -> str:
    """Return settings as a lab file writes them. A long or secret value is left out."""
    words = []
    for key, value in values.items():
        text = json.dumps(value, ensure_ascii=False)
        words.append(key if key in SECRET_KEYS or len(text) > MAX_VALUE_LENGTH else f"{key} = {text}")
    return ", ".join(words)
