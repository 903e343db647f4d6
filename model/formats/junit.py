"""Formats results as JUnit XML, which CI servers display as tests."""

import re
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from enum import Enum
from typing import Final
from xml.etree import ElementTree

_NOT_IN_XML: Final = re.compile("[\x00-\x08\x0b\x0c\x0e-\x1f\ud800-\udfff\ufffe\uffff]")
"""The characters that XML 1.0 (section 2.2) forbids. ElementTree would write them regardless."""


class JunitOutcome(Enum):
    """INCONCLUSIVE means that the evidence is not enough. The run then does not pass."""

    PASSED = "passed"
    FAILED = "failed"
    INCONCLUSIVE = "inconclusive"
    SKIPPED = "not checked"


_ELEMENTS: Final = {JunitOutcome.FAILED: "failure", JunitOutcome.INCONCLUSIVE: "error", JunitOutcome.SKIPPED: "skipped"}


@dataclass(frozen=True, slots=True)
class JunitCase:
    """The result of one scenario or check. `text` gives the reason or the evidence, and `notes` its limits."""

    name: str
    outcome: JunitOutcome
    text: str = ""
    seconds: float = 0.0
    notes: tuple[str, ...] = ()


def format_junit(suite: str, cases: Sequence[JunitCase]) -> str:
    """Return a document with one test suite."""
    counts = Counter(case.outcome for case in cases)
    totals = {
        "name": suite,
        "tests": str(len(cases)),
        "failures": str(counts[JunitOutcome.FAILED]),
        "errors": str(counts[JunitOutcome.INCONCLUSIVE]),
        "time": f"{sum(case.seconds for case in cases):.3f}",
    }
    root = ElementTree.Element("testsuites", totals)
    parent = ElementTree.SubElement(root, "testsuite", totals, skipped=str(counts[JunitOutcome.SKIPPED]))
    for case in cases:
        test = ElementTree.SubElement(parent, "testcase", classname=suite, name=case.name, time=f"{case.seconds:.3f}")
        if case.outcome in _ELEMENTS:
            ElementTree.SubElement(test, _ELEMENTS[case.outcome], message=case.text).text = case.text
        if output := "\n".join(filter(None, [case.text, *case.notes])):
            ElementTree.SubElement(test, "system-out").text = output
    ElementTree.indent(root)
    document = _NOT_IN_XML.sub("\ufffd", ElementTree.tostring(root, encoding="unicode"))
    return f'<?xml version="1.0" encoding="utf-8"?>\n{document}\n'
