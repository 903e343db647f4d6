"""Serves the array's counters over HTTP in the Prometheus text format (version 0.0.4)."""

from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from typing import Final

from aiohttp import web

from runtime.process import http_server

from .target.counters import Counters

TYPE: Final = "text/plain; version=0.0.4; charset=utf-8"
MAX_CONNECTIONS: Final = 32
Labels = Mapping[str, str]
Source = Callable[[], Iterable[tuple[str, Labels, Counters]]]
"""Yields ("lun" or "session", labels, counters)."""
_COMMANDS: Final = {"read": "reads", "write": "writes", "other": "others"}
_BYTES: Final = {"read": "read_bytes", "write": "written_bytes"}


def _line(name: str, labels: Labels, value: float) -> str:
    inside = ",".join(f'{key}="{_escaped(text)}"' for key, text in labels.items())
    return f"{name}{{{inside}}} {value}"


def _escaped(text: str) -> str:
    return text.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")


def _head(name: str, kind: str, help_text: str) -> list[str]:
    return [f"# HELP {name} {help_text}", f"# TYPE {name} {kind}"]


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
    """Render all metrics. The format requires the samples of each family to be grouped together."""
    rows = list(source())
    lines: list[str] = []
    for scope in ("lun", "session"):
        samples = [(labels, tally) for kind, labels, tally in rows if kind == scope]
        name = f"hvcluster_san_{scope}"
        lines += _head(f"{name}_commands_total", "counter", f"SCSI commands executed, by {scope}.")
        for labels, tally in samples:
            lines += [
                _line(f"{name}_commands_total", {**labels, "command": command}, getattr(tally, field))
                for command, field in _COMMANDS.items()
            ]
        lines += _head(f"{name}_bytes_total", "counter", f"Bytes read and written, by {scope}.")
        for labels, tally in samples:
            lines += [
                _line(f"{name}_bytes_total", {**labels, "command": command}, getattr(tally, field))
                for command, field in _BYTES.items()
            ]
        lines += _head(f"{name}_reservation_conflicts_total", "counter", "Commands rejected by a reservation.")
        lines += [_line(f"{name}_reservation_conflicts_total", labels, tally.conflicts) for labels, tally in samples]
        lines += _head(f"{name}_command_seconds", "histogram", "Time from a command's arrival until it was durable.")
        for labels, tally in samples:
            lines += _histogram(f"{name}_command_seconds", labels, tally)
    return "\n".join(lines) + "\n"


async def serve(source: Source, host: str, port: int) -> tuple[int, Callable[[], Awaitable[None]]]:
    """Serve GET /metrics. Return the port and a function that stops the server. Raises PortBusy."""

    async def handle(_: web.Request) -> web.Response:
        return web.Response(body=text(source).encode(), headers={"Content-Type": TYPE})

    application = web.Application()
    application.router.add_get("/metrics", handle)
    return await http_server.serve(application, host, port, MAX_CONNECTIONS)
