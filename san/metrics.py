"""Serves the array's numbers over HTTP, as text that Prometheus reads (exposition format 0.0.4).

Nothing is counted here: the numbers come from `target/counters.py`.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from typing import Final

from aiohttp import web

from runtime.process import http_server

from .target.counters import Counters

TYPE: Final = "text/plain; version=0.0.4; charset=utf-8"
MAX_CONNECTIONS: Final = 32
Labels = Mapping[str, str]
Source = Callable[[], Iterable[tuple[str, Labels, Counters]]]
"""What there is to tell: "lun" or "session", the labels that name it, its numbers."""
_COMMANDS: Final = {"read": "reads", "write": "writes", "other": "others"}
_BYTES: Final = {"read": "read_bytes", "write": "written_bytes"}


def _line(name: str, labels: Labels, value: float) -> str:
    inside = ",".join(f'{key}="{_escaped(text)}"' for key, text in labels.items())
    return f"{name}{{{inside}}} {value}"


def _escaped(text: str) -> str:
    return text.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")


def _head(name: str, kind: str, words: str) -> list[str]:
    return [f"# HELP {name} {words}", f"# TYPE {name} {kind}"]


def _histogram(name: str, labels: Labels, tally: Counters) -> Iterator[str]:
    total = 0
    for power, count in enumerate(tally.took[:-1]):
        total += count
        yield _line(f"{name}_bucket", {**labels, "le": str((1 << power) / 1_000_000)}, total)
    total += tally.took[-1]
    yield _line(f"{name}_bucket", {**labels, "le": "+Inf"}, total)
    yield _line(f"{name}_sum", labels, tally.spent_us / 1_000_000)
    yield _line(f"{name}_count", labels, total)


def text(source: Source) -> str:
    """Every family once, with all its samples behind it, as the format wants it."""
    rows = list(source())
    lines: list[str] = []
    for what in ("lun", "session"):
        mine = [(labels, tally) for kind, labels, tally in rows if kind == what]
        name = f"hvcluster_san_{what}"
        lines += _head(f"{name}_commands_total", "counter", f"SCSI commands executed, by {what}.")
        for labels, tally in mine:
            lines += [
                _line(f"{name}_commands_total", {**labels, "command": word}, getattr(tally, field))
                for word, field in _COMMANDS.items()
            ]
        lines += _head(f"{name}_bytes_total", "counter", f"Bytes read and written, by {what}.")
        for labels, tally in mine:
            lines += [
                _line(f"{name}_bytes_total", {**labels, "command": word}, getattr(tally, field))
                for word, field in _BYTES.items()
            ]
        lines += _head(f"{name}_reservation_conflicts_total", "counter", "Commands that a reservation forbade.")
        lines += [_line(f"{name}_reservation_conflicts_total", labels, tally.conflicts) for labels, tally in mine]
        lines += _head(f"{name}_command_seconds", "histogram", "From a command's arrival until it was durable.")
        for labels, tally in mine:
            lines += _histogram(f"{name}_command_seconds", labels, tally)
    return "\n".join(lines) + "\n"


async def serve(source: Source, host: str, port: int) -> tuple[int, Callable[[], Awaitable[None]]]:
    """Answer GET /metrics; returns the port and what ends it. Raises PortBusy."""

    async def answer(_: web.Request) -> web.Response:
        return web.Response(body=text(source).encode(), headers={"Content-Type": TYPE})

    application = web.Application()
    application.router.add_get("/metrics", answer)
    return await http_server.serve(application, host, port, MAX_CONNECTIONS)
