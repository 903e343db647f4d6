"""The spellings of earlier versions: those that still work, and those for which only a remedy is left."""

from collections.abc import Mapping
from typing import Any, Final

from .faults import BreakVm, CutLinks, Fault, KillProcess, StartProcess
from .targets import ALL_NODES, ARRAY, BUS, ORCHESTRATOR, WITNESS

OLD_STEPS: Final[Mapping[str, Fault]] = {
    "crash": KillProcess(""),
    "kill_all": KillProcess(ALL_NODES),
    "bus_kill": KillProcess(BUS),
    "san_kill": KillProcess(ARRAY),
    "san_crash": KillProcess(ARRAY),
    "san_power_loss": KillProcess(ARRAY, lose_cache=True),
    "witness_kill": KillProcess(WITNESS),
    "orchestrator_kill": KillProcess(ORCHESTRATOR),
    "start_all": StartProcess(ALL_NODES),
    "bus_start": StartProcess(BUS),
    "san_start": StartProcess(ARRAY),
    "witness_start": StartProcess(WITNESS),
    "start_forced": StartProcess("", "force-quorum"),
    "start_prevented": StartProcess("", "prevent-quorum"),
    "start_ignoring": StartProcess("", "ignore-persistent-state"),
    "crash_vm": BreakVm(""),
    "hang_vm": BreakVm("", "hang"),
    "crash_app": BreakVm("", "application"),
    "corrupt_os": BreakVm("", "os-corruption"),
    "corrupt_app": BreakVm("", "app-corruption"),
    "infect": BreakVm("", "virus"),
    "fill_disk": BreakVm("", "disk-full"),
    "cut_buses": CutLinks("", ("bus",)),
    "cut_routes": CutLinks("", ("route",)),
    "cut_peers": CutLinks("", ("peers",)),
    "cut_array": CutLinks("", ("array",)),
    "cut_witness": CutLinks("", ("witness",)),
    "cut_network": CutLinks("", ("network",)),
}
"""The keys that each old value of `do` stands for."""
OLD_KINDS: Final = {
    "isolate": "cut-route",
    "cut-link": "cut-bus",
    "kill-array": "kill-san",
    "crash-vm": "break-vm",
}
"""The category for each old value of `hvc chaos --kind`."""
REMOVED_STEPS: Final = {
    "loss": 'do = "degrade" with links = "bus", direction = "in" and loss = "30%"; `heal` ends it',
    "duplication": 'do = "degrade" with links = "peers" and duplicate = "30%"; `heal` ends it',
    "slowdown": 'do = "degrade" with links = "bus", direction = "in" and delay = "100ms"; `heal` ends it',
    "san_slow": 'do = "degrade" with links = "array", direction = "out" and delay = "250ms"; `heal` ends it',
    "witness_slow": 'do = "degrade" with links = "witness", direction = "out" and delay = "250ms"; `heal` ends it',
    "drain": 'do = "pause" with `name` and drain = true',
    "evict": 'do = "remove_node" with `name` and force = true',
    "online_resource": 'do = "online" with `name` and kind = "resource"',
    "offline_resource": 'do = "offline" with `name` and kind = "resource"',
    "cancel_storage_move": 'do = "cancel_move_storage" with `vm`',
    "checkpoint_vm": 'do = "take_checkpoint" with `vm`',
    "restore_vm": 'do = "restore_checkpoint" with `vm` and `name`',
    "set_weight": 'do = "set_node" with `name` and `weight`',
    "set_property": 'do = "set_cluster" with `settings`',
    **dict.fromkeys(("use_witness", "set_witness"), 'do = "set_quorum" with `witness`'),
    **dict.fromkeys(("set_adapter", "set_iso", "set_compatibility"), 'do = "set_vm" with `name` and `settings`'),
}
"""What to write instead of the steps that are no longer read."""


def in_present_spelling(old: Fault, step: Mapping[str, Any]) -> tuple[dict[str, Any], list[str]]:
    """Return the keys of a step whose `do` stands for `old`, and those of its own keys that contradict that."""
    own = dict(step)
    implied = {key: value for key, value in old.values().items() if value}
    if implied.get("target") == BUS:
        del implied["target"]
        if "target" in own:
            own["target"] = f"{BUS}{own['target']}"
    if isinstance(old, CutLinks):
        (kind,) = old.links
        ends = own.pop("side" if kind in ("route", "peers") else "link", "")
        ends = ends if isinstance(ends, list) else [ends]
        implied["links"] = [kind if end == "" else f"{kind}:{end}" for end in ends]
    return {**own, **implied, "do": old.NAME}, [key for key in implied if key in own]
