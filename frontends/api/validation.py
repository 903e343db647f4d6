"""The route that runs the validation tests, as `hvc cluster test` and Test-Cluster do."""

from typing import Annotated

from fastapi import APIRouter
from pydantic import BaseModel, ConfigDict, Field

from frontends.api.live.monitor import LabMonitor
from model.errors import find
from orchestrator.observe.documents.json_models import Doc


class ValidationRequest(BaseModel):
    """The tests to run."""

    model_config = ConfigDict(extra="forbid", strict=True)
    include: Annotated[list[str], Field(description="The tests or categories to run. Default: all.")] = []
    ignore: Annotated[list[str], Field(description="The tests or categories to skip.")] = []
    run: Annotated[bool, Field(description="False only lists the tests.")] = True


class ValidationTest(BaseModel):
    """A validation test and its result."""

    category: Annotated[str, Doc("The category, such as Storage.")]
    name: Annotated[str, Doc("The name, as in Test-Cluster.")]
    outcome: Annotated[str | None, Doc("Success, Warning, Failed or Not applicable; null if it was not run.")]


class ValidationReport(BaseModel):
    """The result of a validation."""

    tests: Annotated[list[ValidationTest], Doc("The selected tests.")]
    html: Annotated[str | None, Doc("The report as an HTML page; null if the tests were only listed.")]


def add_route(api: APIRouter, monitor: LabMonitor) -> None:
    """Add POST /validate."""

    @api.post("/validate", tags=["cluster"])
    async def validate(body: ValidationRequest) -> ValidationReport:
        """Validate the inventory, configuration, networks, storage and system. Storage tests use temporary LUNs.

        Returns:
            The outcome of each test. A test that fails raises nothing.

        Raises:
            NOT_FOUND: A name is neither a test nor a category.
        """
        from orchestrator.validation import html_report, run

        include, ignore = ([find("test", name, run.names()) for name in names] for names in (body.include, body.ignore))
        chosen = run.select(include, ignore)
        if not body.run:
            listed = [ValidationTest(category=test.category.value, name=test.name, outcome=None) for test in chosen]
            return ValidationReport(tests=listed, html=None)
        report = await run.validate(monitor.require_lab().driver, chosen, lambda _: None)
        tests = [
            ValidationTest(category=finding.category.value, name=finding.name, outcome=finding.outcome.value)
            for finding in report.findings
        ]
        return ValidationReport(tests=tests, html=html_report.render(report))
