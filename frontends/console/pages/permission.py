"""Keeps a read-only visitor from acting on the lab, on lessons, and on the simulations that all visitors share."""

import contextlib
from collections.abc import Callable, Coroutine
from inspect import isawaitable
from typing import Final

from nicegui import ui

from frontends.api import login
from runtime.security.access import AccessRole
from runtime.security.credentials import matches

REASON: Final = "Not available with read-only access."
TIMEOUT_S: Final = 30.0
_VERIFIED: Final = "presented the owner's token"


def _caller() -> login.ApiCaller:
    return login.caller_of(ui.context.client.request)


def is_read_only() -> bool:
    """Return True unless the visitor logged in as the owner. This decides what a page shows; see `permits`."""
    return _caller().login is not AccessRole.OWNER


async def permits(action: str) -> bool:
    """Return True if the visitor's browser has the owner's token. Otherwise log the refusal and show it.

    The cookie is not enough, because other ports of this host receive it too.
    """
    caller, client = _caller(), ui.context.client
    if caller.login is AccessRole.OWNER and not client.storage.get(_VERIFIED):
        with contextlib.suppress(TimeoutError):
            token = await client.run_javascript(login.STORED_TOKEN, timeout=TIMEOUT_S)
            client.storage[_VERIFIED] = matches(str(token), caller.access.owner)
    if client.storage.get(_VERIFIED):
        return True
    caller.log_refusal(action, login.READ_ONLY)
    with client.layout:
        ui.notify(f"Refused: {login.READ_ONLY}; {caller.remedy}.", type="negative")
    return False


def owner_only(action: str, handler: Callable[[], object]) -> Callable[[], Coroutine[None, None, None]]:
    """Return an event handler that calls `handler` if `permits` allows it. `action` describes it in the log."""

    async def checked() -> None:
        if await permits(action) and isawaitable(result := handler()):
            await result

    return checked


def enable(control: ui.button | ui.menu_item, possible: bool = True) -> None:
    """Enable the control of an action if the action is possible and the visitor is the owner.

    For other visitors it is disabled only in the browser. NiceGUI would drop a forged event without logging it.
    """
    if not is_read_only():
        control.set_enabled(possible)
    elif not control.props.get("disable"):
        control.props.update(disable=True, title=REASON)


def notice() -> None:
    """Tell a read-only visitor why actions are disabled."""
    if is_read_only():
        with ui.element("div").classes("banner plain").props('role=note aria-label="Read-only"'):
            command = _caller().access.link_command
            text = "<b>Read-only.</b> To inject faults, run lessons or start simulations, open the owner's link from"
            ui.html(f"{text} <code>{command}</code>.", sanitize=False)
