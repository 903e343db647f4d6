"""Formats a scenario as a TOML file that `scenario_file` can read back. The lab is written inline."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Any

from model.cluster.vocabulary import US_PER_S
from model.scenario.actions import keys_of
from model.scenario.scenario import OK, Expectation, ScenarioStep

from .lab_document import document_of
from .scenario_file import Scenario


def format_scenario(scenario: Scenario) -> str:
    """Return the text of a scenario file. Parsing it gives the same scenario, provided the format can express it."""
    return "\n".join(_lines(scenario)) + "\n"


def _lines(scenario: Scenario) -> Iterator[str]:
    yield f"why = {_value(scenario.why)}"
    if scenario.seed is not None:
        yield f"seed = {scenario.seed}"
    if scenario.requests_every_s != 1.0:
        yield f"requests_every_s = {scenario.requests_every_s!r}"
    yield from ("", "[lab]")
    for key, value in document_of(scenario.lab).items():
        if isinstance(value, list):
            yield from (f"{key} = [", *(f"  {_value(item)}," for item in value), "]")
        else:
            yield f"{key} = {_value(value)}"
    for step in scenario.steps:
        yield ""
        yield "[[step]]"
        yield from _step(step)


def _step(step: ScenarioStep) -> Iterator[str]:
    if step.at_us is not None:
        yield f"at_s = {step.at_us / US_PER_S!r}"
    if step.remember:
        yield "remember = true"
    if step.action is not None:
        yield from (f"{key} = {_value(value)}" for key, value in keys_of(step.action).items())
    if step.reply != (OK,):
        yield f"reply = {_value(step.reply[0] if len(step.reply) == 1 else list(step.reply))}"
    if step.wait_s:
        yield f"wait_s = {step.wait_s!r}"
    if step.expect is not None:
        yield f"expect = {{ {', '.join(_expectation(step.expect))} }}"


def _expectation(expect: Expectation) -> Iterator[str]:
    yield f"within_s = {_value(expect.within_s)}"
    for name in ("hold", "healthy", "answered"):
        if getattr(expect, name):
            yield f"{name} = true"
    for name in ("online", "stayed", "moved", "restarted", "down", "served", "unserved", "not_on", "off", "refused"):
        names = getattr(expect, name)
        if names:
            yield f"{name} = {_value('all' if names == ('all',) else list(names))}"
    if expect.lun is not None:
        yield f"lun = {expect.lun}"
    for name in ("migration", "storage_migration", "witness", "node", "state"):
        if getattr(expect, name):
            yield f"{name} = {_value(getattr(expect, name))}"


def _value(value: Any) -> str:
    """Format a value as TOML."""
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, str):
        plain = value.replace("\\", "\\\\").replace('"', '\\"')
        return '"' + "".join(c if c >= " " and c != "\x7f" else f"\\u{ord(c):04x}" for c in plain) + '"'
    if isinstance(value, float):
        return f"{int(value)}" if value == int(value) and abs(value) < 1e15 else repr(value)
    if isinstance(value, list | tuple):
        return "[" + ", ".join(_value(item) for item in value) + "]"
    if isinstance(value, Mapping):
        return "{ " + ", ".join(f"{_key(key)} = {_value(item)}" for key, item in value.items()) + " }"
    return repr(value)


def _key(key: str) -> str:
    return key if re.fullmatch(r"[A-Za-z0-9_-]+", key) else _value(key)
