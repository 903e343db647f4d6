"""The docstrings of the Python client, the pytest plugin and the Chaos Toolkit extension: complete, and true."""

import contextlib
import inspect
import re
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

import hvcluster_client
from chaoshvcluster import actions, control, labs, more_actions, probes
from hvcluster_client import AsyncLab, Lab, LabError, NotFoundError, RefusedError, models, pytest_plugin
from hvcluster_client.process import ProcessPool
from tests.clients.docstring_examples import (
    METHODS,
    NEED_IMAGES,
    check_example,
    run_example,
    sections,
    sessions,
    yaml_example,
)
from tests.clients.plugin_runs import run
from tests.support.timing import patient
from tools import client

pytestmark = pytest.mark.independent

ACTIVITIES = {
    f"{module.__name__}.{name}": getattr(module, name)
    for module in (actions, more_actions, probes)
    for name in module.__all__
}
FIXTURES = {name: inspect.unwrap(getattr(pytest_plugin, name)) for name in ("cluster", "shared_cluster")}
PUBLIC = {**METHODS, **ACTIVITIES, **FIXTURES, "control": control.before_experiment_control}
SUPPLIED = {"self", "configuration", "context", "request", "_process_pool", "_shared_labs"}
"""The parameters that Python, the Chaos Toolkit or pytest fills in."""


def entries(documented: object, title: str) -> list[str]:
    return re.findall(r"^\**(\w+): \S", sections(documented).get(title, ""), re.MULTILINE)


def test_public_callables_document_arguments_result_errors_and_example() -> None:
    for name, function in PUBLIC.items():
        signature, found = inspect.signature(function), sections(function)
        assert set(entries(function, "Args")) == signature.parameters.keys() - SUPPLIED, name
        assert bool(found.keys() & {"Returns", "Yields"}) == (signature.return_annotation is not None), name
        assert entries(function, "Raises") or name == "close", name
        assert function.__name__ in found.get("Example", "") or name == "control", name


def test_methods_name_only_errors_that_exist() -> None:
    named = {error for method in METHODS.values() for error in entries(method, "Raises")}
    assert named <= {*hvcluster_client.__all__, "TypeError", "OSError"}


def test_async_methods_take_the_arguments_that_lab_documents() -> None:
    for name, method in METHODS.items():
        assert inspect.signature(getattr(AsyncLab, name)).parameters == inspect.signature(method).parameters, name


def test_result_types_document_every_field() -> None:
    for name, kind in inspect.getmembers(models, inspect.isclass):
        assert entries(kind, "Attributes") == list(kind.__annotations__), name


@pytest.fixture(scope="module")
def pool() -> Iterator[ProcessPool]:
    with contextlib.closing(ProcessPool()) as made:
        yield made


@pytest.fixture
def lab(
    pool: ProcessPool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest
) -> Iterator[Lab]:
    """A new lab, as the `cluster` fixture starts it. Activities use it too."""
    text = (client.CLIENT / "examples" / "lab.toml").read_text()
    if "fault_domain" in request.node.name:  # the default profile has none
        text = text.replace("[cluster]\n", '[cluster]\nprofile = "ws2016"\n')
    file = tmp_path / "lab.toml"
    file.write_text(patient(re.sub("SameSubnetThreshold.*", "", text)))  # its 12 s would delay every first election
    with pytest_plugin._pooled_lab(pool, file) as started:
        monkeypatch.setattr(labs, "started", [started])
        yield started


@pytest.mark.system
@pytest.mark.parametrize(
    "name",
    [
        pytest.param("run_powershell", marks=pytest.mark.needs("pwsh")),
        *(name for name in sessions() if name not in (*NEED_IMAGES, "run_powershell")),
    ],
)
def test_example_of_the_client(lab: Lab, name: str) -> None:
    check_example(lab, name)


@pytest.mark.system
def test_examples_of_the_probes_and_combined_actions(lab: Lab) -> None:
    outputs = {name: run_example(getattr(probes, name)) for name in probes.__all__}
    assert outputs == {"healthy": True, "online": True, "owner": "HyperV-1", "quorum_held": True}
    assert run_example(more_actions.kill_host_of)["command"] == "hvc start HyperV-1"
    assert run_example(more_actions.reset) is True


@pytest.mark.system
def test_example_of_the_control_starts_a_lab() -> None:
    (example,) = yaml_example(control.before_experiment_control)["controls"]
    assert example["provider"]["module"] == control.__name__
    control.before_experiment_control({}, **example["provider"]["arguments"])
    try:
        assert probes.owner("web") == "HyperV-1"
    finally:
        control.after_experiment_control({})


@pytest.mark.system
def test_examples_of_the_fixtures_pass(tmp_path: Path) -> None:
    done = run(
        tmp_path, **{name: f"import pytest\n{sections(fixture)['Example']}" for name, fixture in FIXTURES.items()}
    )
    assert "3 passed" in done.stdout, done.stdout


@pytest.mark.system
def test_unknown_names_raise_the_documented_error(lab: Lab) -> None:
    creates = {"new_cluster", "set_affinity_rule", "set_group_set"}
    creates |= {f"add_{kind}" for kind in ("fault_domain", "group", "resource", "switch", "vm")}
    names_no_object = {"set_parameter"}
    for name in sorted({*actions.__all__} - creates - names_no_object):
        arguments = yaml_example(getattr(actions, name))["arguments"]
        key = next(iter(arguments), "")
        if key in ("name", "vm", "volume", "resource", "disk"):
            with pytest.raises(LabError) as raised:
                getattr(lab, name)(**{**arguments, key: "nothing"})
            assert (name, type(raised.value)) == (name, NotFoundError)
            assert "NotFoundError" in entries(METHODS[name], "Raises"), name


@pytest.mark.system
def test_unknown_vm_fault_is_refused_with_the_valid_ones(lab: Lab) -> None:
    with pytest.raises(RefusedError, match="refused the fault: unknown VM fault 'crush'; choose from"):
        lab.break_vm("D1", fault="crush")


@pytest.mark.system
def test_shared_lab_is_not_reused_after_a_policy_rule_or_checkpoint_was_added() -> None:
    changes: list[Callable[[Lab], object]] = [
        lambda lab: lab.set_group("D1", settings={"priority": "low"}),
        lambda lab: lab.set_affinity_rule("apart", kind="different-node"),
        lambda lab: lab.take_checkpoint("D1"),
    ]
    with Lab.up(nodes=1, witness=None) as lab:
        for change in changes:
            shared = pytest_plugin._SharedLab(lab)
            assert shared.reset()
            change(lab)
            assert not shared.reset()
