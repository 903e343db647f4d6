"""Says what the LUNs that the cluster does not use hold, and how to get it back."""

from model.cluster.vocabulary import LunId
from model.errors import Failure
from model.status.lun_survey import LunKind, LunSurvey
from model.values import replace
from orchestrator.observe.observer import Observer
from orchestrator.observe.snapshot import Snapshot


async def with_unused_data(observer: Observer, snapshot: Snapshot) -> Snapshot:
    """Return the snapshot with its `unused_data`."""
    if not snapshot.unread_luns():
        return snapshot
    from . import luns  # loads every operation, which would slow down `hvc status`

    notes = []
    for lun in map(LunId, snapshot.unread_luns()):
        try:
            contents = _describe(lun, await luns.survey(observer, snapshot, lun))
        except Failure as error:
            contents = f"could not be read: {error.text}"
        if contents:
            notes.append(f"The cluster does not use LUN {lun}, which {contents}")
    return replace(snapshot, unused_data=tuple(notes))


def _describe(lun: LunId, found: LunSurvey) -> str:
    """Return what a LUN holds, or "" for the leftovers of a witness or of disks that were moved away or deleted."""
    if found.kind is LunKind.VOLUME and found.disks:
        return f"{found.describe()}; add it with `hvc add volume {lun}`"
    if found.kind is LunKind.DISK:
        return f"{found.describe()}; add it with `hvc add disk {lun}`"
    if found.kind is LunKind.ROLE:
        return f"{found.describe()}; create that role with `hvc add group NAME --type TYPE --storage {lun}`"
    return found.describe() if found.kind in (LunKind.UNREADABLE, LunKind.OTHER) else ""
