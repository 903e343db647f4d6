"""Renders the command-line reference as Markdown, from the click commands."""

import inspect
from collections.abc import Iterator

import click

from frontends.cli import EPILOG, SECTIONS, UNLISTED, cli, command_of, load

SHARED_OPTIONS = ("--lab", "--state", "--compose", "--project")
"""Options of most commands. They are described once."""


def sections() -> dict[str, list[click.Command]]:
    """Return the top-level commands by heading. Each has its own page."""
    listed = {heading: [*map(load, sources)] for heading, sources in SECTIONS.items()}
    other = [command for command in (*map(load, UNLISTED), *cli.commands.values()) if not command.hidden]
    return {**listed, "Other": other}


def render_index() -> str:
    """Return the page that lists the commands and their shared options."""
    shared = [option for option in command_of(["status"]).params if option.opts[-1] in SHARED_OPTIONS]
    lines = ["# Command line", "", *_paragraphs(EPILOG)]
    lines += ["## Shared options", "", "Commands that act on a lab also take these options:", ""]
    lines += _options(shared, click.Context(cli, info_name="hvc"))
    for heading, commands in sections().items():
        lines += [f"## {heading}", ""]
        for command in commands:
            lines.append(f"- [hvc {command.name}](cli/{command.name}.md): {command.get_short_help_str(limit=200)}")
        lines.append("")
    return "\n".join(lines)


def render_command(command: click.Command) -> str:
    """Return the page of a top-level command, with its subcommands."""
    context = click.Context(command, parent=click.Context(cli, info_name="hvc"), info_name=command.name)
    footer = "[Command line](../cli.md) has the exit statuses, and the options that select a lab."
    return "\n".join([*_command(context, {}), footer])


def _command(context: click.Context, described: dict[tuple[str, ...], str]) -> Iterator[str]:
    """Yield the section of a command and its subcommands. `described` maps options to a sibling with them."""
    command, path = context.command, f"hvc {' '.join(_names(context))}"
    yield from (f"{'#' * len(_names(context))} {path}", "")
    yield from _paragraphs(command.help or "")
    if isinstance(command, click.Group):
        siblings: dict[tuple[str, ...], str] = {}
        for name in command.list_commands(context):
            if (child := command.get_command(context, name)) and not child.hidden:
                yield from _command(click.Context(child, parent=context, info_name=name), siblings)
        return
    if arguments := command.collect_usage_pieces(context)[1:]:
        yield from (f"Usage: `{path} {' '.join(arguments)}`", "")
    options = tuple(_options([param for param in command.params if param.opts[-1] not in SHARED_OPTIONS], context))
    if options in described:
        yield from (f"Options: as for `{described[options]}`.", "")
    elif options:
        described[options] = path
        yield from options
    yield from _paragraphs(command.epilog or "")


def _names(context: click.Context) -> list[str]:
    return [*_names(context.parent), context.info_name or ""] if context.parent else []


def _options(parameters: list[click.Parameter], context: click.Context) -> list[str]:
    records = [parameter.get_help_record(context) for parameter in parameters if isinstance(parameter, click.Option)]
    items = [f"- `{record[0]}`: {' '.join(record[1].split())}" for record in records if record]
    return [*items, ""] if items else []


def _paragraphs(text: str) -> Iterator[str]:
    """Convert click's help text to Markdown. A paragraph that starts with a backspace character is preformatted."""
    for paragraph in filter(None, inspect.cleandoc(text).strip("\n").split("\n\n")):
        if paragraph.startswith("\b"):
            yield from ("```text", paragraph.lstrip("\b\n"), "```", "")
        else:
            yield from (paragraph, "")
