"""The WinRM service as a program. `hvc up --winrm` and the compose profile `winrm` start it."""

import argparse
import sys
from pathlib import Path

from model.errors import Exit, Failure
from orchestrator.driver import in_container
from orchestrator.driver.compose import FIRST_WINRM_PORT, WINRM_FOLDER, WINRM_HOST
from orchestrator.driver.driver import Driver
from orchestrator.driver.local import Local
from orchestrator.driver.state import LabDir
from orchestrator.launch.plan import ports_of_other_labs
from runtime.process import logs, loop, parent, ports, ready

from . import service
from .files import Endpoints, WinrmFiles


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="hvc --module frontends.winrm", description="Serve WinRM for each node.")
    lab = parser.add_mutually_exclusive_group(required=True)
    lab.add_argument("--lab", type=Path, metavar="DIRECTORY", help="the directory of a running local lab")
    lab.add_argument("--compose", nargs=2, metavar=("DEFINITION", "PROJECT"), help="run inside a compose project")
    parser.add_argument("--https", action="store_true", help="serve HTTPS instead of HTTP")
    ready.add_arguments(parser)
    parent.add_arguments(parser)
    return parser


def _local_ports(lab: LabDir, nodes: list[str]) -> list[int]:
    """Choose a port for each node. The ports of the last run are kept if possible, so that an inventory stays valid."""
    last, taken = WinrmFiles.of(lab).endpoints(), ports_of_other_labs(lab)
    kept = {node: port for node, port in (last.ports if last else ()) if port not in taken and ports.is_free(port)}
    taken |= set(kept.values())
    spare = (port for port in ports.free(len(nodes) + len(taken)) if port not in taken)
    return [kept.get(node) or next(spare) for node in nodes]


async def _run(options: argparse.Namespace) -> None:
    driver: Driver
    if options.lab is not None:
        lab = LabDir(options.lab)
        driver, files, host = Local(lab), WinrmFiles.of(lab), ports.LOOPBACK
        nodes = [node.name for node in driver.definition.nodes]
        numbers = _local_ports(lab, nodes)
    else:
        driver = in_container.driver(Path(options.compose[0]), options.compose[1])
        files, host = WinrmFiles(Path(WINRM_FOLDER)), WINRM_HOST
        nodes = [node.name for node in driver.definition.nodes]
        numbers = [FIRST_WINRM_PORT + at for at in range(len(nodes))]
    endpoints = Endpoints(tuple(zip(nodes, numbers, strict=True)), options.https)
    work = service.serve(driver, files, host, endpoints, lambda: ready.announce(options.ready_fd, options.ready_file))
    await loop.until_stopped(loop.install(), work, "winrm")


def main() -> int:
    """Run the service until SIGTERM, and return the exit status."""
    options = _parser().parse_args()
    parent.tie(options.die_with_parent, options.parent_fd)
    log = logs.configure("winrm")
    status = Exit.OK
    try:
        loop.run(_run(options), "asyncio")
    except* (Failure, OSError) as errors:
        for error in errors.exceptions:
            log.error(str(error), remedy=error.remedy if isinstance(error, Failure) else "")
        status = Exit.FAILED
    return status


if __name__ == "__main__":
    sys.exit(main())
