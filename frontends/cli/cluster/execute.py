"""`hvc exec`: run a command in the guest of a real VM."""

import asyncio
import sys

import click

from frontends.cli.terminal import complete
from frontends.cli.terminal.options import LabSelector, current_driver, lab_options
from model.errors import Exit, Failure
from orchestrator import safe_output


@click.command("exec")
@click.argument("vm", shell_complete=complete.groups)
@click.argument("command", nargs=-1, required=True)
@click.option("--no-input", is_flag=True, help="Do not read standard input.")
@lab_options
def exec_(vm: str, command: tuple[str, ...], no_input: bool, selector: LabSelector) -> int:
    """Run a command in a VM whose image is from `hvc vhd build`.

    The command runs as root, in the application's folder and with its environment. BusyBox's commands stand in for
    those that the image lacks. Unless standard input is a terminal, it is read to its end first (up to 3 MiB). The
    output follows when the command has ended, so redirect that of a process that it leaves in the background. It
    may have 16 MiB, and needs several times its size of the guest's memory. For an interactive shell, use
    `hvc connect`. A terminal gets control characters as escapes; a file or a pipe gets the exact bytes.

    Exit status: that of the command. If hvc itself fails, its message begins with "hvc:".

    \b
    hvc exec DB -- ps
    hvc exec DB -- sh -c 'cat > /etc/app.conf' < app.conf
    hvc exec DB -- cat /var/log/app.log > app.log
    """
    from orchestrator.observe.observer import Observer
    from orchestrator.operate.vms.guest_commands import MAX_INPUT_BYTES, GuestCommandResult, run_in_guest

    driver = current_driver(selector)
    has_input = not no_input and sys.stdin is not None and not sys.stdin.isatty()
    given = sys.stdin.buffer.read(MAX_INPUT_BYTES + 1) if has_input else b""

    async def work() -> GuestCommandResult:
        async with Observer(driver) as observer:
            return await run_in_guest(observer, vm, command, given)

    result = asyncio.run(work())
    safe_output.echo_bytes(result.output)
    safe_output.echo_bytes(result.errors, err=True)
    if result.truncated:
        raise Failure(Exit.FAILED, "the output was cut off after 16 MiB", "write it to a file, and read that in parts")
    return result.status
