"""The states of a lab while it takes an edit. Each is stored before the work that it describes begins.

    EditFinished -> [EditPrepared] -> [ProcessesRestarting] -> ClustersChanging -> EditFinished

After an interruption, the next `up` plans again from the stored state. It gives the touched keys the values that the
file has then, and so it finishes the edit or, if the file was reverted, undoes it.
"""

from typing import TypeAlias

import msgspec

from model.cluster.definition import Role
from model.values import Tagged, Value

from .keys import LabKey


class PendingWork(Value):
    """What one cluster is owed in the end, and what no version of the file says.

    Attributes:
        start: The groups that the edit has stopped or created, and that must run.
        leave_off: The groups that were off when the edit removed them, and stay off if they return.
        create: The VMs that the edit creates. They may still lack disks that operators had attached.
        resume: The hosts that the edit has drained.
        removed_vms: The VMs that the edit removes, with the settings that operators have given them.
    """

    start: tuple[str, ...] = ()
    leave_off: tuple[str, ...] = ()
    create: tuple[str, ...] = ()
    resume: tuple[str, ...] = ()
    removed_vms: tuple[Role, ...] = ()


class EditFinished(Tagged):
    """The lab is as the applied version describes it, apart from what operators have changed."""


class EditPrepared(Tagged):
    """The processes were started for a later version. No cluster has taken a step, and one may refuse the edit."""


class ClustersChanging(Tagged):
    """The clusters take their steps. Each of the `keys` may have any value that a version has given it."""

    keys: tuple[LabKey, ...] = ()
    pending: dict[str, PendingWork] = msgspec.field(default_factory=dict)


class ProcessesRestarting(Tagged):
    """The plan is accepted, and these `processes` may still run with an earlier configuration."""

    processes: tuple[str, ...]
    then: ClustersChanging


EditState: TypeAlias = EditFinished | EditPrepared | ProcessesRestarting | ClustersChanging
