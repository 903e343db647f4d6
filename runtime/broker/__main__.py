"""`hvc --module runtime.broker --port P --name A`: runs the broker of one heartbeat network."""

import argparse
import sys
from collections.abc import Sequence
from pathlib import Path

from runtime.process import logs, loop, parent, ports, ready, termination
from runtime.security import credentials

from .server import Server

BUSY_EXIT_STATUS = 3


def _arguments(arguments: Sequence[str] | None) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="hvc --module runtime.broker",
        description="MQTT 3.1.1 broker: one heartbeat network of a lab",
    )
    parser.add_argument("--bind", default=ports.LOOPBACK, metavar="ADDRESS", help="default: %(default)s")
    parser.add_argument("--port", type=int, required=True, help="port to listen on (0: any; the ready line reports it)")
    parser.add_argument("--name", required=True, help="name of the heartbeat network, such as A")
    parser.add_argument("--cluster", help="cluster name for log lines")
    parser.add_argument("--log-file", type=Path, help="default: standard error")
    parser.add_argument("--log-level", choices=logs.LEVELS, default="info")
    credentials.add_argument(parser)
    ready.add_arguments(parser)
    parent.add_arguments(parser)
    termination.add_argument(parser)
    loop.add_argument(parser)
    return parser.parse_args(arguments)


async def _serve(options: argparse.Namespace) -> int:
    log = logs.configure(f"bus-{options.name}", cluster=options.cluster, file=options.log_file, level=options.log_level)
    stop = loop.install()
    own = credentials.own()
    try:
        server = await Server.listen(
            options.bind, options.port, lambda text, subject: log.info(text, client=subject), own
        )
    except OSError as error:
        reason = ports.busy(options.bind, options.port) if ports.is_busy(error) else error
        log.error("cannot listen", address=options.bind, port=options.port, error=str(reason))
        return BUSY_EXIT_STATUS
    log.info("listening", address=options.bind, port=server.port)
    ready.announce(options.ready_fd, options.ready_file, {"mqtt": server.port})
    if own is None:
        await stop.event.wait()
    else:
        await loop.until_stopped(stop, own.watch(server.close_revoked), "credentials")
    counters = server.broker.counters
    await server.close()
    log.info(
        "stopped",
        reason=stop.reason,
        received=counters.received,
        delivered=counters.delivered,
        dropped=counters.dropped,
    )
    return 0


def main(arguments: Sequence[str] | None = None) -> int:
    """Serve until SIGTERM or SIGINT. Return 0, 2 for bad credentials, or 3 if the address cannot be bound."""
    options = _arguments(arguments)
    parent.tie(options.die_with_parent, options.parent_fd)
    termination.install(options.termination_file)
    credentials.adopt_or_exit(options.credentials, options.bind)
    return loop.run(_serve(options), options.loop)


if __name__ == "__main__":
    sys.exit(main())
