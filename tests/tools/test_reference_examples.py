"""How the runner of the reference's examples reads a page and classifies a result. The page here is our own."""

import pytest

from frontends.powershell import build, reference, table
from tools.bench.reference_examples.pages import parse_page
from tools.bench.reference_examples.plans import ExamplePlan, read_plans
from tools.bench.reference_examples.verdicts import ExampleVerdict, classify, type_mismatches

PAGE = r"""
## EXAMPLES
### Example 1
```
PS C:\> Get-Fan |
  Select-Object Name
Front
PS C:\> Get-Fan Rear
```
### Example 2
```powershell
Get-Fan
Name    Speed
```
```Output
Front
```
### Example 3
```powershell
Get-Fan -Confirm
Confirm
Stop the fan?
```
## OUTPUTS
### Cooling.Fan[]
"""
CHECKED = ExamplePlan("fans", check="$Out => Front")
REFUSED = ExamplePlan("fans", gap="-Speed")


def test_page_gives_commands_without_prompts_or_output() -> None:
    found = {example.name: example.code for example in parse_page("Get-Fan", PAGE)}
    assert found == {
        "Get-Fan.1": "Get-Fan |\n  Select-Object Name\nGet-Fan Rear",
        "Get-Fan.2": "Get-Fan",
        "Get-Fan.3": "Get-Fan -Confirm",
    }


@pytest.mark.parametrize(("names", "count"), [(["Lab.Fan\nSystem.Object"], 0), (["Lab.FanSet"], 1), ([], 1)])
def test_output_must_exist_and_have_the_documented_type(names: list[str], count: int) -> None:
    assert len(type_mismatches(next(parse_page("Get-Fan", PAGE)), CHECKED, names)) == count


def test_names_are_replaced_once_and_only_as_whole_words() -> None:
    plan = ExamplePlan("fans", names={"A": "B", "B": "C"})
    assert plan.adapt("$A = Get-Fan A,B,AB") == "$A = Get-Fan B,C,AB"


@pytest.mark.parametrize(
    ("plan", "errors", "mismatches", "gaps", "verdict", "planned"),
    [
        (CHECKED, [], [], [], ExampleVerdict.WORKS, True),
        (CHECKED, [], [], ["-Colour"], ExampleVerdict.WARNS, True),
        (CHECKED, [], ["got Rear"], [], ExampleVerdict.WRONG, False),
        (CHECKED, [], ["got Rear"], ["-Colour"], ExampleVerdict.REPORTED, False),
        (CHECKED, ["no fan"], [], [], ExampleVerdict.FAILS, False),
        (REFUSED, ["refused"], [], ["Get-Fan -Speed"], ExampleVerdict.REPORTED, True),
        (REFUSED, ["no fan"], [], ["-Colour"], ExampleVerdict.REPORTED, False),
        (REFUSED, [], [], [], ExampleVerdict.WRONG, False),
    ],
)
def test_example_passes_only_if_it_works_or_meets_its_own_gap(
    plan: ExamplePlan, errors: list[str], mismatches: list[str], gaps: list[str], verdict: ExampleVerdict, planned: bool
) -> None:
    result = classify(plan, errors, mismatches, gaps)
    assert (result.verdict, result.planned) == (verdict, planned)


def test_every_emulated_cmdlet_of_windows_has_plans() -> None:
    """After adding a cmdlet, add its examples to tools/bench/reference_examples/suites/."""
    emulated = {name for module in table.read_modules(build.SOURCES) for name in module.section("cmdlets")}
    planned = {name.partition(".")[0] for name in read_plans()}
    without_examples = {"Set-VMSecurity", "Wait-VM"}
    without_page = {"Add-ClusterServerRole"}  # its parameters come from the stubs of FailoverClusterDsc
    assert (emulated & reference.read().cmdlets.keys()) - planned == without_examples | without_page
