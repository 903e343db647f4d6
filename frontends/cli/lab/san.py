"""`hvc san`: kills and starts the array, and shows what it says of itself.

The rows come from `orchestrator.observe.array_status`.
"""

from __future__ import annotations

import asyncio

import click

from frontends.cli.terminal.options import Choice, lab_options, say
from frontends.cli.terminal.output import FORMS, render
from orchestrator.operate import faults


@click.group()
def san() -> None:
    """Look at the array, kill it or start it."""


@san.command("kill")
@lab_options
def san_kill(choice: Choice) -> None:
    """Kill the array, as a power cut would."""
    say(choice, asyncio.run(faults.kill(choice.driver(), "san")))


@san.command("start")
@lab_options
def san_start(choice: Choice) -> None:
    """Start the array again: blocks are as before, and reservations where whoever registered last asked for APTPL."""
    say(choice, asyncio.run(faults.start(choice.driver(), "san")))


def _command(noun: str, what: str) -> click.Command:
    @click.command(noun, help=f"{what}\n\nExit status 8: the array does not answer.")
    @click.option("-o", "--output", "form", type=click.Choice(FORMS), default="table", show_default=True)
    @lab_options
    def command(form: str, choice: Choice) -> None:
        async def work() -> str:
            from orchestrator.observe import array_status
            from orchestrator.observe.observer import Observer

            async with Observer(choice.driver()) as observer:
                said = await array_status.query(observer)
            kind = array_status.LISTINGS[noun]
            return render(kind.rows(said), kind.columns, kind.wide, form)

        click.echo(asyncio.run(work()))

    return command


san.add_command(_command("targets", "The array's targets, and the portals where initiators reach them."))
san.add_command(
    _command("luns", "The LUNs: size, use, reservation; with -o wide also what was done on each, and who sees it.")
)
san.add_command(
    _command("sessions", "The I_T nexuses that are logged in; with -o wide also what each did, and how long it took.")
)
san.add_command(_command("reservations", "Who is registered where, under which key, and who holds the reservation."))
san.add_command(_command("counters", "What was counted since the array was started: by the array, by LUN, by session."))
