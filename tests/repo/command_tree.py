"""The commands of `hvc`, for the tests of its grammar."""

from collections.abc import Iterator
from functools import cache

import click

from frontends.cli import cli


@cache
def commands() -> dict[str, click.Command]:
    """Return every command and group by its words, such as "get vm". `hvc` itself is ""."""
    return dict(_walk("", cli))


def _walk(path: str, command: click.Command) -> Iterator[tuple[str, click.Command]]:
    yield path, command
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            child = command.get_command(context, name)
            assert child is not None
            yield from _walk(f"{path} {name}".lstrip(), child)


def options_of(command: click.Command) -> dict[str, click.Option]:
    """Return a command's options by each of their names."""
    found: dict[str, click.Option] = {}
    for option in command.params:
        if isinstance(option, click.Option):
            found |= dict.fromkeys([*option.opts, *option.secondary_opts], option)
    return found
