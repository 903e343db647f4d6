"""Formats a scenario as a TOML file that `scenario_file` can read back. The lab is written inline."""

from collections.abc import Iterator

import msgspec

from model.cluster.vocabulary import US_PER_S
from model.formats.toml_writer import format_entry, format_value
from model.scenario.actions import keys_of
from model.scenario.scenario import OK, Expectation, ScenarioStep

from .lab_document import document_of
from .scenario_file import Scenario


def format_scenario(scenario: Scenario) -> str:
    """Return the text of a scenario file. Parsing it gives the same scenario, provided the format can express it."""
    return "\n".join(_lines(scenario)) + "\n"


def _lines(scenario: Scenario) -> Iterator[str]:
    yield f"why = {format_value(scenario.why)}"
    if scenario.seed is not None:
        yield f"seed = {scenario.seed}"
    if scenario.requests_every_s != 1.0:
        yield f"requests_every_s = {scenario.requests_every_s!r}"
    if scenario.criteria is not None:
        yield from ("", "[verdict]")
        for key, value in msgspec.to_builtins(scenario.criteria).items():
            yield format_entry(key, list(value) if isinstance(value, tuple) else value)
    yield from ("", "[lab]")
    for key, value in document_of(scenario.lab).items():
        if isinstance(value, list):
            yield from (f"{key} = [", *(f"  {format_value(item)}," for item in value), "]")
        else:
            yield format_entry(key, value)
    for step in scenario.steps:
        yield ""
        yield "[[step]]"
        yield from format_step(step)


def format_step(step: ScenarioStep) -> Iterator[str]:
    """Yield the lines of one step, without its `[[step]]` header."""
    if step.at_us is not None:
        yield f"at_s = {step.at_us / US_PER_S!r}"
    if step.remember:
        yield "remember = true"
    if step.action is not None:
        yield from (format_entry(key, value) for key, value in keys_of(step.action).items())
    if step.reply != (OK,):
        yield f"reply = {format_value(step.reply[0] if len(step.reply) == 1 else list(step.reply))}"
    if step.wait_s:
        yield f"wait_s = {step.wait_s!r}"
    if step.expect is not None:
        yield f"expect = {{ {', '.join(_expectation(step.expect))} }}"


def _expectation(expect: Expectation) -> Iterator[str]:
    yield f"within_s = {format_value(expect.within_s)}"
    for name in ("hold", "healthy", "answered"):
        if getattr(expect, name):
            yield f"{name} = true"
    for name in ("online", "stayed", "moved", "restarted", "down", "served", "unserved", "not_on", "off", "refused"):
        names = getattr(expect, name)
        if names:
            yield f"{name} = {format_value('all' if names == ('all',) else list(names))}"
    if expect.logged:
        yield f"logged = {format_value(list(expect.logged))}"
    if expect.lun is not None:
        yield f"lun = {expect.lun}"
    for name in ("migration", "storage_migration", "witness", "node", "state"):
        if getattr(expect, name):
            yield f"{name} = {format_value(getattr(expect, name))}"
