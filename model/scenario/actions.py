"""What a step of a scenario or of a campaign does: it injects a fault, or submits an operation."""

from collections.abc import Mapping
from typing import Any, Final, TypeAlias

from model import operations as op
from model.cluster.definition import ClusterDefinition
from model.operations import OPERATIONS, Operation, Ref
from model.values import Value, replace

from .faults import FAULTS, Fault, FaultImpact, FaultLoss, StartProcess
from .targets import LEADER, is_role

_SEAMLESS: Final = (
    op.SetDescription, op.SetParameter, op.RenameDisk, op.RenameVm, op.AddFaultDomain, op.RemoveFaultDomain,
    op.SetGroupSet, op.RemoveGroupSet, op.RemoveAffinityRule, op.AddRole, op.RemoveRole, op.AddSwitch, op.AddDevice,
    op.AddResource, op.AddDisk, op.RemoveDisk, op.AddVolume, op.RemoveVolume, op.GrowVolume, op.MoveCsv,
    op.RedirectVolume, op.AddVhd, op.GrowVhd, op.MoveVhd, op.RemoveVhd, op.HoldDisk, op.ReleaseDisk, op.MoveStorage,
    op.CancelMoveStorage, op.TakeCheckpoint, op.RenameCheckpoint, op.RemoveCheckpoint, op.HangMigrations,
    op.SetVolume,
)  # fmt: skip
"""The operations during which every VM and role must keep serving."""


class Submit(Value):
    """An operation that an operator sends. Its node fields and `via` may hold roles, such as "leader".

    Attributes:
        via: The node that receives the request; see `receiver` for the default.
        retry: Repeat the request at other nodes until its result is known, and wait for that result.
        skip_lun_check: Send it even if its LUN holds data that `hvc` refuses to overwrite, to test the nodes' guard.
    """

    operation: Operation
    via: str = ""
    retry: bool = False
    skip_lun_check: bool = False

    @property
    def kind(self) -> type[Operation]:
        return type(self.operation)

    @property
    def category(self) -> str:
        """What a history calls it; see `Fault.category`."""
        return "drain" if isinstance(self.operation, op.Pause) and self.operation.drain else self.operation.NAME

    @property
    def receiver(self) -> str:
        """The node to send the request to: `via`, or else the node that executes the operation."""
        field = self.operation.SPEC.receiver
        return self.via or (field and getattr(self.operation, field)) or LEADER

    def names(self, *refs: Ref) -> list[str]:
        """Return the names in the fields that refer to one of `refs`."""
        values = (getattr(self.operation, field.name) for field in self.operation.fields() if field.ref in refs)
        return [name for value in values for name in (value if isinstance(value, tuple) else (value,)) if name]

    def roles(self) -> list[str]:
        """Return the roles in the operation's node fields."""
        return [name for name in self.names(Ref.NODE) if is_role(name)]

    def renamed(self, names: Mapping[str, str], *refs: Ref) -> Submit:
        """Return the request with `names` replaced in the fields that refer to one of `refs`."""
        changes: dict[str, Any] = {}
        for field in (field for field in self.operation.fields() if field.ref in refs):
            old = getattr(self.operation, field.name)
            changes[field.name] = tuple(names.get(n, n) for n in old) if field.type is tuple else names.get(old, old)
        return replace(self, operation=replace(self.operation, **changes))

    def takes_away(self, cluster: ClusterDefinition) -> FaultLoss:
        """Return the outage that the operation accounts for; see `Fault.takes_away`."""
        if isinstance(self.operation, _SEAMLESS):
            return FaultLoss(FaultImpact.NONE)
        binding = [rule for rule in cluster.rules if rule.kind.together or not rule.soft]
        match self.operation:
            case op.Move(name) if any(name in rule.groups for rule in binding):
                return FaultLoss()  # other groups may have to move with it, or make way
            case op.Move(name) | op.RemoveVm(name) | op.RemoveGroup(name) | op.Offline(name):
                return FaultLoss(group=name)
            case op.PowerVm(name, action) if action != "start":  # a start may take the memory of other VMs
                return FaultLoss(group=name)
            case op.StallCoordinator(name, True):
                lun = next((volume.lun for volume in cluster.volumes if volume.name == name), None)
                return FaultLoss(FaultImpact.LASTING, irreplaceable="the cluster does not notice the stall", lun=lun)
            case _:
                return FaultLoss()

    def repair(self) -> Action | None:
        """Return what puts back into service what the operation takes out of it, or None."""
        match self.operation:
            case op.Stop(name) | op.Shutdown(name):
                return StartProcess(name)
            case op.Pause(name):
                return Submit(op.Resume(name))
            case op.RemoveNode(name):
                return Submit(op.AddNode(name))
            case op.Offline(name, kind):
                return Submit(op.Online(name, kind), retry=self.retry)
            case op.OfflineVolume(volume):
                return Submit(op.OnlineVolume(volume))
            case op.RedirectVolume(volume, True):
                return Submit(op.RedirectVolume(volume, redirected=False))
            case op.StallCoordinator(volume, True):
                return Submit(op.StallCoordinator(volume, stall=False), retry=self.retry)
            case op.HangMigrations(name, True):
                return Submit(op.HangMigrations(name, hang=False), retry=self.retry)
            case op.FillVolume(volume):
                return Submit(op.CleanVolume(volume))
            case _:
                return None


Action: TypeAlias = Fault | Submit
ActionKind: TypeAlias = type[Fault] | type[Operation]


def name_of(kind: ActionKind) -> str:
    """Return the value of `do` for a fault or operation, such as "move_storage"."""
    return kind.NAME.replace("-", "_")


_ALL_KINDS: Final[tuple[ActionKind, ...]] = (*FAULTS.values(), *OPERATIONS.values())
KINDS: Final[dict[str, ActionKind]] = {name_of(kind): kind for kind in _ALL_KINDS}
"""Every fault and operation, by `name_of`."""


def keys_of(action: Action) -> dict[str, Any]:
    """Return the keys of a step in a scenario file, except those that have their default."""
    if isinstance(action, Submit):
        sending = {"via": action.via, "retry": action.retry, "skip_lun_check": action.skip_lun_check}
        return {"do": name_of(action.kind), **action.operation.values(), **{k: v for k, v in sending.items() if v}}
    return {"do": name_of(action.kind), **action.values()}


def action_of(keys: Mapping[str, Any]) -> Action:
    """Return the fault or operation for the result of `keys_of`. Raises KeyError or Failure USAGE."""
    values = dict(keys)
    kind = KINDS[values.pop("do")]
    if issubclass(kind, Fault):
        return kind.from_values(values)
    sending = {key: values.pop(key) for key in Submit.__struct_fields__ if key in values}
    return Submit(kind.from_values(values), **sending)


def describe_action(action: Action) -> str:
    """Describe a fault or operation in the words of a step, such as "cut HyperV-1 bus:A" or "move name=D1"."""
    if isinstance(action, Fault):
        keys = {"do": name_of(action.kind), **action.values()}
        arguments: tuple[str, ...] = ("do", "target", "links", "vms")
    else:
        keys = keys_of(action)
        arguments = ("do", "target")
    words = []
    for key, value in keys.items():
        if isinstance(value, Mapping):
            words += [f"{name}={setting}" for name, setting in value.items()]
            continue
        items = value if isinstance(value, tuple) else (_word(value),)
        words.append(" ".join(items) if key in arguments else f"{key}={','.join(items)}")
    return " ".join(words)


def _word(value: object) -> str:
    if isinstance(value, bool):
        return str(value).lower()
    return f"{value:g}" if isinstance(value, float) else str(value)
