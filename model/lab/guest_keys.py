"""Reads and writes the keys of a [[vm]] that choose a real guest's firmware, devices and configuration."""

from typing import Any

from model.cluster.guest_setup import GuestSetup
from model.formats.toml_reader import Table
from model.values import replace

from .lab import LabVm
from .schema import GUEST_SETUP_KEYS
from .storage import read_path


def read_guest_keys(table: Table, vm: LabVm) -> LabVm:
    """Return a real VM with the values of GUEST_SETUP_KEYS."""
    setup = GuestSetup(
        environment=_read_environment(table),
        user_data=table.get("user_data"),
        disk_bus=table.get("disk_bus"),
        adapter_model=table.get("adapter_model"),
    )
    for key, text, remedy in setup.problems():
        table.error(key, text, remedy)
    return replace(vm, setup=setup, generation=table.get("generation"), iso_image=read_path(table, "iso_image"))


def _read_environment(table: Table) -> tuple[str, ...]:
    variables = []
    for name, value in sorted(table.get("environment").items()):
        if "=" in name or type(value) not in (str, int):
            table.error("environment", f"invalid variable {name!r}", 'write NAME = "value"')
        variables.append(f"{name}={value}")
    return tuple(variables)


def written_guest_keys(vm: LabVm) -> dict[str, Any]:
    """Return those of a real VM's GUEST_SETUP_KEYS that differ from their defaults."""
    values = {
        "generation": vm.generation,
        "disk_bus": vm.setup.disk_bus,
        "adapter_model": vm.setup.adapter_model,
        "iso_image": str(vm.iso_image or ""),
        "user_data": vm.setup.user_data,
        "environment": dict(variable.split("=", 1) for variable in vm.setup.environment),
    }
    return {key: value for key, value in values.items() if value != GUEST_SETUP_KEYS[key].default}
