"""Reads the steps of a scenario file: faults, operations, their timing, and expectations."""

import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import count
from typing import Any, Final

from model import operations as op
from model.cluster.definition import ClusterDefinition, FileWitnessKind
from model.cluster.resources import disk_name
from model.cluster.settings import AVAILABLE_STORAGE, CLUSTER_ADDRESS, CLUSTER_NAME, CORE_GROUP
from model.cluster.vocabulary import MAX_LUNS, US_PER_S, LunId, NodeState
from model.errors import Failure
from model.formats.suggestions import suggest
from model.formats.toml_reader import Key, Report, Schema, Table
from model.formats.wording import format_names
from model.history.facts import FactKind
from model.operations.definition import Field
from model.storage.location import OrderState
from model.values import replace

from . import targets
from .actions import KINDS, Action, ActionKind, Submit, describe_action, name_of
from .fault_domains import domains
from .faults import Fault, KillProcess, NamedLinksFault, TargetedFault
from .guest_aims import AIMS
from .nested import NESTED_OPERATIONS, names_nested
from .old_spellings import OLD_STEPS, REMOVED_STEPS, in_present_spelling
from .scenario import ANY_REPLY, MIGRATIONS, NO_WITNESS, OK, Expectation, ScenarioStep
from .targets import A_FOLLOWER, BUS, HOLDER, OTHER_SIDE, OWNER_OF, RACK, ROLE_TARGETS, SITE, is_domain, is_role

MAX_STEPS: Final = 10_000
_SECONDS: Final = (0, 1e7)
_KINDS: Final = {name.replace("_", gap): kind for gap in "_- " for name, kind in KINDS.items()}
_REQUEST_KEYS: Final = ("via", "retry", "skip_lun_check", "reply")
_FAULT_KEYS: Final = ("target", "direction", "side", "link")
"""Keys that many faults have. Where one does not belong, it gets a more exact error than an unknown key."""
_VM_LISTS: Final = ("online", "stayed", "moved", "restarted", "down", "served", "unserved")
_NODE_LISTS: Final = ("not_on", "off", "refused")
_CONDITIONS: Final = (*_VM_LISTS, *_NODE_LISTS, "node", "state", "healthy", "witness", "answered", "logged")
_NAMING_KEYS: Final = frozenset({"target", "side", "vms", "via", "expect", "node", *_VM_LISTS, *_NODE_LISTS})
_EVENT_IDS: Final = frozenset(kind.event_id for kind in FactKind if kind.event_id)
_OF_ONLINE: Final = ("lun", "migration", "storage_migration")
"""Conditions on the VMs in `online`."""
_WITNESS: Final = re.compile(rf"{NO_WITNESS}|disk(-only)?:[0-9]{{1,3}}|(file-share|cloud)(:[a-z0-9.-]+)?")
_EXPECT_KEYS: Final[Schema] = {
    "within_s": Key(float, 0.0, limits=_SECONDS, required=True),
    "hold": Key(bool, False),
    "healthy": Key(bool, False),
    "lun": Key(int, limits=(0, MAX_LUNS - 1)),
    "migration": Key(str, "", choices=MIGRATIONS),
    "storage_migration": Key(str, "", choices=tuple(state.value for state in OrderState)),
    "witness": Key(str, "", pattern=(_WITNESS, "none, disk:LUN, disk-only:LUN, file-share[:NAME] or cloud[:NAME]")),
    "answered": Key(bool, False),
    "logged": Key(int, (), many=True, or_one=True),
    "node": Key(str, ""),
    "state": Key(str, "", choices=tuple(NodeState.__members__)),
    **dict.fromkeys((*_VM_LISTS, *_NODE_LISTS), Key(str, (), many=True, or_one=True)),
}
STEP_KEYS: Final[Schema] = {
    "at_s": Key(float, limits=_SECONDS),
    "wait_s": Key(float, 0.0, limits=_SECONDS),
    "remember": Key(bool, False),
    "do": Key(str, choices=KINDS),
    "via": Key(str, ""),
    "retry": Key(bool, False),
    "skip_lun_check": Key(bool, False),
    "reply": Key(str, (OK,), many=True, or_one=True),
    "expect": Key(dict, keys=_EXPECT_KEYS),
}
"""The keys of every step. The others are the fields of its operation or fault."""


@dataclass(frozen=True, slots=True)
class LabNames:
    """The names that steps may use for one cluster."""

    nodes: tuple[str, ...]
    vms: tuple[str, ...]
    definition: ClusterDefinition
    added_volumes: tuple[str, ...] = ()
    added_resources: tuple[str, ...] = ()
    added_domains: tuple[str, ...] = ()
    added_luns: tuple[int, ...] = ()

    @staticmethod
    def of(definition: ClusterDefinition) -> LabNames:
        """Return the names in a cluster definition. Roles count as VMs."""
        return LabNames(tuple(n.name for n in definition.nodes), tuple(g.name for g in definition.groups), definition)

    @property
    def domains(self) -> tuple[str, ...]:
        """The sites and racks, as the targets of faults."""
        return (*domains(self.definition), *self.added_domains)

    def after(self, action: Action | None) -> LabNames:
        """Return the names that later steps may use."""
        if not isinstance(action, Submit):
            return self
        operation, definition = action.operation, self.definition
        names = replace(self, added_luns=(*self.added_luns, *_luns(action.names(op.Ref.DISK))))
        if isinstance(operation, op.ResourceEdit):
            names = replace(names, added_resources=(*self.added_resources, *op.defined_names(operation)))
        if isinstance(operation, op.AddVm | op.AddGroup | op.RegisterVm | op.RenameVm):
            return replace(names, vms=tuple(dict.fromkeys((*self.vms, *action.names(op.Ref.NEW)))))
        if isinstance(operation, op.AddVolume):
            free = (name for number in count(1) if (name := f"Volume{number}") not in self.of_ref(op.Ref.VOLUME))
            # Only the running cluster knows whether the disk is in Available Storage, and so keeps its name.
            own = (disk_name(LunId(lun)) for lun in _luns(action.names(op.Ref.DISK)))
            possible = (operation.name,) if operation.name else (next(free), *own)
            return replace(names, added_volumes=(*self.added_volumes, *possible))
        if isinstance(operation, op.RenameDisk) and operation.new_name:
            return replace(names, added_volumes=(*self.added_volumes, operation.new_name))
        if isinstance(operation, op.SetNode | op.AddFaultDomain):
            return replace(names, added_domains=(*self.added_domains, *_domain_targets(operation)))
        if isinstance(operation, op.SetQuorum):  # the old witness may still be the target of a fault, so it stays
            if operation.witness in [kind.value for kind in FileWitnessKind]:
                definition = replace(definition, file_witness=FileWitnessKind(operation.witness))
            elif operation.witness.startswith("disk") and definition.witness_lun is None:
                definition = replace(definition, witness_lun=LunId(max(names.added_luns, default=0)))
        return replace(names, definition=definition)

    def of_ref(self, ref: op.Ref | None) -> tuple[str, ...]:
        """Return the names that a field may hold. The result is empty if only the running cluster can tell."""
        cluster = self.definition
        resources = tuple(resource.name for group in cluster.groups for resource in group.resources)
        witness_luns = (lun for lun in (cluster.witness_lun, *self.added_luns) if lun is not None)
        witnesses = (*(kind.resource_name for kind in FileWitnessKind), *map(disk_name, map(LunId, witness_luns)))
        resources += (*self.added_resources, *witnesses, CLUSTER_NAME, CLUSTER_ADDRESS)
        known: dict[op.Ref | None, tuple[str, ...]] = {
            op.Ref.GROUP: self.vms,
            op.Ref.ANY_GROUP: (*self.vms, CORE_GROUP, AVAILABLE_STORAGE),
            op.Ref.VM: self.vms,
            op.Ref.RESOURCE: resources,
            op.Ref.GROUP_OR_RESOURCE: (*self.vms, *resources, CORE_GROUP),
            op.Ref.VOLUME: (*(volume.name for volume in cluster.volumes), *self.added_volumes),
            op.Ref.NETWORK: tuple(cluster.networks),
            op.Ref.NODE: (*self.nodes, *(str(node.id) for node in cluster.nodes)),
        }
        return known.get(ref, ())

    def check_node(self, table: Table, key: str, name: str) -> None:
        """Report an error unless `name` identifies a node by name or by role, such as "leader"."""
        roles = [role for role in ROLE_TARGETS if role != HOLDER or self.definition.has_witness]
        if name not in (*self.nodes, *roles, *(OWNER_OF + vm for vm in self.vms)):
            table.invalid(key, name, f"use {format_names(self.nodes)}, {', '.join(roles)} or {OWNER_OF}VM")


def _domain_targets(operation: op.SetNode | op.AddFaultDomain) -> list[str]:
    """Return the sites and racks that an operation may create, as the targets of faults."""
    if isinstance(operation, op.AddFaultDomain):
        return [] if operation.level == "chassis" else [f"{operation.level}:{operation.name}"]
    targets = [SITE + operation.site] if operation.site else []
    if operation.rack:
        targets.append(RACK + operation.rack)
    if operation.site and operation.rack:
        targets.append(f"{RACK}{operation.site}/{operation.rack}")
    return targets


def _luns(disks: Sequence[str]) -> list[int]:
    """Return the numbers of the disks that are given as LUNs."""
    found: list[int] = []
    for disk in disks:
        with suppress(Failure):
            found.append(op.lun_number(disk))
    return found


def read_steps(top: Table, hosts: LabNames, nested: LabNames | None) -> tuple[ScenarioStep, ...]:
    """Read [[step]]. `nested` are the names in the guest cluster, if there is one."""
    tables = [_with_schema(table) for table in top.require_tables("step", "the scenario has no steps")]
    if len(tables) > MAX_STEPS:
        top.error("step", f"the scenario has {len(tables)} steps", f"use at most {MAX_STEPS}")
    if tables and "at_s" in tables[0]:  # a recorded history may name a VM before the step that adds it
        adding = (table for table in tables if table.values.get("do") in ("add_vm", "add_group"))
        added = (str(table.values.get("name")) for table in adding)
        hosts = replace(hosts, vms=tuple(dict.fromkeys((*hosts.vms, *added))))
    steps: list[ScenarioStep] = []
    for table in tables:
        steps.append(_read_step(_in_lab_spelling(table, hosts, nested), hosts, nested))
        hosts = hosts.after(steps[-1].action)
    _check_times(tables, steps)
    return tuple(steps)


def _with_schema(step: Table) -> Table:
    """Return a step as a table that accepts the keys of its fault or operation."""
    if (old := OLD_STEPS.get(_do_of(step))) is not None:
        values, contradictions = in_present_spelling(old, step.values)
        for name in contradictions:
            step.error(name, f"`{_do_of(step)}` takes no {name}", "remove it")
        step = Table(step.report, step.path, values, dict.fromkeys(values, Key(object)))
    kind = _KINDS.get(str(step.values.get("do")))
    own: dict[str, Key] = {}
    if kind is None:
        if "do" in step:  # it is wrong, and that is the only problem to report
            own = dict.fromkeys(step.values, Key(object))
    elif issubclass(kind, Fault):
        own = {field.name: _fault_key(field) for field in kind.fields()}
    else:
        own = {field.name: Key(object) for field in kind.fields() if not field.measured}
    for name in _FAULT_KEYS:
        if name in step and not any(name in key.aliases for key in own.values()):
            own.setdefault(name, Key(object))
    return Table(step.report, step.path, step.values, {**own, **STEP_KEYS})


def _in_lab_spelling(step: Table, hosts: LabNames, nested: LabNames | None) -> Table:
    """Return a step with the lab's own spelling of each name. As in a command, names are case-insensitive."""
    names = [*_processes(hosts.definition), *hosts.domains]
    for cluster in filter(None, (hosts, nested)):
        names += [*cluster.nodes, *cluster.vms, *(OWNER_OF + vm for vm in cluster.vms)]
    spellings = {name.lower(): name for name in names}

    def spelled(value: Any) -> Any:
        if isinstance(value, dict):
            return {key: spelled(item) if key in _NAMING_KEYS else item for key, item in value.items()}
        if isinstance(value, list):
            return list(map(spelled, value))
        if isinstance(value, str) and value not in names:
            return spellings.get(value.lower(), value)
        return value

    values = dict(step.values)
    kind = _KINDS.get(str(values.get("do")))
    if kind is not None and not issubclass(kind, Fault):  # the leader looks up the names in an operation
        values |= spelled({key: values[key] for key in ("via", "expect") if key in values})
    else:
        values = spelled(values)
    return Table(step.report, step.path, values, step.keys)


def _do_of(step: Table) -> str:
    return re.sub("[- ]", "_", str(step.values.get("do")))


def _fault_key(field: Field) -> Key:
    """Return the key for a field. A fault's `links` may also be called `side`."""
    many = field.type is tuple
    key = Key(
        str if many else field.type,
        field.type() if field.required else field.default,
        choices=field.choices or None,
        required=field.required,
        many=many,
    )
    if field.between is not None:
        key = replace(key, limits=(field.between.minimum, field.between.maximum))
    if field.ref is op.Ref.LINK:
        key = replace(key, aliases=("side",), or_one=True)
    return key


def _read_kind(step: Table) -> ActionKind | None:
    do = _do_of(step)
    if do in REMOVED_STEPS:
        step.error("do", f"`{do}` is not a step", f"write {REMOVED_STEPS[do]}")
        return None
    kind: ActionKind | None = _KINDS.get(str(step.values.get("do"))) or step.get("do")
    return kind


def _check_times(tables: Sequence[Table], steps: Sequence[ScenarioStep]) -> None:
    """Check that times never decrease, and that either every fault has an absolute time or no step has one."""
    timed = bool(steps) and steps[0].at_us is not None
    latest = 0
    for table, step in zip(tables, steps, strict=True):
        if step.at_us is None:
            if timed and step.action is not None:
                table.error(None, "at_s is missing", "the first step has at_s, so every fault needs it")
        elif not timed:
            table.error(None, "at_s requires at_s in the first step", "use wait_s for a delay after the previous step")
        elif step.at_us < latest:
            table.error("at_s", f"at_s is earlier than {latest / US_PER_S:g} s in a previous step", "reorder the steps")
        latest = max(latest, step.at_us or 0)


def _read_step(table: Table, hosts: LabNames, nested: LabNames | None) -> ScenarioStep:
    if "do" not in table and any(key in table for key in (*_FAULT_KEYS, *_REQUEST_KEYS)):
        table.error(None, "the step has fault settings but no fault", "add `do`")
    kind = _read_kind(table)
    reply = table.get("reply")
    if not reply or "" in reply or (ANY_REPLY[0] in reply and reply != ANY_REPLY):
        table.error("reply", "reply is empty, or combines 'any' with other replies", "list the acceptable replies")
    action = None if kind is None else _read_action(table, kind, hosts, nested)
    expect = _read_expectation(table.table("expect"), hosts.after(action), nested) if "expect" in table else None
    at_s = table.get("at_s")
    at_us = None if at_s is None else round(at_s * US_PER_S)
    return ScenarioStep(action, at_us, table.get("wait_s"), expect, table.get("remember"), reply)


def _read_action(step: Table, kind: ActionKind, names: LabNames, nested: LabNames | None) -> Action | None:
    if issubclass(kind, Fault):
        if not nested or not _names_nested(step, kind, nested):
            return _read_fault(step, kind, names)
        fault = _read_fault(step, kind, nested)
        if not fault.fits_nested_cluster:
            _refuse_for_nested(step, describe_action(fault))
        return fault
    action = _read_operation(step, kind)
    if action is None:
        return None
    if nested and names_nested(action, nested.nodes, nested.vms):
        names = nested
        if kind not in NESTED_OPERATIONS:
            _refuse_for_nested(step, name_of(kind))
    if nested and isinstance(action.operation, op.RestoreCheckpoint) and action.operation.vm in nested.nodes:
        step.invalid("vm", action.operation.vm, "use another VM, because a restored guest node forgets its votes")
    if nested and kind in (op.RemoveVm, op.RenameVm) and set(action.names(op.Ref.VM, op.Ref.GROUP)) & set(nested.nodes):
        step.error("do", f"`{name_of(kind)}` does not apply to a node of a guest cluster", "use another VM")
    _check_operation(step, action, names)
    return action


def _names_nested(step: Table, kind: type[Fault], nested: LabNames) -> bool:
    """Return True if a fault names a guest. Its keys can be checked only once it is known which cluster they mean."""
    unchecked = Table(Report(), step.path, step.values, step.keys)
    fault = kind(**{field.name: unchecked.get(field.name) for field in kind.fields()})
    return names_nested(fault, nested.nodes, nested.vms)


def _refuse_for_nested(step: Table, action: str) -> None:
    operations = ", ".join(map(name_of, NESTED_OPERATIONS))
    remedy = f"use kill, freeze, thaw, a fault of a cluster link, the array link or the VM, or {operations}"
    step.error("do", f"`{action}` does not apply to a guest cluster", remedy)


def _read_operation(step: Table, kind: type[op.Operation]) -> Submit | None:
    """Read an operation's fields. Return None if one is missing or has the wrong type."""
    own = [field.name for field in kind.offered_fields()]
    for key in _FAULT_KEYS:
        if key in step and key not in own:
            step.error(key, f"`{name_of(kind)}` takes no {key}", f"its keys are {', '.join(own)}")
            return None
    values = {}
    is_valid = True
    for field in kind.fields():
        if field.name in step and not field.measured:
            value = step.values[field.name]
            values[field.name] = tuple(value) if isinstance(value, list) else value
            if expected := field.problem(values[field.name]):
                step.invalid(field.name, value, f"use {expected}")
                is_valid = False
        elif field.required:
            step.error(None, f"{field.name} is missing", f"add it: {field.description}")
            is_valid = False
    if not is_valid:
        return None
    return Submit(kind(**values), step.get("via"), step.get("retry"), step.get("skip_lun_check"))


def _check_operation(step: Table, submit: Submit, names: LabNames) -> None:
    """Check the roles in an operation. If it is expected to succeed, also check its names and values."""
    operation, must_be_valid = submit.operation, OK in step.get("reply")
    if submit.via:
        names.check_node(step, "via", submit.via)
    if submit.retry and operation.SPEC.receiver:
        step.error("retry", f"`{name_of(submit.kind)}` is executed by one node, and cannot be retried", "remove it")
    for field in operation.fields():
        value, known = getattr(operation, field.name), names.of_ref(field.ref)
        for name in filter(None, value if field.type is tuple else [value]):
            if field.ref is op.Ref.NODE and is_role(name):
                names.check_node(step, field.name, name)
            elif must_be_valid and known and name.lower() not in map(str.lower, known):
                step.invalid(field.name, name, suggest(name, known) or f"use one of {format_names(known)}")
    try:
        operation.check()
    except Failure as error:
        if must_be_valid:
            step.error("do", error.text, error.remedy or "see `do` in the reference of scenario files")


def _read_fault(step: Table, kind: type[Fault], names: LabNames) -> Fault:
    own = [field.name for field in kind.fields()]
    for key in (*_FAULT_KEYS, *_REQUEST_KEYS):
        if key in step and key in step.keys and key not in own:
            step.error(key, f"`{name_of(kind)}` takes no {key}", "remove it")
    problems_before = len(step.report.problems)
    fault = kind(**{field.name: _read_field(step, kind, field, names) for field in kind.fields()})
    if len(step.report.problems) == problems_before:
        try:
            fault.check_step(names.definition)
        except Failure as error:
            step.error("do", error.text, error.remedy)
    return fault


def _read_field(step: Table, kind: type[Fault], field: Field, names: LabNames) -> Any:
    """Read a field of a fault, and check it against the lab."""
    value = step.values.get(field.name)
    target = str(step.values.get("target"))
    if field.name == "target" and issubclass(kind, TargetedFault):
        return _read_target(step, kind, field, names)
    if field.name == "direction" and value is not None and is_domain(target):
        step.error(field.name, f"`{name_of(kind)}` of {target} takes no direction", "remove it")
    match field.ref:
        case op.Ref.NODE:
            return _read_side(step, names)
        case op.Ref.LINK:
            return _read_other_site(step, names) if is_domain(target) else _read_links(step, names)
        case op.Ref.PATH:
            return step.get(field.name, choices=names.definition.paths)
        case op.Ref.LUN:
            return _read_lun(step, names)
        case op.Ref.GUESTS:
            if value == []:
                step.error(field.name, "no VM was named", f"add VMs, or one of {', '.join(AIMS)}")
            return step.get(field.name, choices=(*names.vms, *AIMS), required=True)
        case _ if field.type is int and isinstance(value, float) and value.is_integer():
            return int(step.get(field.name, type=float))  # as in findings of earlier versions
        case _:
            return step.get(field.name)


def _read_target(step: Table, kind: type[TargetedFault], field: Field, names: LabNames) -> str:
    if field.ref in (op.Ref.VM, op.Ref.RESOURCE):
        return str(step.get("target", choices=names.of_ref(field.ref)))
    known = {name: name for name in names.nodes}
    if field.ref in (op.Ref.PROCESS, op.Ref.PROCESS_OR_DOMAIN):
        known = _processes(names.definition) | known
    if field.ref in (op.Ref.NODE_OR_DOMAIN, op.Ref.PROCESS_OR_DOMAIN):
        known |= {name: name for name in names.domains}
    if field.ref is op.Ref.PROCESS_OR_DOMAIN:
        known[targets.ALL_NODES] = targets.ALL_NODES
    if kind is KillProcess:
        known[targets.ORCHESTRATOR] = targets.ORCHESTRATOR
    if not field.required:  # as in a command, `all` is the same as no target
        known.setdefault(targets.ALL_NODES, "")
    written = step.values.get("target")
    if written == targets.WITNESS and written not in known and field.ref is not op.Ref.NODE_OR_DOMAIN:
        step.error("target", "this requires a file share or cloud witness", 'set witness = "file-share" in [lab]')
        return ""
    if isinstance(written, str) and is_role(written) and kind.TAKES_ROLES:
        names.check_node(step, "target", written)
        return written
    if written == "" and not field.required:
        return ""
    return known.get(step.get("target", choices=tuple(known)), "")


def _processes(cluster: ClusterDefinition) -> dict[str, str]:
    """Return the processes other than nodes, by each name that they may be given.

    A broker has its network's too, and the array that of its container.
    """
    names = [targets.ARRAY, targets.SWITCH, *(BUS + bus for bus in cluster.buses)]
    if cluster.file_witness is not None:
        names.append(targets.WITNESS)
    brokers = {BUS + network.name: BUS + network.bus for network in cluster.cluster_networks}
    return {name: name for name in names} | brokers | {"array": targets.ARRAY}


def _read_links(step: Table, names: LabNames) -> tuple[str, ...]:
    links: tuple[str, ...] = step.get("links")
    for peer in filter(is_role, NamedLinksFault("", links).nodes()):
        names.check_node(step, "links", peer)
    return links


def _read_other_site(step: Table, names: LabNames) -> tuple[str, ...]:
    """Read the second site that a link fault of a site may name."""
    target = str(step.values["target"])
    if "links" in step and not target.startswith(SITE):
        step.error("links", f"`{_do_of(step)}` of {target} takes no links", "remove it")
        return ()
    others = tuple(name for name in names.domains if name.startswith(SITE) and name != target)
    links: tuple[str, ...] = step.get("links", choices=others)
    if len(links) > 1:
        step.error("links", f"links has {len(links)} sites", "list one site, and use a step for each link")
    return links


def _read_lun(step: Table, names: LabNames) -> int:
    cluster = names.definition
    lun: int = step.get("lun")
    used = {cluster.witness_lun, *names.added_luns, *(volume.lun for volume in cluster.volumes)}
    used.update(disk.lun for _, disk in cluster.virtual_disks())
    if step.values.get("lun") == lun and lun not in used:
        step.error("lun", f"the cluster does not use LUN {lun}", "use the LUN of a disk or volume")
    return lun


def _read_side(step: Table, names: LabNames) -> tuple[str, ...]:
    maximum = len(names.nodes) - 1
    side: tuple[str, ...] | None = step.get("side", required=True, default=None)
    if side is None:
        return ()
    if not 1 <= len(side) <= maximum:
        step.error("side", f"side has {len(side)} nodes", f"list 1 to {maximum}")
        return ()
    for name in side:
        names.check_node(step, "side", name)
        if name != A_FOLLOWER and side.count(name) > 1:
            step.error("side", f"side lists {name!r} twice", "remove the duplicate")
    return side


def _read_expectation(table: Table, hosts: LabNames, nested: LabNames | None) -> Expectation:
    nodes, vms = (hosts.nodes, hosts.vms) if nested is None else (hosts.nodes + nested.nodes, hosts.vms + nested.vms)
    values = {
        key: table.get(key) for key in ("within_s", "hold", "healthy", "state", "witness", "answered", *_OF_ONLINE)
    }
    guest_nodes = () if nested is None else nested.nodes
    for key in _VM_LISTS:
        # A guest node is a VM, but it has no clients of its own.
        known = tuple(vm for vm in vms if vm not in guest_nodes or key not in ("served", "unserved"))
        values[key] = listed = table.get(key, choices=(*known, "all"))
        if "all" in listed and len(listed) > 1 and "all" not in known:
            table.error(key, f"{key} combines 'all' with names", "use one or the other")
    for key in _NODE_LISTS:
        values[key] = table.get(key, choices=(*nodes, OTHER_SIDE) if key == "off" else nodes)
    values["logged"] = table.get("logged")
    for event_id in sorted(set(values["logged"]) - _EVENT_IDS):
        table.error("logged", f"a scenario cannot expect event {event_id}", f"use one of {sorted(_EVENT_IDS)}")
    for key in _OF_ONLINE:
        if key in table and not table.values.get("online"):
            table.error(key, f"{key} applies to the VMs in `online`", 'add online = "VM"')
    if ("node" in table) != ("state" in table):
        table.error(None, "node and state must be used together", "set both or neither")
    if "healthy" in table and not values["healthy"]:
        table.error(
            "healthy",
            "healthy = false checks nothing",
            "describe the failure with either `down`, or both `node` and `state`",
        )
    elif all(table.values.get(key, []) in ([], False) for key in (*_CONDITIONS, *_OF_ONLINE)):
        table.error(None, "there is nothing to check", "add a condition, such as healthy = true")
    return Expectation(node=table.get("node", choices=nodes), **values)
