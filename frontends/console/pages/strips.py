"""A strip for each VM and role, with a mark for each request of its client."""

import time
from html import escape
from typing import Final

from nicegui import ui

from frontends.console.pages.widgets import card
from frontends.console.state.clients import WINDOW_S, LiveClient, LiveClients
from frontends.console.state.clock import ZONE, time_of_day
from model.formats.wording import format_seconds

LEGEND: Final = "Each mark is a disk read; tall red ones failed. A gap lasts from one reply to the next."
REFRESH_S: Final = 1.0
MIN_SPAN_S: Final = 10.0
WIDTH: Final = 1200
"""The width of a strip, in SVG units."""


class ClientStrips:
    """A card with at most `limit` strips. Those with a gap come first."""

    def __init__(self, clients: LiveClients, limit: int | None = None) -> None:
        self._clients = clients
        self._limit = limit
        with card("Client requests", LEGEND) as self.card:
            self._strips = ui.html(sanitize=False).classes("strips")
            self._more = ui.link(target="/chaos")
            ui.timer(REFRESH_S, self._update)
        self._update()

    def _update(self) -> None:
        clients = sorted(self._clients.show(), key=_urgency)
        shown = clients[: self._limit]
        self._more.set_visibility(len(shown) < len(clients))
        failing = sum(bool(client.stats.error) for client in clients)
        self._more.set_text(f"All {len(clients):,} clients ({failing:,} not served)")
        now_s = time.monotonic()
        oldest_s = min((client.requests[0].at_s for client in shown if client.requests), default=now_s)
        span_s = min(WINDOW_S, max(MIN_SPAN_S, now_s - oldest_s))
        strips = "".join(_strip_html(client, now_s, span_s) for client in shown)
        strips = strips or '<div class="strip dim"><span></span><span>No VM or role has a client yet.</span></div>'
        ticks = "".join(f"<span>{_time(now_s - span_s * part)}</span>" for part in (1, 0.5, 0))
        note = f"{ZONE}; at most one read every {format_seconds(self._clients.interval_s)}"
        axis = f'<div class="strip dim"><span></span><span class="axis">{ticks}</span><small>{note}</small></div>'
        self._strips.set_content(axis + strips)


def _urgency(client: LiveClient) -> tuple[int, float]:
    """Return a key that sorts unserved groups first, then the latest gaps, and groups that were turned off last."""
    stats = client.stats
    if stats.error:
        return (0 if client.is_wanted else 2), 0.0
    return 1, -stats.gaps[-1].end_s if stats.gaps else 0.0


def _time(monotonic_s: float) -> str:
    return time_of_day(int((time.time() - time.monotonic() + monotonic_s) * 1e6))


def _strip_html(client: LiveClient, now_s: float, span_s: float) -> str:
    """Return a client's name, its requests and gaps of the `span_s` before `now_s`, and its state in words."""

    def x(at_s: float) -> int:
        return max(-WIDTH, round(WIDTH * (1 - (now_s - at_s) / span_s)))

    shapes = ""
    for gap in client.stats.all_gaps:
        shapes += f'<rect x="{x(gap.begin_s)}" width="{x(gap.end_s) - x(gap.begin_s)}" height="16"/>'
    replies = "".join(f"M{x(request.at_s)} 4v8" for request in client.requests if not request.error)
    failures = "".join(f"M{x(request.at_s)} 0v16" for request in client.requests if request.error)
    shapes += f'<path class="good" d="{replies}"/><path class="bad" d="{failures}"/>'
    chart = f'<svg viewBox="0 0 {WIDTH} 16" preserveAspectRatio="none" aria-hidden="true">{shapes}</svg>'
    tone, text = _state(client)
    state = f'<span class="{tone}" title="{escape(client.stats.error)}">{text}</span>'
    return f'<div class="strip"><b>{escape(client.title)}</b>{chart}{state}</div>'


def _state(client: LiveClient) -> tuple[str, str]:
    """Return the tone and the text of a client's state."""
    stats = client.stats
    served = "Served" if client.reaches_guest else "Its host replies (no readiness probe)"
    if not client.requests:
        return "dim", "Not checked yet"
    gaps = stats.joined_gaps()
    if not gaps:
        return "dim", f"{served}; no gap seen"
    gap = gaps[-1]
    began_earlier = stats.first_s is None or gap.begin_s < stats.first_s
    length = format_seconds(gap.seconds)
    extent = f"at least {length}" if began_earlier else f"up to {length} from {_time(gap.begin_s)}"
    if stats.open_gap is None:
        return "wait", f"{served}; <b>{'latest ' if len(gaps) > 1 else ''}gap of {extent}</b>"
    if client.is_wanted:
        last = "" if stats.last_s is None else f"; last reply at {_time(stats.last_s)}"
        return "bad", f"<b>Not served</b>{last}"
    return "dim", "Offline"
