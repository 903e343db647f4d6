"""Check the protocol's Promela models with spin: about two minutes and 900 MB.

The protocol must pass, and each faulty variant must violate the expected invariant. docs/explanation/model.md describes
the searches.
"""

import tempfile
from pathlib import Path

import click

from tools.spec import check

from .harness import BenchRun, Unavailable, entry, option, progress


@entry()
@click.option("--only", multiple=True, metavar="SEARCH", help="Run this search; repeatable.")
@option("--trail", False, "Show the counterexample of each faulty variant.")
def command(run: BenchRun, only: tuple[str, ...], trail: bool) -> None:
    if unknown := [name for name in only if name not in {search.name for search in check.SEARCHES}]:
        raise click.UsageError(f"unknown search: {', '.join(unknown)}; docs/explanation/model.md lists them")
    if missing := check.missing_tools():
        raise Unavailable("; ".join(missing))
    for search in (search for search in check.SEARCHES if not only or search.name in only):
        progress(f"{search.name}: {search.why}")
        folder = Path(tempfile.mkdtemp(dir=run.folder))
        result, figures = check.verify(search, folder)
        run.record(search.name, **figures, result=result)
        run.check(result == search.expected, f"{search.name}: the result is {result}; expected {search.expected}")
        if trail:
            progress(check.counterexample(search, folder))
