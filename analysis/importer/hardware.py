"""Imports the differences between hosts: processors, virtual switches, and ISO files on local drives."""

import re
from collections.abc import Mapping, Sequence

from model.cluster.hardware import LOCAL_ISO, is_local
from model.cluster.vm import WINDOWS_PATH

from . import remarks
from .draft import Draft, Value
from .export_file import ExportRecord
from .inventory import RealVm
from .names import Names


class Hardware:
    """The lab file keys for the hardware in an export. A switch is imported only if some host lacks it."""

    def __init__(self, hosts: Mapping[str, ExportRecord], vms: Sequence[RealVm], draft: Draft, names: Names) -> None:
        self._draft = draft
        self._anonymize = names.anonymous
        used: list[str] = []
        for vm in vms:
            used += vm.vm.texts("Switches")
        self._networks: dict[str, str] = {}
        for switch in dict.fromkeys(used):
            if any(_lacks(host, switch) for host in hosts.values()):
                self._networks[switch] = names.of("Switch", switch)
        models = {host.record("Processor").text("Name") for host in hosts.values()} - {""}
        vendors = [_vendor(host) for host in hosts.values() if _vendor(host)]
        self._usual_vendor = max(vendors, key=vendors.count, default="")
        if len(models) > len(set(vendors)):
            draft.remark(remarks.PROCESSOR_MODELS)

    def of_host(self, host: ExportRecord) -> dict[str, Value]:
        """Return the keys of a [[node]]. A host that did not report its hardware is like the others."""
        values: dict[str, Value] = {}
        vendor = _vendor(host) or self._usual_vendor
        if vendor == "amd":
            values["processor_vendor"] = vendor
        values["missing_switches"] = [network for switch, network in self._networks.items() if _lacks(host, switch)]
        return values

    def of_vm(self, vm: RealVm, name: str, owner: str) -> dict[str, Value]:
        """Return the keys of a [[vm]]. `name` and `owner` are the names in the lab; `owner` may be unknown ("")."""
        switches = dict.fromkeys(vm.vm.texts("Switches"))
        networks = [self._networks[switch] for switch in switches if switch in self._networks]
        if len(networks) > 1:
            self._draft.remark(remarks.SWITCHES, name)
        values: dict[str, Value] = {}
        if networks:
            values["network"] = networks[0]
        if vm.vm.number("ProcessorCompatibility"):
            values["processor_compatibility"] = True
        iso = next(filter(is_local, vm.vm.texts("IsoPaths")), "")
        if iso and owner:
            plain = iso.isprintable() and re.fullmatch(WINDOWS_PATH[0], iso) and not self._anonymize
            values["iso"] = iso if plain else LOCAL_ISO
            self._draft.remark(remarks.LOCAL_ISO, name)
        return values


def _lacks(host: ExportRecord, switch: str) -> bool:
    if "Switches" not in host.values:  # the host did not report its hardware
        return False
    return switch.lower() not in map(str.lower, host.texts("Switches"))


def _vendor(host: ExportRecord) -> str:
    manufacturer = host.record("Processor").text("Manufacturer")
    if not manufacturer:
        return ""
    return "amd" if "amd" in manufacturer.lower() else "intel"
