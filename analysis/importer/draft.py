"""The lab file that an import builds up, with what it assumes, lacks and leaves out."""

import textwrap
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, Literal

from model.formats.control_characters import escape_controls
from model.formats.toml_writer import format_entry
from model.lab.schema import SCHEMA_LINE

Kind = Literal["unknown", "assumption", "note"]
Value = str | int | bool | Sequence[str] | Sequence[int]
_HEADINGS: Final[dict[Kind, str]] = {
    "unknown": "Unknown, so some failures are not assessed. Supply each value, then delete its [[unknown]]",
    "assumption": "Assumed. Check each, then correct the lab file or set `confirmed = true` in its [[assumption]]",
    "note": "Notes",
}
_LISTED: Final = 8
_WIDTH: Final = 116


@dataclass(frozen=True, slots=True)
class Remark:
    """Something to tell the user.

    Attributes:
        kind: An "unknown" or "assumption" becomes a table of that name. A "note" cannot change a verdict.
        text: A sentence without its full stop. The names of the objects that it applies to follow it.
        affects: Values of `model.lab.lab.TOPICS`; empty means every verdict.
        remedy: A sentence that names the key to correct.
    """

    kind: Kind
    text: str
    affects: tuple[str, ...] = ()
    remedy: str = ""


@dataclass(slots=True)
class Draft:
    """The tables of a lab file in order, and the remarks. A remark that is added again collects its subjects."""

    lines: list[str] = field(default_factory=list)
    _remarks: dict[Remark, list[str]] = field(default_factory=dict)

    def remark(self, remark: Remark, subject: str = "") -> None:
        """Record a remark. `subject` names the host, VM or setting that it applies to."""
        subjects = self._remarks.setdefault(remark, [])
        if subject:
            subjects.append(subject)

    def table(self, header: str, values: Mapping[str, Value], comments: Sequence[str] = (), *, on: bool = True) -> None:
        """Append a table, omitting empty strings and lists. If `on` is false, the table is commented out."""
        self.lines += ["", *(line for text in comments for line in _comment(text))]
        self.lines += [line if on else f"# {line}" for line in _table(header, values)]

    def summary(self, kinds: Sequence[Kind] = tuple(_HEADINGS)) -> Iterator[str]:
        """Yield the remarks as wrapped lines under their headings."""
        for kind in kinds:
            if found := self._sentences(kind):
                yield f"{_HEADINGS[kind]}:"
            for _, sentence in found:
                yield from _wrap(sentence, "  - ", "    ")

    def text(self) -> str:
        """Return the lab file. It begins with the notes, the unknowns and the assumptions."""
        lines = [SCHEMA_LINE, "# Written by `hvc import`.", *(f"# {line}" for line in self.summary(["note"]))]
        kinds: dict[Kind, dict[str, Value]] = {"unknown": {}, "assumption": {"confirmed": False}}
        for kind, more in kinds.items():
            for index, (remark, sentence) in enumerate(self._sentences(kind)):
                lines += [""] if index else ["", *_comment(f"{_HEADINGS[kind]}.")]
                lines += _table(f"[[{kind}]]", {"text": sentence, "affects": remark.affects, **more})
        return "\n".join([*lines, *self.lines]) + "\n"

    def _sentences(self, kind: Kind) -> list[tuple[Remark, str]]:
        return [
            (remark, _sentence(remark, subjects)) for remark, subjects in self._remarks.items() if remark.kind == kind
        ]


def _sentence(remark: Remark, subjects: Sequence[str]) -> str:
    more = f" and {len(subjects) - _LISTED:,} more" if len(subjects) > _LISTED else ""
    listed = f": {', '.join(subjects[:_LISTED])}{more}" if subjects else ""
    return escape_controls(" ".join(f"{remark.text}{listed}. {remark.remedy}".splitlines()).strip())


def _table(header: str, values: Mapping[str, Value]) -> list[str]:
    lines = [header]
    for key, value in values.items():
        if value not in ("", [], ()):
            lines.append(escape_controls(format_entry(key, value)))
    return lines


def _comment(text: str) -> list[str]:
    return _wrap(text, "# ", "# ")


def _wrap(text: str, first: str, rest: str) -> list[str]:
    return textwrap.wrap(text, _WIDTH, initial_indent=first, subsequent_indent=rest, break_on_hyphens=False)
