"""The actions that the console offers for each item, with their `hvc` commands and why they are not possible."""

import asyncio
import shlex
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

from frontends.api.live.actions import ACTIONS
from frontends.api.live.monitor import LiveLab
from frontends.api.live.scene import Scene
from frontends.console.state.items import NOT_IN_CLUSTER, STOPPED, locate, title
from model import operations as op
from model.cluster.hardware import processors_differ
from model.cluster.identity import vhd_path
from model.cluster.vocabulary import BLOCK_BYTES, ResourceState
from model.errors import Failure
from model.formats.counts import count
from model.formats.wording import name_list
from model.scenario.fault_domains import domains
from model.scenario.faults import KillProcess
from model.scenario.targets import RACK, SITE
from model.storage.space import Space
from model.values import replace
from orchestrator.observe.documents.json_views import UNUSED
from orchestrator.operate.done import OperationResult, nothing_changed

NO_QUORUM: Final = "The cluster has no quorum."


@dataclass(frozen=True, slots=True)
class Command:
    """A button. It runs the API's `action` with `body` on `lab`, as `hvc` would with `arguments`.

    `refusal` is the reason why the action is impossible now, or "". `destructive` marks an action that may interrupt
    clients. An action that cannot be undone has a `warning`, which the visitor must confirm.
    """

    lab: LiveLab
    label: str
    action: str
    body: Mapping[str, Any]
    arguments: tuple[str, ...]
    refusal: str = ""
    destructive: bool = False
    warning: str = ""

    @property
    def text(self) -> str:
        """The equivalent command line."""
        verb = (
            op.OPERATIONS[self.action].SPEC.command if self.action in op.OPERATIONS else self.action.replace("-", " ")
        ).split()
        return self.lab.retarget(f"`{shlex.join(('hvc', *verb, *self.arguments))}`").strip("`")

    def to(self, node: str) -> Command:
        """Return this move with a target node."""
        return replace(self, body={**self.body, "to": node}, arguments=(*self.arguments, "--to", node))

    async def run(self) -> OperationResult:
        """Run the action. Raises Failure."""
        action = ACTIONS[self.action]
        return await self.lab.run(action, action.model.model_validate(dict(self.body)))


def commands_for(lab: LiveLab, kind: str, name: str) -> dict[str, list[Command]]:
    """Return all commands for an item, possible or not, under their headings."""
    lab, name = locate(lab, kind, name)
    found = _commands_of(lab, kind, name)
    if lab.scene["cluster"]["bare"]:
        return {heading: [*map(_on_bare_hosts, commands)] for heading, commands in found.items()}
    return found


def _on_bare_hosts(offered: Command) -> Command:
    """Refuse a command if it needs a cluster. The others need no quorum."""
    kind = op.OPERATIONS.get(offered.action)
    needs_cluster = kind is not None and not kind.SPEC.on_bare_hosts
    if needs_cluster or offered.body.get("mode") == "force-quorum":
        return replace(offered, refusal=NOT_IN_CLUSTER)
    return replace(offered, refusal="") if offered.refusal == NO_QUORUM else offered


def new_cluster(lab: LiveLab) -> Command:
    """Return the command that creates a cluster from all bare hosts."""
    return _operation(lab, "Create a cluster", op.NewCluster("Cluster1"))


def from_form(lab: LiveLab, operation: op.Operation) -> Command:
    """Return the command for an operation whose values the visitor has entered."""
    return _operation(lab, operation.NAME, operation)


def _commands_of(lab: LiveLab, kind: str, name: str) -> dict[str, list[Command]]:
    scene = lab.scene
    match kind:
        case "node":
            return _node(lab, name)
        case "site" | "rack":
            return _domain(lab, kind, name)
        case "group":
            return _group(lab, name)
        case "process" if name == "san":
            return {"Power": _power(lab, name, scene["processes"].get(name, "unknown")), **_new_storage(lab)}
        case "process":
            return {"Power": _power(lab, name, scene["processes"].get(name, "unknown"))}
        case "witness" if lab.definition.file_witness is not None and scene["cluster"]["witness"]:
            resource, state = lab.definition.file_witness.resource_name, scene["processes"].get("witness", "unknown")
            return {
                "Power": _power(lab, name, state),
                "Operate": _witness_resource(lab, resource, f"It is {state}." if state in STOPPED else ""),
                "Configure quorum": _witness_changes(lab),
            }
        case "witness" if lab.definition.witness_lun is not None and scene["cluster"]["witness"]:
            resource = lab.definition.disk(lab.definition.witness_lun).name
            return {"Operate": _witness_resource(lab, resource), "Configure quorum": _witness_changes(lab)}
        case "witness":
            return {"Configure quorum": _witness_changes(lab)}
        case "lun" if (lun := scene["luns"].get(name)) and lun["kind"] == "volume":
            refusal = _move_refusal(scene, lun["coordinator"])
            return {
                "Operate": [
                    _operation(lab, "Move", op.MoveCsv(lun["use"]), refusal),
                    *_volume_resource(lab, lun["use"]),
                ],
                "Space": _space(lab, lun["use"]),
                **_disk(lab, name),
            }
        case "lun" if name in scene["luns"] and scene["luns"][name]["use"] in UNUSED:
            return _disk(lab, name)
        case _:
            return {}


def command(lab: LiveLab, kind: str, name: str, label: str) -> Command | None:
    """Return an item's command with this label, or None if it has none."""
    return next(
        (command for part in commands_for(lab, kind, name).values() for command in part if command.label == label), None
    )


def move_targets(scene: Scene, owner: str) -> list[str]:
    """Return the nodes that are up, other than `owner`."""
    nodes = scene["nodes"].items()
    return [name for name, node in nodes if name != owner and node["state"] == "Up" and node["process"] not in STOPPED]


def _first(*reasons: tuple[bool, str]) -> str:
    return next((text for applies, text in reasons if applies), "")


def _move_refusal(scene: Scene, owner: str) -> str:
    return _first((not scene["cluster"]["quorum"], NO_QUORUM), (not move_targets(scene, owner), "No other node is up."))


def _operation(
    lab: LiveLab,
    label: str,
    operation: op.Operation,
    refusal: str = "",
    *,
    destructive: bool = False,
    warning: str = "",
) -> Command:
    arguments = tuple(operation.arguments())
    return Command(
        lab=lab,
        label=label,
        action=operation.NAME,
        body=operation.values(),
        arguments=arguments,
        refusal=refusal,
        destructive=destructive,
        warning=warning,
    )


def _named(
    lab: LiveLab, label: str, action: str, name: str, refusal: str = "", *, destructive: bool = False
) -> Command:
    return Command(lab, label, action, {"name": name}, (name,), refusal, destructive)


def _cut(lab: LiveLab, label: str, name: str, links: Sequence[str], refusal: str) -> Command:
    return Command(lab, label, "cut", {"name": name, "links": [*links]}, (name, *links), refusal, destructive=True)


def _power(lab: LiveLab, name: str, state: str) -> list[Command]:
    return [
        _named(lab, "Kill", "kill", name, _first((state == "dead", "It is already dead.")), destructive=True),
        _named(lab, "Start", "start", name, _first((state in ("running", "frozen"), "It is not dead."))),
        _named(lab, "Freeze", "freeze", name, _first((state in STOPPED, f"It is {state}.")), destructive=True),
        _named(lab, "Thaw", "thaw", name, _first((state != "frozen", "It is not frozen."))),
    ]


def _node(lab: LiveLab, name: str) -> dict[str, list[Command]]:
    node, cluster = lab.scene["nodes"][name], lab.scene["cluster"]
    state = node["state"]
    stopped = _first((node["process"] in STOPPED, f"It is {node['process']}."))
    operable = stopped or _first((not cluster["quorum"], NO_QUORUM))
    cuts = {
        **{
            f"Cut network {network.short_title}": (f"bus:{network.bus}",) for network in lab.definition.cluster_networks
        },
        "Cut from all nodes": ("bus",),
        "Cut from the array": ("array",),
        **({"Cut from the witness": ("witness",)} if lab.definition.file_witness is not None else {}),
        **{f"Cut VM network {network}": (f"network:{network}",) for network in cluster["networks"]},
        "Cut its VMs from clients": ("network",),
    }
    not_up = operable or _first((state not in ("Up", "Paused"), f"It is {state.lower()}."))
    not_paused = operable or _first((state != "Paused", "It is not paused."))
    operate = [
        _operation(lab, "Drain", op.Pause(name, drain=True), not_up),
        _operation(lab, "Resume", op.Resume(name, failback="immediate"), not_paused),
        _named(lab, "Stop gracefully", "stop", name, stopped),
    ]
    if state == "Quarantined":
        operate.append(_operation(lab, "End quarantine", op.ClearQuarantine(name)))
    if node["process"] == "dead" and not cluster["quorum"] and lab.driver.hosts is None:
        body = {"name": name, "mode": "force-quorum"}
        warning = (
            f"The cluster database of {name} replaces those of the other nodes. "
            "Configuration changes that it has missed are lost."
        )
        arguments = (name, "--force-quorum")
        operate.append(Command(lab, "Force quorum", "start", body, arguments, destructive=True, warning=warning))
    return {
        "Power": _power(lab, name, node["process"]),
        "Links": [
            *(_cut(lab, label, name, links, stopped) for label, links in cuts.items()),
            _named(lab, "Heal all links", "heal", name, "" if node["injected"] else stopped),
        ],
        "Operate": operate,
        **_switches(lab, name, _first((not cluster["quorum"], NO_QUORUM))),
    }


def _switches(lab: LiveLab, node: str, refusal: str) -> dict[str, list[Command]]:
    """Return a command for each switch that a host lacks."""
    missing = (name for defined in lab.definition.nodes if defined.name == node for name in defined.missing_switches)
    commands = [_operation(lab, f"Add switch {name}", op.AddSwitch(name, node=node), refusal) for name in missing]
    return {"Hardware": commands} if commands else {}


def _hardware(lab: LiveLab, name: str, refusal: str) -> dict[str, list[Command]]:
    """Return the commands that let a VM run on more hosts, and those that undo them."""
    cluster = lab.definition
    role = next((group for group in cluster.groups if group.name == name), None)
    commands: list[Command] = []

    def add(label: str, change: op.SetVm, why: str = "") -> None:
        commands.append(_operation(lab, label, change, refusal or why))

    if role is not None and role.vm.iso:
        add("Eject ISO", op.SetVm(name, {"DvdDrive0.Path": ""}))
    if role is not None and (
        not role.vm.adapter_connected or any(role.vm.network in n.missing_switches for n in cluster.nodes)
    ):
        verb = "disconnect" if role.vm.adapter_connected else "connect"
        switch = "" if role.vm.adapter_connected else role.vm.network
        add(f"{verb.capitalize()} adapter", op.SetVm(name, {"NetworkAdapter0.SwitchName": switch}))
    if role is not None and processors_differ(cluster.nodes):
        wanted = not role.vm.processor_compatibility
        running = _first((lab.scene["groups"][name]["state"] not in ("Offline", "Failed"), "Shut it down first."))
        label = f"{'Enable' if wanted else 'Disable'} processor compatibility"
        add(label, op.SetVm(name, {"Processor.CompatibilityForMigrationEnabled": wanted}), running)
    return {"Hardware": commands} if commands else {}


def _new_storage(lab: LiveLab) -> dict[str, list[Command]]:
    refusal = _first((not lab.scene["cluster"]["quorum"], NO_QUORUM))
    commands = [
        _operation(lab, "Add a disk", op.AddDisk(), refusal),
        _operation(lab, "Add a shared volume", op.AddVolume(), refusal),
    ]
    return {} if lab.driver.hosts is not None else {"Storage": commands}


def _disk(lab: LiveLab, lun: str) -> dict[str, list[Command]]:
    """Return the commands for a volume, or for a LUN that nothing uses."""
    if lab.driver.hosts is not None:
        return {}
    refusal, disk = _first((not lab.scene["cluster"]["quorum"], NO_QUORUM)), f"LUN{lun}"
    users = [group.name for group in lab.definition.groups if int(lun) in group.luns]
    detached = [vhd for vhd in lab.definition.detached_disks if vhd.lun == int(lun)]
    blocked = refusal or _first(
        (bool(users), f"It holds {count(len(users), 'VM')}."),
        (bool(detached), f"It holds {count(len(detached), 'virtual disk')}."),
    )
    remove = _operation(lab, "Remove from the cluster", op.RemoveDisk(disk), blocked)
    if (volume := lab.definition.volume_on(int(lun))) is not None:
        changes = [_operation(lab, "Return to Available Storage", op.RemoveVolume(volume.name), blocked), remove]
    elif int(lun) in lab.definition.available_disks:
        changes = [_operation(lab, "Add to shared volumes", op.AddVolume(disk), refusal), remove]
    else:
        changes = [_operation(lab, "Add to the cluster", op.AddDisk(disk), refusal)]
    for vhd in detached:
        delete = op.RemoveVhd(vhd_path(lab.definition, vhd))
        changes.append(_operation(lab, f"Delete {vhd.file}", delete, refusal, warning="Its data is lost."))
    return {"Storage": changes}


def _vm_storage(lab: LiveLab, vm: str, no_quorum: str, not_ready: str) -> dict[str, list[Command]]:
    """Return the commands that move a VM's disk or cancel the move, and that remove the VM."""
    if lab.driver.hosts is not None:
        return {}
    move = lab.snapshot.storage_move(vm) if lab.snapshot is not None else None
    if move is not None and move.state.active:
        moves = [_operation(lab, "Cancel the storage migration", op.CancelMoveStorage(vm), no_quorum)]
    else:
        own = lab.scene["groups"][vm]["luns"]
        targets = {volume.name: volume.name for volume in lab.definition.volumes if [volume.lun] != own} | {
            "a new LUN": "new"
        }
        moves = [
            _operation(lab, f"Move storage to {label}", op.MoveStorage(vm, to=to), no_quorum or not_ready)
            for label, to in targets.items()
        ]
    lost = f"{vm} is turned off, and its disks and checkpoints are lost."
    remove = _operation(lab, "Remove VM", op.RemoveVm(vm, force=True), no_quorum, destructive=True, warning=lost)
    return {"Storage": moves, "Remove": [remove]}


def _witness_resource(lab: LiveLab, resource: str, unreachable: str = "") -> list[Command]:
    """Return the commands that start and stop the witness. `unreachable` says why it cannot start."""
    cluster = lab.scene["cluster"]
    no_quorum = "" if cluster["quorum"] else NO_QUORUM
    is_online = "It is already online." if cluster["witness_holder"] else ""
    return [
        _named(lab, "Bring online", "online", resource, unreachable or no_quorum or is_online),
        _named(lab, "Take offline", "offline", resource, no_quorum, destructive=True),
    ]


def _witness_changes(lab: LiveLab) -> list[Command]:
    """Return a command for each kind of witness."""
    cluster, lun = lab.scene["cluster"], lab.definition.witness_lun
    changes = {
        "Use a disk witness": op.SetQuorum("disk", op.NEW_LUN if lun is None else f"LUN{lun}"),
        "Use a file share witness": op.SetQuorum("file-share"),
        "Use a cloud witness": op.SetQuorum("cloud"),
        "Use no witness": op.SetQuorum("none"),
    }
    commands = []
    for label, change in changes.items():
        in_use = change.witness == (cluster["witness"] or "none")
        refusal = _first((not cluster["quorum"], NO_QUORUM), (in_use, "This is the current configuration."))
        commands.append(_operation(lab, label, change, refusal))
    return commands


def _process_states(scene: Scene) -> dict[str, str]:
    """Return the state of each process, except for evicted nodes."""
    nodes = {name: node["process"] for name, node in scene["nodes"].items() if node["state"] != "Evicted"}
    return scene["processes"] | nodes


def _domain(lab: LiveLab, kind: str, place: str) -> dict[str, list[Command]]:
    name, known = (SITE if kind == "site" else RACK) + place, _process_states(lab.scene)
    states = {known.get(part.target, "dead") for part in KillProcess(name).parts(lab.definition)}
    dead = _first((states <= {"dead"}, f"Nothing is running in this {kind}."))
    others = [other for other in domains(lab.definition) if kind == "site" and other.startswith(SITE) and other != name]
    return {
        "Power": [
            _named(lab, "Kill", "kill", name, dead, destructive=True),
            _named(lab, "Start", "start", name, _first(("dead" not in states, f"Nothing in this {kind} is dead."))),
        ],
        "Links": [
            _cut(lab, "Cut off", name, (), dead),
            *(_cut(lab, f"Cut from {other.removeprefix(SITE)}", name, (other,), dead) for other in others),
            _named(lab, "Heal all links", "heal", name),
        ],
    }


def _group(lab: LiveLab, name: str) -> dict[str, list[Command]]:
    scene = lab.scene
    group = scene["groups"][name]
    state = f"It is {group['state'].lower().replace('_', ' ')}."
    no_quorum = _first((not scene["cluster"]["quorum"], NO_QUORUM))
    moving = _first((bool(group["to"]), f"It is moving to {group['to']}."))
    unmonitored = _first((group["state"] == "Unmonitored", f"Its owner {group['owner']} is isolated."))
    started = group["state"] not in ("Offline", "Failed", "Partial_online")
    offline = no_quorum or _first((group["state"] == "Offline", state))
    operate = [
        _operation(lab, "Move", op.Move(name), _move_refusal(scene, group["owner"]) or moving or unmonitored),
        _named(lab, "Bring online", "online", name, no_quorum or _first((started, state))),
        _named(lab, "Take offline", "offline", name, offline, destructive=True),
    ]
    if group["kind"] != "VM":
        return {"Operate": operate}
    if group["to"]:
        operate.append(_operation(lab, "Cancel the move", op.CancelMove(name)))
    if not group["clustered"]:
        operate[0] = _operation(lab, "Add cluster role", op.AddRole(name), no_quorum)
    if group["suspended"]:
        operate.append(_operation(lab, "Resume", op.PowerVm(name, "resume"), no_quorum))
    host = scene["nodes"].get(group["owner"])
    refusal = _first(
        (group["state"] != "Online", state), (host is not None and host["process"] in STOPPED, "Its host has stopped.")
    )
    breaks = {"Crash VM": "crash", "Hang VM": "hang", "Crash application": "application"}
    return {
        "Operate": operate,
        "Checkpoints": _checkpoints(lab, name, no_quorum),
        **_hardware(lab, name, no_quorum),
        **_vm_storage(lab, name, no_quorum, "" if group["state"] == "Offline" else refusal),
        "Break": [
            Command(
                lab, label, "break-vm", {"vm": name, "fault": fault}, (name, f"--{fault}"), refusal, destructive=True
            )
            for label, fault in breaks.items()
        ],
    }


def _checkpoints(lab: LiveLab, vm: str, refusal: str) -> list[Command]:
    """Return the commands to take a checkpoint, and to restore or remove each one."""
    row = lab.snapshot.group(vm) if lab.snapshot is not None else None
    commands = [_operation(lab, "Take a checkpoint", op.TakeCheckpoint(vm), refusal)]
    for checkpoint in reversed(() if row is None else row.checkpoints):
        if checkpoint.holder:
            continue
        name = checkpoint.name
        lost = f"{vm} is turned off, and everything that is not in a checkpoint is lost."
        restore = op.RestoreCheckpoint(vm, name)
        commands += [
            _operation(lab, f"Restore {name}", restore, refusal, destructive=True, warning=lost),
            _operation(lab, f"Remove {name}", op.RemoveCheckpoint(vm, name), refusal, warning=f"{name} is lost."),
        ]
    return commands


def _volume_resource(lab: LiveLab, name: str) -> list[Command]:
    best = lab.snapshot.best if lab.snapshot is not None else None
    volume = next((volume for volume in best.volumes if volume.name == name), None) if best is not None else None
    if volume is None:
        return []
    refusal = _first((not lab.scene["cluster"]["quorum"], NO_QUORUM))
    if volume.resource is not ResourceState.ONLINE:
        return [_operation(lab, "Bring online", op.OnlineVolume(name), refusal)]
    redirect = f"Turn {'off' if volume.redirected else 'on'} redirected access"
    warning = "Its running VMs lose their disks."
    return [
        _operation(lab, redirect, op.RedirectVolume(name, redirected=not volume.redirected), refusal),
        _operation(lab, "Take offline", op.OfflineVolume(name, force=True), refusal, destructive=True, warning=warning),
        _operation(lab, "Simulate failure", op.FailVolume(name), refusal, destructive=True),
    ]


def _space(lab: LiveLab, volume: str) -> list[Command]:
    space = (lab.snapshot.spaces() if lab.snapshot is not None else {}).get(volume, Space(0))
    refusal = _first((not lab.scene["cluster"]["quorum"], NO_QUORUM), (not space.size, "Its size is not known yet."))
    size = f"{(2 * max(space.size, space.used) * BLOCK_BYTES >> 20) + 1}MiB"
    fill, clean = _first((space.full, "It is already full.")), _first((not space.filler, "No file fills it."))
    return [
        _operation(lab, "Fill", op.FillVolume(volume), refusal or fill, destructive=True),
        _operation(lab, "Delete the large file", op.CleanVolume(volume), refusal or clean),
        _operation(lab, "Grow", op.GrowVolume(volume, size=size), refusal),
    ]


def restarts(lab: LiveLab) -> Iterator[Command]:
    """Yield a command for each process that is dead or frozen, except for evicted nodes."""
    for name, state in _process_states(lab.scene).items():
        if state in STOPPED:
            verb = "thaw" if state == "frozen" else "start"
            yield _named(
                lab, f"{verb.capitalize()} {name if name in lab.scene['nodes'] else title('process', name)}", verb, name
            )


async def repair_all(lab: LiveLab) -> OperationResult:
    """Start or thaw every stopped process, heal the links of every host, then repair guest nodes. Raises Failure."""
    done = [(await command.run()).text for command in [*restarts(lab)]]
    nodes = [name for name in _process_states(lab.scene) if name in lab.scene["nodes"]]
    results = await asyncio.gather(*(_named(lab, "Heal", "heal", name).run() for name in nodes))
    healed = [name for name, result in zip(nodes, results, strict=True) if result.changed]
    if healed:
        done.append(f"the links of {name_list(healed)} are healed")
    for nested in lab.nested.values():
        for repairs in await asyncio.gather(*(_repair_guest_node(nested, name) for name in nested.scene["nodes"])):
            done += repairs
    return (
        OperationResult("; ".join(done)) if done else nothing_changed("no process was stopped, and no link had a fault")
    )


async def _repair_guest_node(nested: LiveLab, name: str) -> list[str]:
    """Thaw and heal a guest node, and describe each change. It is no error if the hosts are restarting its VM."""
    done = []
    try:
        if nested.scene["nodes"][name]["process"] == "frozen":
            await _named(nested, "Thaw", "thaw", name).run()
            done.append(f"guest node {name} is thawed")
        if (await _named(nested, "Heal", "heal", name).run()).changed:
            done.append(f"guest node {name} is healed")
    except Failure:
        done.append(f"guest node {name} was skipped because it is not responding")
    return done
