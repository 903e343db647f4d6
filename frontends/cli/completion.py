"""`hvc completion`: print a shell completion script."""

import click
from click.shell_completion import get_completion_class

from model.errors import Exit, Failure

SHELLS = ("bash", "zsh", "fish")


@click.command()
@click.argument("shell", type=click.Choice(SHELLS))
def completion(shell: str) -> None:
    """Print the completion script for SHELL.

    Add one of these lines to the shell's startup file:

    \b
    eval "$(hvc completion bash)"     ~/.bashrc
    eval "$(hvc completion zsh)"      ~/.zshrc
    hvc completion fish | source      ~/.config/fish/config.fish
    """

    from . import cli

    kind = get_completion_class(shell)
    assert kind is not None, "click supports every shell in SHELLS"
    try:
        click.echo(kind(cli, {}, "hvc", "_HVC_COMPLETE").source())
    except RuntimeError as error:
        raise Failure(Exit.FAILED, f"completion for {shell}: {error}", "bash 4.4 or newer is needed") from None
