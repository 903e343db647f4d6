"""Renders the reference of a VM's settings, from `model.vms.vm_settings`."""

import json

from model.formats.wording import describe_size
from model.vms.real_settings import treatment
from model.vms.vm_settings import KEYS, MB, rule, setting_of

INTRODUCTION = """\
# Settings of a VM

`hvc set vm`, `hvc add vm --set` and `hvc add device --set` take these settings, and the Hyper-V cmdlets read and change
them. The keys are the properties of the Hyper-V module, in any case. A device's id takes the place of `HardDrive0`,
`DvdDrive0` or `NetworkAdapter0`. A new VM has these three; one of generation 2 has no DVD drive.

A setting without an effect is **stored only**: scripts read it back, but the VM behaves as before. Dynamic Memory does
not change what a VM takes on its host, and a VLAN does not separate VMs. A second disk outside cluster storage is a
path that the lab never opens, and the ISO or switch of a later device does not limit where the VM can run.

A [real VM](real-vm-hardware.md#settings) refuses a setting that would not reach its guest. The last column says what
happens to a value other than the default. For a real VM, the default of `Firmware.SecureBoot` is `Off`.

Some defaults depend on the VM. The paths are its folder next to its disk, `Version` is that of the profile, and drives
of generation 1 begin on IDE. A VM without a role has `StartIfRunning`, and a real VM has `ShutDown`.

`Generation` is set when the VM is created. IDE drives, and the adapters of generation 1, are added and removed only
while the VM is off. A saved VM is not off. While a VM runs, its minimum memory can only fall and its maximum only rise.

| Key | Values | Default | Needs | Effect | Real VM |
|---|---|---|---|---|---|"""


def render() -> str:
    """Return the whole page."""
    return "\n".join([INTRODUCTION, *map(_row, KEYS)])


def _row(key: str) -> str:
    setting = setting_of(key)
    default = setting.default
    shown = describe_size(default * MB) if isinstance(default, int) and setting.is_size else json.dumps(default)
    needs = ["the VM off"] * setting.off + [f"generation {setting.generation}"] * bool(setting.generation)
    effect = setting.effect or "stored only"
    return f"| `{key}` | {rule(setting)} | `{shown}` | {', '.join(needs)} | {effect} | {treatment(key)} |"
