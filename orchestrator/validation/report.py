"""The results of a validation run. Categories and tests use the Test-Cluster names where one exists."""

from collections.abc import Iterable
from dataclasses import dataclass
from enum import Enum
from typing import Final

from orchestrator.observe.documents.json_views import Json


class CheckStatus(Enum):
    """The result of a test or of one report line."""

    SUCCESS = "Success"
    WARNING = "Warning"
    FAILED = "Failed"
    NOT_APPLICABLE = "Not applicable"


class Category(Enum):
    """The sections of a report, in order."""

    INVENTORY = "Inventory"
    CONFIGURATION = "Cluster Configuration"
    HYPER_V = "Hyper-V Configuration"
    NETWORK = "Network"
    STORAGE = "Storage"
    SYSTEM = "System Configuration"


_RANK: Final = (CheckStatus.NOT_APPLICABLE, CheckStatus.SUCCESS, CheckStatus.WARNING, CheckStatus.FAILED)


@dataclass(frozen=True, slots=True)
class ReportLine:
    """One action or observation of a test."""

    text: str
    outcome: CheckStatus = CheckStatus.SUCCESS


@dataclass(frozen=True, slots=True)
class ValidationResult:
    """The result of one test."""

    category: Category
    name: str
    lines: tuple[ReportLine, ...]

    @property
    def outcome(self) -> CheckStatus:
        """The status of the worst line. The result is NOT_APPLICABLE only if all lines have that status."""
        return max((line.outcome for line in self.lines), key=_RANK.index, default=CheckStatus.SUCCESS)


@dataclass(frozen=True, slots=True)
class ValidationRun:
    """The results of all tests. `when` is the formatted start time in GMT."""

    cluster: str
    profile: str
    when: str
    findings: tuple[ValidationResult, ...]

    def count(self, outcome: CheckStatus) -> int:
        """Return the number of tests with this status."""
        return sum(finding.outcome is outcome for finding in self.findings)

    @property
    def passed(self) -> bool:
        """True if no test failed. Warnings are allowed."""
        return self.count(CheckStatus.FAILED) == 0


def ok(text: str) -> ReportLine:
    """Return a line that reports success."""
    return ReportLine(text)


def warning(text: str) -> ReportLine:
    """Return a line for a problem that the cluster can tolerate."""
    return ReportLine(text, CheckStatus.WARNING)


def failed(text: str) -> ReportLine:
    """Return a report line that marks the test as failed."""
    return ReportLine(text, CheckStatus.FAILED)


def skipped(text: str) -> ReportLine:
    """Return a line that explains why something was not tested."""
    return ReportLine(text, CheckStatus.NOT_APPLICABLE)


def as_json(report: ValidationRun) -> dict[str, Json]:
    """Return the report in its JSON form. Scripts rely on the keys, so do not rename them."""
    return {
        "cluster": report.cluster,
        "profile": report.profile,
        "when": report.when,
        "passed": report.passed,
        "counts": {outcome.value: report.count(outcome) for outcome in CheckStatus},
        "tests": [
            {
                "category": finding.category.value,
                "name": finding.name,
                "outcome": finding.outcome.value,
                "lines": [{"text": line.text, "outcome": line.outcome.value} for line in finding.lines],
            }
            for finding in report.findings
        ],
    }


def problems(findings: Iterable[ValidationResult]) -> list[tuple[ValidationResult, ReportLine]]:
    """Return each warning and failure, together with its test."""
    bad = (CheckStatus.WARNING, CheckStatus.FAILED)
    return [(finding, line) for finding in findings for line in finding.lines if line.outcome in bad]
