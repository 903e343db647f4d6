"""A fault's step, command and API route come from its definition, and arrive as the same value."""

import asyncio
import json
from unittest.mock import AsyncMock, Mock

import pytest

from frontends import cli
from frontends.api.live.actions import ACTIONS
from frontends.cli.lab import faults as commands
from frontends.cli.terminal.options import LabSelector
from model import operations as op
from model.errors import Exit
from model.formats import upgrades
from model.lab.scenario_file import Scenario, parse
from model.lab.write_scenario import format_scenario
from model.links.table import AttackChange
from model.scenario import faults
from model.scenario.actions import Action, Submit
from model.scenario.faults import FAULTS, Fault, interactive_faults, request_key
from model.scenario.scenario import ScenarioError
from orchestrator.operate.done import OperationResult
from orchestrator.operate.faults.attack_claim import repair_of

LAB = 'why = "a test"\nlab = { profile = "ws2022", sites = ["A", "A", "B"] }\n'


def scenario(keys: str) -> Scenario:
    return parse("faults", f"{LAB}step = [{{ {keys} }}]")


@pytest.fixture
def handler(monkeypatch: pytest.MonkeyPatch) -> AsyncMock:
    """Stands in for the handler of running labs."""
    mock = AsyncMock(return_value=OperationResult("injected"))
    monkeypatch.setattr("orchestrator.operate.faults.injection.inject", mock)
    monkeypatch.setattr(LabSelector, "driver", Mock())
    monkeypatch.setattr(commands, "operate", lambda _selector, work: asyncio.run(work(Mock())))
    return mock


@pytest.mark.parametrize("kind", interactive_faults().values())
def test_command_and_route_inject_the_example(kind: type[Fault], handler: AsyncMock) -> None:
    example = kind.from_values(kind.SPEC.example)
    assert cli.run([*kind.SPEC.command.split(), *example.arguments()]) == Exit.OK
    action = ACTIONS[kind.NAME]
    body = {request_key(kind, name): value for name, value in kind.SPEC.example.items()}

    async def post() -> None:
        await action.run(Mock(), action.model.model_validate(body))

    asyncio.run(post())
    assert [call.args[0] for call in handler.call_args_list] == [example, example]


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("start 1 --force-quorum", faults.StartProcess("1", "force-quorum")),
        ("cut 1 bus peers --way in", faults.CutLinks("1", ("bus", "peers"), "in")),
        ("heal 1 bus:A", faults.HealLinks("1", ("bus:A",))),
        ("break vm D1 --hang", faults.BreakVm("D1", "hang")),
        ("break vm D1 --service spooler", faults.BreakVm("D1", "service:spooler")),
    ],
)
def test_options_become_fields(line: str, expected: Fault, handler: AsyncMock) -> None:
    assert cli.run(line.split()) == Exit.OK
    assert handler.call_args.args[0] == expected


@pytest.mark.parametrize(
    ("keys", "expected"),
    [
        ('do = "degrade", links = "array", mtu = 576', faults.DegradeLinks(links=("array",), mtu=576)),
        (
            'do = "degrade", target = "site:A", side = "site:B", loss = "1%"',
            faults.DegradeLinks("site:A", ("site:B",), loss="1%"),
        ),
        ('do = "crash", target = "leader", at_effect = 7.0', faults.KillProcess("leader", at_effect=7)),
        ('do = "cut", target = "site:A", side = "site:B"', faults.CutLinks("site:A", ("site:B",))),
        ('do = "heal", target = "all"', faults.HealLinks()),
    ],
)
def test_other_spelling_of_a_step_is_read_and_written_back(keys: str, expected: Fault) -> None:
    read = scenario(keys)
    assert read.steps[0].action == expected
    assert parse("faults", format_scenario(read)).steps == read.steps


@pytest.mark.parametrize(
    ("keys", "problem"),
    [
        ('do = "cut", target = "site:A", side = "site:B", links = "site:B"', "side is another name for links"),
        ('do = "san_slow", delay_ms = 250', 'write do = "degrade" with links = "array"'),
        ('do = "degrade", links = "array", delay = "200"', "such as 200ms"),
        ('do = "degrade", links = "array", loss = "101%"', "at most 100%"),
        ('do = "degrade", links = "array", loss = "5%", every = "5s"', "needs a shorter duration"),
        ('do = "degrade", links = "witness", loss = "5%"', "no file share or cloud witness"),
        ('do = "degrade", target = "leader", loss = "5%"', "no link was named"),
        ('do = "degrade", target = "site:A"', "nothing would be degraded"),
        ('do = "san_crash", at_effect = 1.5', "an integer from 0 to 1000"),
        ('do = "start", target = "HyperV-1", mode = "rejoin-empty"', "use `wipe`"),
        ('do = "heal", target = "HyperV-1", links = ["bus:C"]', "there is no bus"),
        ('do = "san_kill", target = "HyperV-1"', "`san_kill` takes no target"),
        ('do = "cut", target = "HyperV-1"', "no link of HyperV-1 was named"),
        ('do = "cut", target = "HyperV-1", links = "route:owner of D9"', "invalid value for links"),
        ('do = "kill", target = "witness"', "requires a file share or cloud witness"),
        ('do = "kill", target = "HyperV-1", lose_cache = true', "only to san"),
        ('do = "break_vm", target = "D1", fault = "halt"', "there is no fault 'halt'"),
        ('do = "cut", target = "site:A", direction = "in"', "takes no direction"),
    ],
)
def test_step_that_cannot_be_honoured_is_refused(keys: str, problem: str) -> None:
    with pytest.raises(ScenarioError, match=problem):
        scenario(keys)


@pytest.mark.parametrize(
    ("old", "present"),
    [
        ('do = "crash", target = "leader", at_effect = 3', 'do = "kill", target = "leader", at_effect = 3'),
        ('do = "san_power_loss"', 'do = "kill", target = "san", lose_cache = true'),
        ('do = "bus-kill", target = "B"', 'do = "kill", target = "bus-B"'),
        ('do = "start_all"', 'do = "start", target = "all"'),
        ('do = "start_forced", target = "HyperV-1"', 'do = "start", target = "HyperV-1", mode = "force-quorum"'),
        ('do = "infect", target = "D1"', 'do = "break_vm", target = "D1", fault = "virus"'),
        ('do = "cut_array", target = "leader", link = "A"', 'do = "cut", target = "leader", links = "array:A"'),
        (
            'do = "cut_peers", target = "HyperV-1", direction = "in", side = ["leader", "HyperV-3"]',
            'do = "cut", target = "HyperV-1", direction = "in", links = ["peers:leader", "peers:HyperV-3"]',
        ),
    ],
)
def test_earlier_spelling_means_the_present_one(old: str, present: str) -> None:
    assert scenario(old).steps == scenario(present).steps


@pytest.mark.parametrize(
    ("line", "keys", "category"),
    [
        ("kill san", 'do = "kill", target = "san"', "kill-san"),
        ("kill bus-A", 'do = "kill", target = "bus-A"', "kill-bus"),
        ("freeze switch", 'do = "freeze", target = "switch"', "freeze-switch"),
        ("start all", 'do = "start", target = "all"', "start-all"),
        ("cut HyperV-1 array", 'do = "cut", target = "HyperV-1", links = "array"', "cut-array"),
        ("break vm D1 --service a", 'do = "break vm", target = "D1", fault = "service:a"', "break-vm-service"),
    ],
)
def test_command_step_and_category_have_the_same_words(line: str, keys: str, category: str, handler: AsyncMock) -> None:
    assert cli.run(line.split()) == Exit.OK
    fault = handler.call_args.args[0]
    assert (fault, category) == (scenario(keys).steps[0].action, fault.category)


@pytest.mark.parametrize(
    ("kind", "target", "undone_by"),
    [
        ("kill", "HyperV-1", faults.StartProcess("HyperV-1")),
        ("freeze", "san", faults.ThawProcess("san")),
        ("mask_lun", "7", faults.PresentLun(7)),
        ("pause", "D1", faults.ResumeGuests(("D1",))),
        ("drain", "HyperV-2", Submit(op.Resume("HyperV-2"))),
    ],
)
def test_undo_record_of_format_16_gives_its_repair(kind: str, target: str, undone_by: Action) -> None:
    change = upgrades.load(AttackChange, json.dumps({"kind": kind, "target": target}).encode())
    assert (str(change), repair_of(change)) == (f"{kind} {target}", undone_by)
    assert change.outlives_processes is (kind not in ("kill", "freeze"))


@pytest.mark.parametrize("kind", FAULTS.values())
def test_numbers_have_limits(kind: type[Fault]) -> None:
    for field in kind.fields():
        if field.type in (int, float):
            assert field.between is not None
            assert not field.problem(field.between.maximum)
            assert field.problem(field.between.maximum + 1)
            assert field.problem(float("nan"))
