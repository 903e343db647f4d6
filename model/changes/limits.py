"""The edits that no operation can apply: those that are refused, and those that restart a process of the lab."""

from collections.abc import Iterator, Sequence
from typing import Final

from model import operations as op
from model.cluster.definition import ClusterDefinition, FileWitnessKind, WitnessResource
from model.cluster.properties import CHANGEABLE
from model.errors import Failure
from model.lab.lab import Lab
from model.values import Value

from .edits import KeyEdit
from .keys import HOSTS, LabKey

_NETWORKS: Final = "the brokers and the wiring of the networks are set up when the lab is created"
_TIMES: Final = "every stored duration and lease depends on it"
_VERSION: Final = "an upgrade of Windows Server is not emulated"
_GUESTS: Final = "guest clusters and their nodes are set up when the lab is created"
FIXED: Final = {
    "cluster.name": "it names the lab",
    "cluster.profile": _VERSION,
    "cluster.time_scale": _TIMES,
    "cluster.bare": "it says how the lab began; `hvc add cluster` and `hvc remove cluster` change that later",
    "node.id": "a host's votes and keys belong to its id",
    "san.aptpl": "the array's reservations were made with the earlier setting",
    "cluster_network": _NETWORKS,
    "cluster_network.adapter": _NETWORKS,
    "cluster_network.carries": _NETWORKS,
    "cluster_network.migration_limit": _NETWORKS,
    "adapter": _NETWORKS,
    "adapter.speed": _NETWORKS,
    "adapter.cables": _NETWORKS,
    "guest_cluster": _GUESTS,
    "guest_cluster.node": _GUESTS,
    "guest_cluster.node.id": _GUESTS,
    "guest_cluster.node.transport": _GUESTS,
    "guest_cluster.cluster.profile": _VERSION,
    "guest_cluster.cluster.time_scale": _TIMES,
}
"""Why each `KeyEdit.pattern` cannot change in a lab that has data. docs/how-to/edit-a-lab.md lists the same."""
UNDO: Final = "undo this edit, or start over with `hvc up --fresh`, which erases all disks"

OUTSIDE_CLUSTER: Final = (
    "buses", "network", "san", "iscsi", "floating_address", "windows", "pool", "assumption", "unknown",
)  # fmt: skip
"""The tables that no cluster database has anything of."""

WHOLE_LAB: Final = "the whole lab"
ARRAY: Final = "san"
SWITCH: Final = "switch"
_RESTARTS: Final = {
    "buses": (WHOLE_LAB,),
    "network": (WHOLE_LAB,),
    "san.paths": (WHOLE_LAB,),
    "san.ports": (WHOLE_LAB,),
    "witness.port": (WHOLE_LAB,),
    "witness.account": (WHOLE_LAB,),
    "witness.directory": (WHOLE_LAB,),
    "san.metrics_port": (ARRAY,),
    "iscsi": (ARRAY,),
    "floating_address": (SWITCH,),
}
"""The processes that read a table or key only when they start."""


class RefusedEdit(Value):
    """An edit that cannot be applied."""

    key: LabKey
    text: str
    remedy: str


def has_first_witness(lab: Lab, initial: ClusterDefinition) -> bool:
    """Return True if a lab file has the lab's first file share or cloud witness, or if neither has one."""
    return lab.file_witness is initial.file_witness and lab.witness_path in ("", initial.settings.share_path)


def declared_witness(lab: Lab, initial: ClusterDefinition) -> WitnessResource | None:
    """Return the witness of a lab file, for a cluster that was created as `initial`. Raises Failure for its path."""
    if lab.file_witness is None:
        return WitnessResource.of(lab.witness_lun, None, "")
    kind: op.WitnessChoice = "cloud" if lab.file_witness is FileWitnessKind.CLOUD else "file-share"
    return op.SetQuorum(kind, name=lab.witness_path).resource(initial, initial)


def refusals(edits: Sequence[KeyEdit], lab: Lab, initial: ClusterDefinition) -> Iterator[RefusedEdit]:
    """Yield the edits that no lab with data can take. `initial` is the definition that it was created with."""
    removed = {_folded(edit.key): edit for edit in edits if edit.kind == "remove"}
    removed_luns = {edit.name for edit in removed.values() if edit.key[1:-1] == ("lun",)}
    for edit in edits:
        is_fixed_property = edit.key[1:2] == ("properties",) and edit.name not in CHANGEABLE
        if edit.pattern in FIXED or is_fixed_property:
            yield RefusedEdit(edit.key, f"cannot {edit}: {FIXED.get(edit.pattern, _TIMES)}", UNDO)
        elif edit.kind == "add" and _folded(edit.key) in removed:
            earlier = removed[_folded(edit.key)].name
            yield RefusedEdit(edit.key, f"{edit.name} differs from {earlier} only by case", f"write {earlier}")
        elif edit.kind == "add" and edit.key[1:-1] == ("lun",) and edit.name in removed_luns:
            yield RefusedEdit(edit.key, f"LUN {edit.name} has belonged to another cluster", "choose another id")
    try:
        declared_witness(lab, initial)
    except Failure as error:
        yield RefusedEdit((HOSTS, "witness", "path"), error.text, error.remedy)
    for key, value in (
        ("port", lab.witness_port),
        ("account", lab.witness_account),
        ("directory", lab.witness_directory),
    ):
        if value and not has_first_witness(lab, initial):
            text = f"only the witness that the lab was created with can have `{key}`"
            yield RefusedEdit((HOSTS, "witness", key), text, "remove the key, and the lab runs this witness itself")


def _folded(key: LabKey) -> LabKey:
    return tuple(part.lower() for part in key)


def restarts(edits: Sequence[KeyEdit], earlier: Lab, later: Lab) -> list[str]:
    """Return the processes that must restart for the edits between two labs, in order; or only WHOLE_LAB."""
    names: set[str] = set()
    for edit in edits:
        table = edit.pattern.partition(".")[0]
        names.update(_RESTARTS.get(edit.pattern, ()), _RESTARTS.get(table, ()))
    if WHOLE_LAB in names:
        return [WHOLE_LAB]
    if later.guest_luns != earlier.guest_luns:
        names.update((ARRAY, SWITCH))
    if later.uses_iscsi and not earlier.uses_iscsi:
        names.add(ARRAY)
    before = {node.id: earlier.transports(node) for node in earlier.nodes}
    hosts = [node.name for node in later.nodes if before.get(node.id) not in (None, later.transports(node))]
    return [*sorted(names), *hosts]
