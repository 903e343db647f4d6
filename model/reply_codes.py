"""The codes and notes of results and errors. Programs read these; the texts are for people, and may be reworded.

A code gives the kind of outcome. It decides the exit status, the Windows error and whether to try again. A note tells
one case of that kind from the others, and exists only where some program needs it.
"""

from enum import StrEnum
from typing import Final

CODES: Final = {
    "ok": "The operation succeeded.",
    "started": "A lasting operation has started. Its result comes later.",
    "leave": "The leader lets a node stop. Only nodes receive this.",
    "invalid": "An argument is not valid.",
    "invalid-file": "A lab or scenario file is not valid.",
    "invalid-namespace": "The CIM namespace does not exist.",
    "invalid-query": "The WQL query is not valid.",
    "unknown-name": "There is no such object, and no more specific code applies.",
    "unknown-checkpoint": "The VM has no such checkpoint.",
    "unknown-disk": "There is no such cluster disk or virtual disk.",
    "unknown-group": "There is no such VM or role.",
    "unknown-lun": "The array does not present the LUN to the node.",
    "unknown-network": "There is no such network.",
    "unknown-node": "There is no such node in the cluster.",
    "unknown-resource": "There is no such resource.",
    "unknown-rule": "There is no such affinity rule.",
    "unknown-set": "There is no such group set.",
    "unknown-volume": "There is no such shared volume.",
    "no-instance": "The performance counter has no such instance.",
    "refused": "The request was refused, and no more specific code applies.",
    "access-denied": "The caller lacks the required token.",
    "too-many-failed-nodes": "A rolling update has stopped, because more nodes have failed than it tolerates.",
    "busy": "Other work on the object has not ended. Try again later.",
    "catalog-busy": "The catalog of a LUN is being read or written. Try again later.",
    "contended": "Another initiator keeps changing the disk's reservation.",
    "disabled": "The service is disabled.",
    "disk-full": "The disk has no room for the partition.",
    "disk-initialized": "The disk is initialized already.",
    "disk-offline": "The disk is offline.",
    "disk-raw": "The disk is not initialized.",
    "draining": "The node is already being drained.",
    "exists": "An object with that name or id exists already.",
    "in-use": "Something else uses the object.",
    "incompatible": "The target lacks the VM's switch, ISO or processor features.",
    "last-network": "The cluster would have no network left for its own traffic.",
    "locked": "The group is locked against moves.",
    "no-candidate": "No node can take the group or volume.",
    "no-cluster": "The hosts are not in a cluster, or the cluster cannot be reached.",
    "no-memory": "The target has too little free memory.",
    "no-path": "The node has no path to the array.",
    "no-space": "The volume, catalog or array is full.",
    "node-down": "A host that the operation needs is down.",
    "not-emulated": "Windows Server can do this, and hvcluster cannot.",
    "not-held": "The hold on the disk has ended.",
    "quorum": "The change would endanger quorum.",
    "untrusted": "A resource would reach outside the lab, and the lab's owner has not allowed that.",
    "under-attack": "A chaos run or a scenario has claimed the lab.",
    "failed": "The operation was accepted but did not have the intended result, or a check failed.",
    "cancelled": "The storage migration was cancelled.",
    "arrival-failed": "The node is paused, but one of its groups went down, there or on its target.",
    "drain-failed": "The node is paused, but some of its groups could not move.",
    "io-error": "The storage migration failed.",
    "stayed": "The live migration failed or was cancelled. The VM still runs on its owner.",
    "inconclusive": "Nothing failed, but the evidence is not enough to pass.",
    "port-busy": "Another process uses a port that the lab needs.",
    "no-leader": "The cluster has no leader. Nothing was changed.",
    "overloaded": "Too many requests are pending. Nothing was changed.",
    "no-host": "The host is not responding.",
    "other-version": "Another version of hvcluster runs the lab. Nothing was changed.",
    "edit-refused": "An edit of the lab file cannot be applied. Nothing was changed.",
    "edit-unfinished": "An edit of the lab file was applied in part. The next `hvc up` continues it.",
    "no-service": "The host's cluster service is not running.",
    "unreachable": "No process that could handle the request was reachable.",
    "unanswered": "The node that was to receive the request did not answer.",
    "expired": "The request is too old for the cluster to know whether it took effect.",
    "interrupted": "The leader or owner changed first. The operation may have taken effect.",
    "restarted": "The receiving node's cluster service restarted. The operation may have taken effect.",
    "timeout": "The time ran out. The operation may have taken effect, or may still do so.",
}
"""The meaning of each code."""


class ReplyNote(StrEnum):
    """What a program may need to know about a result or error beyond its code."""

    UNCHANGED = "unchanged"
    """The object was already as requested."""
    CONTINUES = "continues"
    """The caller's wait has ended before the operation, which may still fail."""
    NOT_RECORDED = "not-recorded"
    """The LUNs have not recorded the change yet, so forced quorum may undo it."""
    PARTLY_RESTORED = "partly-restored"
    """The VM keeps devices or settings that differ from those of the checkpoint."""
    ARRAY_NOT_SEARCHED = "array-not-searched"
    """No node has reached the array since quorum was forced."""
    CHECKPOINT_NAME_TAKEN = "checkpoint-name-taken"
    """The VM has a checkpoint with that name."""
    DISK_ATTACHED = "disk-attached"
    """Another drive has the virtual disk."""
    DISK_BUSY = "disk-busy"
    """A checkpoint, merge, move or other work on the disk has not ended."""
    DISK_FILLS_LUN = "disk-fills-lun"
    """A LUN that is not a shared volume holds exactly one virtual disk."""
    DISK_IN_CHECKPOINT = "disk-in-checkpoint"
    """A checkpoint needs the disk."""
    FIRST_DISK_NEEDED = "first-disk-needed"
    """The VM cannot do without the disk."""
    HOST_OUTSIDE_CLUSTER = "host-outside-cluster"
    """A VM would run on a host that is not in the cluster."""
    LUN_KEEPS_USE = "lun-keeps-use"
    """The LUN is reserved for its former use as a witness, a shared volume or the disk of a VM."""
    NODE_NEEDED = "node-needed"
    """The node cannot stop, because it is the last one or quorum needs its vote."""
    NOT_A_LUN = "not-a-lun"
    """The argument should name a LUN by its number."""
    TOO_FEW_HOSTS = "too-few-hosts"
    """Bare hosts agree on changes by majority, and too few are up."""
