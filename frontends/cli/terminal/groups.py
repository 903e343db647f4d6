"""Click command groups that suggest similar names and load their subcommands on demand."""

from collections.abc import Callable, Iterable
from typing import Any

import click

from frontends.cli.grammar import GUESSES, KINDS, VERBS, remedy_for_command
from model.formats.suggestions import suggest


class CheckingCommand(click.Command):
    """A command whose options state checks. It refuses a repeated option, whose earlier value click would drop."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        if not ctx.resilient_parsing:
            _, _, given = self.make_parser(ctx).parse_args(list(args))
            for option in given:
                has_one_value = isinstance(option, click.Option) and not (option.multiple or option.is_flag)
                if has_one_value and given.count(option) > 1:
                    raise click.UsageError(f"{option.opts[0]} can be given only once", ctx)
        return super().parse_args(ctx, args)


class SuggestingGroup(click.Group):
    """A group that lists subcommands in the order they were added, and suggests a name for an unknown one."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(self.commands)

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """List the subcommands. Click would truncate long summaries; this method wraps them."""
        commands = (self.get_command(ctx, name) for name in self.list_commands(ctx))
        with formatter.section("Commands"):
            formatter.write_dl(
                [(str(command.name), command.get_short_help_str(limit=200)) for command in commands if command]
            )

    def hint(self, ctx: click.Context, name: str) -> str:
        """Return the remedy for an unknown subcommand."""
        return suggest(name, self.list_commands(ctx)) or f"see `{ctx.command_path} --help`"

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        name = args[0]
        if not ctx.resilient_parsing and not name.startswith("-") and self.get_command(ctx, name) is None:
            raise click.UsageError(self._explain_unknown(ctx, args), ctx)
        guess = " ".join([*_words_of(ctx), *args][:2])
        if not ctx.resilient_parsing and guess in GUESSES:  # such as a command with another tool's option
            raise click.UsageError(f"there is no command {guess!r}; use {GUESSES[guess]}", ctx)
        return super().resolve_command(ctx, args)

    def _explain_unknown(self, ctx: click.Context, args: list[str]) -> str:
        name, path = args[0], _words_of(ctx)
        remedy = remedy_for_command([*path, *args]) or self.hint(ctx, name)
        if self.name not in VERBS:
            return f"there is no command {' '.join([*path, name])!r}; {remedy}"
        if name in KINDS:
            return f"`{self.name}` does not apply to the kind {name!r}; {remedy}"
        return f"there is no kind of object {name!r}; {remedy}"


def _words_of(ctx: click.Context | None) -> list[str]:
    """Return the words between `hvc` and the arguments of the command."""
    if ctx is None or ctx.parent is None:
        return []
    return [*_words_of(ctx.parent), ctx.info_name or ""]


class LazyGroup(SuggestingGroup):
    """A group that calls `load` to import its subcommands when they are first needed."""

    def __init__(self, *args: Any, load: Callable[[], Iterable[click.Command]], **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self._load = load

    def list_commands(self, ctx: click.Context) -> list[str]:
        self._ensure_loaded()
        return super().list_commands(ctx)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        self._ensure_loaded()
        return super().get_command(ctx, cmd_name)

    def _ensure_loaded(self) -> None:
        if not self.commands:
            for command in self._load():
                self.add_command(command)
