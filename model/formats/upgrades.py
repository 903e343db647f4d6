"""Reads stored JSON, which any earlier version may have written (decision 0086).

Old bytes are upgraded each time that they are read, because they also return from checkpoints, witnesses and copied
LUNs. Messages from the network are never upgraded; `canonical_json` reads those.

A new field needs only a default that means the old behaviour. Any other change needs a row in `RENAMED` or `STEPS`.
`tests/upgrade/stored-fields.txt` lists all that is stored, and a test compares it with the code.
"""

import contextlib
import operator
from collections.abc import Callable
from functools import cache, reduce
from typing import Any, Final, NamedTuple, TypeAlias

import msgspec
from msgspec import inspect

from model.cluster.vocabulary import INITIAL_ID

from .canonical_json import DECODE_ERRORS, Malformed, malformed

Record: TypeAlias = dict[str, Any]
Edit: TypeAlias = Callable[[Record, str], None]


class RenamedType(NamedTuple):
    """A class that got another name in `format`. The earlier name is never used again."""

    format: int
    earlier: str
    present: str


class UpgradeStep(NamedTuple):
    """A change of one field in `format`.

    `edit` gets the JSON of a class `record`, and `field`. It changes an earlier shape in place, and leaves a later one.
    """

    format: int
    record: str
    field: str
    edit: Edit


def removed(record: Record, field: str) -> None:
    """Drop a field."""
    record.pop(field, None)


def renamed(present: str) -> Edit:
    """Return the edit that gives a field its `present` name."""

    def edit(record: Record, field: str) -> None:
        if field in record:
            record[present] = record.pop(field)

    return edit


def _with_vm_ids(record: Record, field: str) -> None:
    for probe in record.get(field, ()):
        if len(probe) == 2:  # only the VMs that a lab was created with had probes
            probe.insert(1, INITIAL_ID)


def _with_empty_port_tables(record: Record, field: str) -> None:
    if field not in record:
        clusters = ("", *(nested["name"] for nested in record["guests"]))
        record[field] = {cluster: {} for cluster in clusters}


def _as_nested(record: Record, _: str) -> None:
    renamed("nested")(record, "guests")


def _as_left(record: Record, _: str) -> None:
    renamed("left_s")(record, "failed_s")


def _into_processes(record: Record, field: str) -> None:
    if field in record:
        record.setdefault("processes", {})["lab" if field == "running" else field] = record.pop(field)


def _into_state(record: Record, _: str) -> None:
    if record.pop("is_ahead", False):
        record["state"] = {"is": "EditPrepared"}
    pending = {cluster: {"start": groups} for cluster, groups in record.pop("to_start", {}).items()}
    if keys := record.pop("unfinished", ()):
        record["state"] = {"is": "ClustersChanging", "keys": keys, "pending": pending}


def _into_storage(record: Record, _: str) -> None:
    disks = {vm: {"entry": {"vm": vm}, "image": image} for vm, image in record.pop("copied", {}).items()}
    disks |= {vm: {"entry": {"vm": vm}, "awaits_image": True} for vm in record.pop("to_copy", ())}
    record.setdefault("storage", {"": {"disks": list(disks.values())}})


def _with_repair(record: Record, field: str) -> None:
    target = record["target"]
    repairs = {
        "freeze": ("process", {"do": "thaw", "target": target}),
        "kill": ("process", {"do": "start", "target": target}),
        "mask_lun": ("stored", {"do": "unmask_lun", "lun": int(target) if target.isdecimal() else 0}),
        "pause": ("stored", {"do": "resume_guests", "vms": [target]}),
        "drain": ("operation", {"do": "resume", "name": target}),
    }
    if record[field] in repairs:
        kind, repair = repairs[record[field]]
        record.update(kind=kind, target=f"{record[field]} {target}", repair=msgspec.json.encode(repair).decode())


RENAMED: Final = (
    RenamedType(12, "AddGroup", "PutGroup"),
    RenamedType(12, "SetResource", "SetResourceDesired"),
    RenamedType(30, "ProgramRestarted", "ProgramWasDown"),
)
STEPS: Final = (
    UpgradeStep(12, "DatabaseImage", "missing_switches", removed),  # see `node.core.database.upgrade`
    UpgradeStep(12, "Layout", "missing_switches", removed),
    UpgradeStep(12, "CoreGroup", "moved_to", removed),
    UpgradeStep(12, "_Written", "promise_us", renamed("guarantee_us")),
    UpgradeStep(13, "StoredProbes", "probes", _with_vm_ids),
    UpgradeStep(13, "ProjectRecord", "lun_sizes", removed),
    UpgradeStep(13, "ProjectRecord", "ports", _with_empty_port_tables),
    UpgradeStep(15, "AppliedLab", "running", _into_processes),
    UpgradeStep(15, "AppliedLab", "added_hosts", _into_processes),
    UpgradeStep(15, "AppliedLab", "used_ids", _into_processes),
    UpgradeStep(15, "AppliedLab", "vm_ids", _into_processes),
    UpgradeStep(15, "AppliedLab", "is_ahead", _into_state),
    UpgradeStep(15, "AppliedLab", "unfinished", _into_state),
    UpgradeStep(15, "AppliedLab", "to_start", _into_state),
    UpgradeStep(15, "AppliedLab", "copied", _into_storage),
    UpgradeStep(15, "AppliedLab", "to_copy", _into_storage),
    UpgradeStep(17, "AttackChange", "kind", _with_repair),
    UpgradeStep(17, "AttackChange", "guests", _as_nested),
    UpgradeStep(17, "Lab", "guests", _as_nested),
    UpgradeStep(17, "ProjectRecord", "guests", _as_nested),
    UpgradeStep(17, "ProjectRecord", "nested", _as_nested),
    UpgradeStep(30, "ProgramWasDown", "failed_s", _as_left),
    UpgradeStep(30, "ProgramWasDown", "left_s", _as_left),
)
"""Oldest first, which is the order in which they run. `record` is the present name of the class."""


def load[T](kind: type[T], data: bytes) -> T:
    """Decode a stored value of type `kind`. Raises Malformed, also for an unknown key."""
    return load_tagged((kind,), data)


def load_tagged[T](kinds: tuple[type[T], ...], data: bytes) -> T:
    """Decode a stored value of one of the tagged classes `kinds`. Raises Malformed, also for an unknown key."""
    classes: tuple[type, ...] = kinds
    decoder: msgspec.json.Decoder[T] = _decoder(classes)
    with contextlib.suppress(*DECODE_ERRORS):
        value = decoder.decode(data)
        # Decoding alone proves too little: it fills in missing fields, and a dataclass ignores unknown ones.
        if msgspec.json.encode(value, enc_hook=str) == data.rstrip():
            return value
    try:
        document = msgspec.json.decode(data)
        _upgrade(_description(classes), document)
        return decoder.decode(msgspec.json.encode(document))
    except (*DECODE_ERRORS, Malformed) as error:
        raise malformed(error) from None


def present_name(name: str) -> str:
    """Return the name that a class has now."""
    for rename in RENAMED:
        if name == rename.earlier:
            name = rename.present
    return name


@cache
def _decoder(kinds: tuple[Any, ...]) -> msgspec.json.Decoder[Any]:
    # A path is stored as its text.
    return msgspec.json.Decoder(reduce(operator.or_, kinds), dec_hook=lambda kind, text: kind(text))


@cache
def _description(kinds: tuple[Any, ...]) -> inspect.Type:
    return inspect.type_info(reduce(operator.or_, kinds))


def _upgrade(kind: inspect.Type, value: Any) -> None:
    """Give parsed JSON the present shape of `kind`. A value of another type is left for the decoder to refuse."""
    match kind, value:
        case inspect.UnionType(), _:
            for member in kind.types:
                _upgrade(member, value)
        case inspect.StructType() | inspect.DataclassType(), dict():
            _upgrade_record(kind, value)
        case inspect.DictType(), dict():
            for item in value.values():
                _upgrade(kind.value_type, item)
        case inspect.TupleType(), list():
            for item_kind, item in zip(kind.item_types, value, strict=False):
                _upgrade(item_kind, item)
        case inspect.CollectionType(), list():
            for item in value:
                _upgrade(kind.item_type, item)
        case _:
            pass


def _upgrade_record(kind: inspect.StructType | inspect.DataclassType, record: Record) -> None:
    name = kind.cls.__name__
    known = {field.encode_name for field in kind.fields}
    if isinstance(kind, inspect.StructType) and kind.tag_field is not None:
        if present_name(record.get(kind.tag_field, "")) != kind.tag:
            return  # another member of the union
        record[kind.tag_field] = kind.tag
        known.add(kind.tag_field)
    for step in STEPS:
        if step.record == name:
            try:
                step.edit(record, step.field)
            except AttributeError, LookupError, TypeError:
                raise Malformed(f"`{step.field}` of {name} is invalid") from None
    if unknown := sorted(record.keys() - known):
        raise Malformed(f"{name} has the unknown key `{unknown[0]}`")
    for field in kind.fields:
        _upgrade(field.type, record.get(field.encode_name))
