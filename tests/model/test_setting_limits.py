"""Every entry point accepts and refuses the same values of a VM's setting, and stores the same value."""

from collections.abc import Iterator
from typing import Any

import pytest
import tomli_w

from frontends import cli
from frontends.api.live.actions import ACTIONS
from frontends.cli.terminal import operations
from model import operations as op
from model.cluster.vm import OPTIONAL_PATH, VM_FIELDS, Setting
from model.errors import Exit, Failure
from model.lab import lab_file
from model.lab.lab_document import document_of
from model.values import replace
from model.vms import vm_rules, vm_settings
from orchestrator.driver.driver import Addresses
from orchestrator.observe.tables.inventory import NOUNS
from sim.checkers.lab import CheckedWorld
from sim.faults.labs import Plan
from tests.model.lab.samples import VALIDATOR
from tests.sim.lab import group_of, send_request, wait
from tests.sim.small_cluster import snapshot

LONGEST_TEXTS = {"network": "n" * 255, "iso": "D:\\" + "n" * 257, "notes": "n" * 1024}


def boundaries(field: str, setting: Setting) -> Iterator[tuple[Any, bool]]:
    """Yield the values at and next to the limits of a setting, and whether each is valid."""
    if setting.choices is not None:
        yield from ((choice, True) for choice in setting.choices)
        yield "other", False
    elif isinstance(setting.default, bool):
        yield from ((True, True), (False, True), (2, False))
    elif isinstance(setting.default, int):
        low, high = setting.limits
        yield from ((low, True), (high, True), (low - setting.step, False), (high + setting.step, False))
        yield low + 1, setting.step == 1
    else:
        longest = LONGEST_TEXTS[field]
        yield from (("", True), (longest, True), (longest + "n", False))
        yield "relative", setting.pattern != OPTIONAL_PATH


def cases(*fields: str) -> pytest.MarkDecorator:
    found = []
    for field in fields:
        for value, valid in boundaries(field, VM_FIELDS[field]):
            found.append(pytest.param(field, value, valid, id=f"{field}-{str(value)[:12]}-{valid}"))
    return pytest.mark.parametrize(("field", "value", "valid"), found)


def windows_settings(field: str, value: Any) -> dict[str, Any]:
    setting = VM_FIELDS[field]
    return {setting.windows_name: value << 20 if setting.is_size else value}


@cases(*VM_FIELDS)
def test_lab_file_its_schema_and_its_writer_keep_the_limits(field: str, value: Any, valid: bool) -> None:
    document = {
        "cluster": {"name": "C"},
        "node": [{"name": "A"}],
        "lun": [{"id": 2, "size": "64 MiB"}],
        "vm": [{"name": "D1", "lun": 2, "owner": "A", "network": "LAN", field: value}],
    }
    assert VALIDATOR.is_valid(document) is valid
    if not valid:
        with pytest.raises(lab_file.LabInvalid, match=f"invalid value for {field}"):
            lab_file.parse(tomli_w.dumps(document))
        return
    lab = lab_file.parse(tomli_w.dumps(document))
    assert getattr(lab.groups[0].vm, field) == value
    assert lab_file.parse(tomli_w.dumps(document_of(lab))).groups == lab.groups


@cases(*vm_settings.FIELD_OF.values())
def test_command_line_and_api_keep_the_limits(
    field: str, value: Any, valid: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(operations, "perform", lambda _selector, operation, _wait_s=None: operation.check())
    settings = windows_settings(field, value)
    ((key, given),) = settings.items()
    assert cli.run(["set", "vm", "D1", f"{key}={given}"]) == (Exit.OK if valid else Exit.USAGE)
    for kind in (op.AddVm, op.SetVm):
        body = ACTIONS[kind.NAME].model.model_validate({"name": "D1", "settings": settings})
        values = body.model_dump(exclude_unset=True)
        if valid:
            assert kind.from_values(values) == kind("D1", settings=settings)
        else:
            with pytest.raises(Failure, match=f"not valid for {key}"):
                kind.from_values(values)


@cases(*vm_settings.FIELD_OF.values())
def test_cluster_stores_shows_and_restores_only_valid_values(field: str, value: Any, valid: bool) -> None:
    cluster = Plan(nodes=1, vms=0, volumes=1).definition()
    world = CheckedWorld(replace(cluster, initial_networks=(LONGEST_TEXTS["network"], "relative")), 1)
    world.start()
    wait(world, 20)
    assert send_request(world, op.AddVm("Changed", start=False), seconds=1).ok
    initial = group_of(world, "Changed").definition
    settings = windows_settings(field, value)
    requests: list[op.AddVm | op.SetVm] = [
        op.SetVm("Changed", settings),
        op.AddVm("Added", start=False, settings=settings),
    ]
    if field == "memory_mb":
        requests.append(op.AddVm("Sized", start=False, memory=f"{value} MiB"))
    for request in requests:
        assert send_request(world, request, seconds=1).ok is valid
    if not valid:
        return
    rows = {row["name"]: row["settings"] for row in NOUNS["vm"].rows(snapshot(world), Addresses())}
    for request in requests:
        role = group_of(world, request.name).definition
        assert getattr(role.vm, field) == value
        assert {key: rows[request.name][key] for key in settings} == settings
        assert vm_rules.changes_to_restore(role, initial) == ({} if value == VM_FIELDS[field].default else settings)


@pytest.mark.parametrize(
    ("key", "remedy"), [("memory", "Memory.Startup"), ("vss", "IntegrationService.VSS"), ("active_mb", "the VM exists")]
)
def test_key_of_a_lab_file_in_set_vm_is_refused_with_its_other_name(key: str, remedy: str) -> None:
    with pytest.raises(Failure) as raised:
        vm_settings.parsed({key: 1})
    assert raised.value.remedy.endswith(remedy)


@pytest.mark.parametrize(
    ("key", "remedy"), [("Processor.Count", "its key is processors"), ("AutomaticStartAction", "hvc set vm")]
)
def test_key_of_set_vm_in_a_lab_file_is_refused_with_the_way_to_set_it(key: str, remedy: str) -> None:
    with pytest.raises(lab_file.LabInvalid, match=remedy):
        lab_file.parse(tomli_w.dumps({"vm": [{"name": "Web", key: 1}]}))


def test_get_vm_shows_a_setting_without_a_field_once_it_is_set() -> None:
    world = CheckedWorld(Plan(nodes=1, vms=1).definition(), 1)
    world.start()
    wait(world, 20)
    assert send_request(world, op.SetVm("D1", {"AutomaticStartDelay": 30}), seconds=1).ok
    (row,) = NOUNS["vm"].rows(snapshot(world), Addresses())
    assert row["settings"]["AutomaticStartDelay"] == 30
