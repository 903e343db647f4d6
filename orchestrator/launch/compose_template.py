"""Render the Jinja templates of compose files, so that no value can become YAML syntax or a variable of Compose.

Each `{{ expression }}` is written as a number or as one whole quoted string, unless it ends with one of these filters:

- `interpolated`: a quoted string in which Compose substitutes variables. Pass any foreign part through `literal`.
- `comment`: text in a comment.
- `safe`: the output of a macro, whose values are quoted already.
"""

from pathlib import Path

import jinja2

from model.formats.yaml_writer import quoted


class _Rendered(str):
    """Text that is written as it is. The result of any operation on it is a plain string again."""

    __slots__ = ()


def render_template(name: str, **values: object) -> str:
    """Return the text of a template in `templates/`."""
    environment = jinja2.Environment(
        loader=jinja2.FileSystemLoader(Path(__file__).with_name("templates")),
        undefined=jinja2.StrictUndefined,
        trim_blocks=True,
        finalize=_scalar,
    )
    environment.filters.update(interpolated=_interpolated, literal=_literal, comment=_comment, safe=_Rendered)
    return environment.get_template(name).render(values)


def _scalar(value: object) -> object:
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, int | _Rendered):
        return value
    return quoted(_literal(str(value)))


def _literal(text: str) -> str:
    return text.replace("$", "$$")


def _interpolated(text: str) -> _Rendered:
    return _Rendered(quoted(text))


def _comment(text: str) -> _Rendered:
    """Escape text with a line break, which would end the comment."""
    return _Rendered(text if text.isprintable() else quoted(text))
