"""Runs one example, and decides what its result means."""

import re
from collections.abc import Sequence
from enum import StrEnum

import msgspec

from frontends.powershell import reference

from .pages import ReferenceExample
from .plans import ExamplePlan
from .session import LIMIT_S, ExampleSession


class ExampleVerdict(StrEnum):
    """What a user who types the example gets."""

    WORKS = "works"
    WARNS = "works, with a warning"
    REPORTED = "reported"
    SETUP_REPORTED = "set-up reported"
    FAILS = "fails, not reported"
    WRONG = "wrong in silence"
    NO_RESULT = "no result"


class ExampleResult(msgspec.Struct, frozen=True):
    """A verdict with its evidence. It is `planned` if the example worked or met the gap that its plan names."""

    verdict: ExampleVerdict
    planned: bool
    errors: Sequence[str] = ()
    mismatches: Sequence[str] = ()
    gaps: Sequence[str] = ()
    text: str = ""


def run_example(session: ExampleSession, example: ReferenceExample, plan: ExamplePlan) -> ExampleResult:
    """Set up, run and check an example. The caller cleans up."""
    setup = session.run(f"Reset-Example\n{plan.setup}")
    if plan.setup_gap and _mentions(setup.gaps, plan.setup_gap):
        ran = session.run(plan.adapt(example.code))
        return ExampleResult(ExampleVerdict.SETUP_REPORTED, planned=True, errors=ran.errors, gaps=setup.gaps + ran.gaps)
    if setup.errors or setup.stopped:
        return no_result("the set-up failed or timed out", *setup.errors)
    if plan.change and not _mismatches(session, plan.change):
        return no_result("the expected state exists before the example runs")
    session.run(f"Start-Capture {example.cmdlet}")
    ran = session.run(plan.adapt(example.code), plan.stop_after_s or LIMIT_S)
    shown = session.run("Stop-Capture")
    text, *type_names = shown.strings or ("",)
    errors = [*ran.errors, *shown.errors]
    if ran.stopped and not plan.stop_after_s:
        errors.append(f"still running after {LIMIT_S:g} s")
    mismatches = type_mismatches(example, plan, type_names)
    for check in filter(None, (plan.check, plan.change)):
        mismatches += _mismatches(session, check)
    return msgspec.structs.replace(classify(plan, errors, mismatches, ran.gaps + shown.gaps), text=text)


def no_result(*errors: str) -> ExampleResult:
    """Return the result of an example that our own data kept from being checked."""
    return ExampleResult(ExampleVerdict.NO_RESULT, planned=False, errors=errors)


def classify(plan: ExamplePlan, errors: Sequence[str], mismatches: Sequence[str], gaps: Sequence[str]) -> ExampleResult:
    """Return the verdict. An example without a check never counts as working."""
    if plan.error:
        if not _mentions(errors, plan.error):
            mismatches = [*mismatches, f"there was no error with {plan.error!r}"]
        errors = [error for error in errors if plan.error not in error]
    is_checked = bool(plan.check or plan.change or plan.error)
    if is_checked and not errors and not mismatches:
        if plan.gap and not _mentions(gaps, plan.gap):
            return ExampleResult(ExampleVerdict.WRONG, False, mismatches=[f"no warning names {plan.gap!r}"], gaps=gaps)
        return ExampleResult(ExampleVerdict.WARNS if gaps else ExampleVerdict.WORKS, planned=True, gaps=gaps)
    if gaps:
        verdict = ExampleVerdict.REPORTED
    elif errors:
        verdict = ExampleVerdict.FAILS
    else:
        verdict = ExampleVerdict.WRONG
    # A gap excuses only an example that cannot be checked, so that it hides no other fault.
    planned = not is_checked and bool(plan.gap) and _mentions(gaps, plan.gap)
    return ExampleResult(verdict, planned, errors, mismatches, gaps)


def type_mismatches(example: ReferenceExample, plan: ExamplePlan, type_names: Sequence[str]) -> list[str]:
    """Compare the cmdlet's output with the documented types. Each of `type_names` has an object's, one on a line."""
    documented = {name.lower() for name in plan.type.split() or example.output_types}
    if not documented:
        return []
    expected = f"expected the type {' or '.join(sorted(documented))}"
    if not type_names:
        signature = reference.read().cmdlets.get(example.cmdlet)
        is_optional = signature is not None and "passthru" in map(str.lower, signature.parameters)
        return [] if is_optional or "none" in documented else [f"{expected}, got no output"]
    wrong = [names for names in type_names if documented.isdisjoint(re.findall(r"(?m)\w+$", names.lower()))]
    return [f"{expected}, got {names.splitlines()[0][:100]}" for names in wrong]


def _mismatches(session: ExampleSession, check: str) -> list[str]:
    code, _, pattern = (part.strip() for part in check.rpartition("=>"))
    read = session.run(f"@({code}) -join ','")
    actual = "".join(read.strings)
    matches = re.fullmatch(re.escape(pattern).replace(r"\*", ".*"), actual, re.DOTALL | re.IGNORECASE)
    if matches and not read.errors and not read.stopped:
        return []
    return [f"expected {pattern!r}, got {actual[:300]!r}", *read.errors]


def _mentions(lines: Sequence[str], text: str) -> bool:
    return any(text.lower() in line.lower() for line in lines)
