"""Formats an assessment as one self-contained HTML page, without scripts. The console shows the same parts.

The markup is in `templates/`, which escapes every value. The public functions return plain `str`, not `Markup`, which
would escape any HTML that the console adds to it.
"""

import re
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import cache
from typing import Final

from jinja2 import Environment
from markupsafe import Markup, escape

from model.formats.counts import count
from model.formats.html_page import report_templates
from model.formats.wording import format_duration, listed
from model.values import replace

from . import availability_text, headroom_text
from .advice import Advice, AdviceStep
from .advice_text import STEPS_BUILD_UP, closing_remarks, commands, effects, trade_offs
from .availability import Availability, availability_of
from .headline import headline_sentences, scope_note, unavoidable
from .headroom import Headroom
from .rates import DEFAULT_RATES, Rates
from .result import Assessment, PlacementScope, Verdict, VmFate
from .rows import MEANINGS, CaseRow, DurationFormat, Rows, already_down, by_reason, footnotes_of, rows_of, sentences_of

MAX_NAMES: Final = 20
UNAVOIDABLE: Final = "No cluster survives these failures, so they are not counted"
_AFTER: Final = "After the changes"
_TONES: Final = {Verdict.SURVIVES: "good", Verdict.DEPENDS: "wait", Verdict.FAILS: "bad", Verdict.NOT_ASSESSED: "plain"}


@cache
def _templates() -> Environment:
    templates = report_templates(__file__)
    templates.filters.update(code_spans=_code_spans, counted=count, yearly_figure=availability_text.figure)
    templates.globals.update(
        AVAILABILITY_TITLE=availability_text.TITLE,
        HEADROOM_TITLE=headroom_text.TITLE,
        MAX_NAMES=MAX_NAMES,
        MEANINGS=MEANINGS,
        STEPS_BUILD_UP=STEPS_BUILD_UP,
        TONES=_TONES,
        UNAVOIDABLE=UNAVOIDABLE,
        Verdict=Verdict,
        closing_remarks=closing_remarks,
        commands=commands,
        effects=effects,
        sentences_of=sentences_of,
        trade_offs=trade_offs,
    )
    return templates


def _part(macro: str, *arguments: object) -> Markup:
    """Render a macro of `parts.html`."""
    macros = _templates().get_template("parts.html").module
    rendered: Markup = getattr(macros, macro)(*arguments)
    return rendered


def _code_spans(text: str) -> Markup:
    """Escape a text, and mark what is between backticks as code."""
    return Markup(re.sub("`([^`]+)`", r"<code>\1</code>", str(escape(text))))


@dataclass(frozen=True, slots=True)
class _ScoreBar:
    """The verdicts and the yearly downtime of the cluster, today or after the advised changes."""

    label: str
    verdicts: Counter[Verdict]
    description: str
    yearly: Availability | None


def _score_bar(label: str, assessment: Assessment, rates: Rates | None) -> _ScoreBar:
    verdicts = Counter(result.verdict for result in assessment.results if not unavoidable(result))
    description = ", ".join(f"{verdict}: {verdicts[verdict]:,}" for verdict in Verdict if verdicts[verdict])
    yearly = None if rates is None else availability_of(assessment, rates)
    return _ScoreBar(label, verdicts, description, yearly)


def format_html(
    assessment: Assessment,
    advice: Advice | None = None,
    headroom: Headroom | None = None,
    rates: Rates | None = DEFAULT_RATES,
    *,
    accepted: Sequence[str] = (),
) -> str:
    """Return the page. With `rates` set to None, it has no yearly downtime, which needs all single failures.

    `accepted` has the names of the weaknesses that the lab file accepts.
    """
    rows = rows_of(assessment)
    today = _score_bar("Today", assessment, rates)
    scores = [today]
    changed_rows = []
    if advice is not None and advice.steps:
        scores.append(_score_bar(_AFTER, advice.after, rates))
        changed_rows = list(_changed_rows(rows, advice.after))
    rows = replace(rows, footnotes=footnotes_of([*rows.shown, *filter(None, changed_rows)]))
    cells = [_cells(row, rows, assessment, format_duration) for row in rows.shown]
    for index, changed in enumerate(changed_rows):
        cells[index][_AFTER] = _part("verdict_cell", changed, rows) if changed else Markup()
    template = _templates().get_template("assessment.html")
    return template.render(
        assessment=assessment,
        version=assessment.profile.removeprefix("ws").replace("r2", " R2"),
        summary=_summary(assessment),
        scores=scores,
        accepted=accepted,
        rows=rows,
        table=zip(rows.shown, cells, strict=True),
        advice=advice,
        headroom=Markup(format_headroom(headroom)) if headroom and headroom.margins else None,
        availability=Markup(format_availability(today.yearly)) if today.yearly else None,
    )


def verdict_pill(verdict: Verdict) -> str:
    """Return a verdict as a coloured label."""
    return str(_part("pill", verdict))


def bullets(items: Iterable[str]) -> str:
    """Return plain texts as a list. Backticks mark code."""
    return str(_part("bullets", items))


def format_headline(assessment: Assessment) -> str:
    """Return the number of survived failures, and the warnings that qualify it."""
    return str(_part("headline", _summary(assessment)))


def _summary(assessment: Assessment) -> dict[str, object]:
    title, *others = headline_sentences(assessment) or [""]
    rest = " ".join(others)
    warnings = [already_down(assessment)]
    if assessment.scope is PlacementScope.TODAY:
        warnings.append(scope_note(assessment))
    else:
        rest = f"{rest} {scope_note(assessment)}".strip()
    if unsure := sum(result.survives and bool(result.assumptions) for result in assessment.results):
        warnings.append(f"Unconfirmed assumptions apply to {unsure:,} of the survived failures; see below.")
    return {"title": title, "detail": rest, "warnings": warnings}


def _changed_rows(rows: Rows, after: Assessment) -> Iterator[CaseRow | None]:
    """Yield what becomes of each row after the advised changes."""
    later = {result.case: result for result in after.results}
    for row in rows.shown:
        same = [later[result.case] for result in row.results if result.case in later]
        if not same:
            # A change can rename a failure, as when it replaces the witness.
            same = [result for result in after.results if result.case.kind == row.result.case.kind]
        yield CaseRow.of(same) if same else None


def cells_of(
    row: CaseRow, rows: Rows, assessment: Assessment, duration: DurationFormat = format_duration
) -> dict[str, str]:
    """Return the cells of a row, by column heading. `duration` formats seconds."""
    return {heading: str(cell) for heading, cell in _cells(row, rows, assessment, duration).items()}


def _cells(row: CaseRow, rows: Rows, assessment: Assessment, duration: DurationFormat) -> dict[str, Markup]:
    if row.missing:
        restarted = "?"
        left_down = _part("cell", "?", row.missing[:1])
        downtime = "?"
    else:
        restarted = row.span(VmFate.RESTARTED)
        left_down = _left_down(row, assessment)
        downtime = row.downtime(duration)
    return {
        "Verdict": _part("verdict_cell", row, rows),
        "VMs restarted": escape(restarted),
        "VMs left down": left_down,
        "Longest downtime": escape(downtime),
    }


def _left_down(row: CaseRow, assessment: Assessment) -> Markup:
    worst = row.result.worst
    down = worst.with_fate(VmFate.DOWN)
    is_every_vm = assessment.vms > 1 and len(down) == assessment.vms
    text = f"all {len(down):,}" if is_every_vm else row.span(VmFate.DOWN)
    if down or not worst.quorum:
        reasons = ", ".join(by_reason(down)) or "no quorum"
        text += f" ({reasons})"
    remarks = []
    if down and not is_every_vm:
        names = listed(worst.vms_down, 3)
        if row.result.bad_order:  # another order leaves other VMs down
            names = f"for example {names}"
        remarks.append(names)
    if stranded := worst.with_fate(VmFate.STRANDED):
        reasons = ", ".join(by_reason(stranded))
        remarks.append(f"{len(stranded):,} cannot leave the host ({reasons})")
    return _part("cell", text, remarks)


def format_notes(rows: Rows) -> str:
    """Return what belongs under the table: the omitted cases, the verdicts' meanings and the assumptions."""
    return str(_part("notes", rows))


def format_headroom(headroom: Headroom) -> str:
    """Return the table of headroom, with its notes."""
    rows = list(headroom_text.rows(headroom))
    return str(_part("figures", headroom_text.HEADINGS, rows, headroom_text.notes(headroom)))


def format_availability(availability: Availability) -> str:
    """Return the expected downtime per year, with its rates and what it leaves out."""
    rows = list(availability_text.rows(availability))
    caveats = availability_text.caveats(availability)
    summary = availability_text.summary(availability)
    return str(_part("figures", availability_text.HEADINGS, rows, caveats, summary))


def format_step(number: int, step: AdviceStep) -> str:
    """Return the card of an advice step. The result and its trade-offs come before the commands."""
    return str(_part("advice_step", number, step))
