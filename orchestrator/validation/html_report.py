"""Render a validation report as a self-contained HTML page."""

from typing import Final

from model.formats.html_page import report_templates

from .report import Category, CheckStatus, ValidationRun

_TONES: Final = {
    CheckStatus.SUCCESS: "good",
    CheckStatus.WARNING: "wait",
    CheckStatus.FAILED: "bad",
    CheckStatus.NOT_APPLICABLE: "plain",
}


def render(report: ValidationRun) -> str:
    """Return the page: the verdict, a table of all tests, and the details of each test."""
    template = report_templates(__file__).get_template("validation.html")
    return template.render(
        report=report,
        counts=[f"{report.count(outcome)} {outcome.value.lower()}" for outcome in CheckStatus],
        numbered=list(enumerate(report.findings)),
        categories=Category,
        tones=_TONES,
    )
