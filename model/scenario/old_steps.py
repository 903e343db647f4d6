"""Translates the steps of older scenario files, which gave an operation's arguments as `target` and `amount`."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Final

from model.cluster.definition import EXTENT_BLOCKS, VOLUME_BLOCKS
from model.cluster.hardware import LOCAL_ISO
from model.cluster.vocabulary import BLOCK_BYTES
from model.formats.toml_reader import Key, Table
from model.operations import size_of

from .actions import KINDS

_DISK, _VOLUME = size_of(EXTENT_BLOCKS - 1), size_of(VOLUME_BLOCKS)
_Keys = dict[str, Any]


def _witness(target: str) -> _Keys:
    kind, _, name = target.partition(":")
    return {"witness": kind, "disk" if kind.startswith("disk") else "name": name}


_STEPS: Final[dict[str, tuple[str, str, _Keys | Callable[[str, float], _Keys]]]] = {
    **{do: (do, "name", {}) for do in ("stop", "shutdown", "pause", "resume", "add_node")},
    **{do: (do, "name", {"kind": "group"}) for do in ("online", "offline")},
    **{f"{do}_resource": (do, "name", {"kind": "resource"}) for do in ("online", "offline")},
    **{do: (do, "vm", {}) for do in ("move", "cancel_move")},
    **{do: (do, "volume", {}) for do in ("fill_volume", "clean_volume")},
    "drain": ("pause", "name", {"drain": True}),
    "evict": ("remove_node", "name", {"force": True}),
    "remove_vm": ("remove_vm", "name", {"force": True}),
    "fail_resource": ("fail_resource", "resource", {}),
    "cancel_storage_move": ("cancel_move_storage", "vm", {}),
    "checkpoint_vm": ("take_checkpoint", "vm", {"retry": True}),
    "restore_vm": ("restore_checkpoint", "vm", {"remove_newer": True, "retry": True}),
    "remove_checkpoint": ("remove_checkpoint", "vm", {"retry": True}),
    "set_weight": ("set_node", "name", lambda _, n: {"weight": int(n)}),
    "set_property": ("set_cluster", "", lambda name, n: {"settings": {name: int(n)}}),
    "use_witness": ("set_quorum", "", lambda _, n: {"witness": {0: "none", 1: "configured"}.get(int(n), "disk-only")}),
    "set_switch": ("set_switch", "node", lambda _, n: {"present": bool(n)}),
    "set_adapter": ("set_hardware", "name", lambda _, n: {"connected": bool(n)}),
    "set_iso": ("set_hardware", "name", lambda _, n: {"iso": LOCAL_ISO if n else ""}),
    "set_compatibility": ("set_hardware", "name", lambda _, n: {"processor_compatibility": bool(n)}),
    "grow_volume": ("grow_volume", "volume", lambda _, n: {"size": size_of(int(n * (1 << 20)) // BLOCK_BYTES)}),
    "add_vm": ("add_vm", "name", lambda _, n: {"storage": f"LUN {n:g}", "size": _DISK}),
    "add_disk": ("add_disk", "", lambda _, n: {"disk": f"LUN {n:g}", "size": _DISK}),
    "add_volume": ("add_volume", "name", lambda _, n: {"disk": f"LUN {n:g}", "size": _VOLUME}),
    "remove_disk": ("remove_disk", "", lambda _, n: {"disk": f"LUN {n:g}"}),
    "move_storage": ("move_storage", "vm", lambda _, n: {"to": f"LUN {n:g}"}),
    "set_witness": ("set_quorum", "", {}),
}
"""By old name: the new name, the field that takes `target`, and the other keys, from the target and the amount."""
_OLD_KEYS: Final = {"target": Key(str, ""), "amount": Key(float, 0.0, limits=(-1, 64 << 20)), "link": Key(str, "")}


class OldSteps:
    """Translates the steps of one file, in their order."""

    def __init__(self) -> None:
        self._taken = 0
        self._checkpoints: dict[str, list[str]] = {}

    def translated(self, step: Table) -> Mapping[str, Any]:
        """Return the keys of a step in today's spelling. Errors in a translated key point at the original line."""
        do = str(step.values.get("do")).replace("-", "_").replace(" ", "_")
        if do not in _STEPS or (do in KINDS and "target" not in step and "amount" not in step):
            return step.values
        name, field, others = _STEPS[do]
        old = Table(step.report, step.path, {key: step.values[key] for key in _OLD_KEYS if key in step}, _OLD_KEYS)
        target, amount = old.get("target"), old.get("amount", required=callable(others))
        new = others(target, amount) if callable(others) else dict(others)
        new |= {field: target} if field and target else _witness(target) if do == "set_witness" else {}
        new |= {"name": old.get("link")} if "link" in old else {}
        if name.endswith("_checkpoint"):
            new["name"] = self._checkpoint(old, name, target, int(amount), fails=step.values.get("reply", "ok") != "ok")
        for key in new:
            step.report.aliases[*step.path, key] = (*step.path, "target" if key == field else "do")
        return {"do": name} | new | {key: value for key, value in step.values.items() if key not in ("do", *_OLD_KEYS)}

    def _checkpoint(self, step: Table, do: str, vm: str, back: int, *, fails: bool) -> str:
        """Name a new checkpoint, or the one that is `back` checkpoints older than the latest."""
        known = self._checkpoints.setdefault(vm, [])
        if do == "take_checkpoint":
            self._taken += 1
            name = f"Checkpoint {self._taken}"
            known += [] if fails else [name]
            return name
        if back and not 0 < back < len(known):
            step.error("amount", f"{vm} has no such checkpoint by then", f'use do = "{do}" with `vm` and `name`')
            return ""
        name, at = known[-1 - back] if back else "", len(known) - 1 - back
        if known and not fails:
            del known[at + 1 if do == "restore_checkpoint" else at : None if do == "restore_checkpoint" else at + 1]
        return name
