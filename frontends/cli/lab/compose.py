"""`hvc compose`: internal commands that the containers of compose.yaml run."""

import asyncio
import os
import time
from pathlib import Path

import click

from frontends.cli.terminal.options import TIME, trust_option
from model.cluster.vocabulary import NodeStatus
from model.errors import Exit, Failure
from model.formats.counts import count
from runtime.process import container_health, loop

from .edits import outdated_compose_file


@click.group(hidden=True)
def compose() -> None:
    """Internal commands for the Docker Compose containers."""


@compose.command()
@click.argument("lab", type=click.Path(path_type=Path))
@click.argument("output", type=click.Path(path_type=Path))
@click.option("--credentials", "root", type=click.Path(path_type=Path), help="Also issue credentials in this folder.")
@click.option("--swarm", is_flag=True, help="For several machines: flush every write.")
@click.option("--parts", envvar="HVC_PARTS", help="What the compose file has services and mounts for.")
@click.option("--switch-ports", "ports", envvar="HVC_PORTS", help="The switches' ports that it publishes.")
@click.option("--regenerate", envvar="HVC_REGENERATE", default="hvc new compose", help="The command that wrote it.")
@click.option("--trusted-lab", envvar="HVC_TRUSTED_LAB", help="The digests of what the user has allowed the lab.")
@trust_option
def definition(
    lab: Path,
    output: Path,
    root: Path | None,
    swarm: bool,
    parts: str | None,
    ports: str | None,
    regenerate: str,
    trusted_lab: str | None,
    trust: bool,
) -> None:
    """Write a lab's cluster definition to OUTPUT, and each service's configuration to processes/ next to it."""
    from orchestrator.launch.compose_file import FORMAT_PART

    from .project_start import ComposeFile, create_project, resume_project

    if output.resolve() == lab.resolve():
        raise Failure(Exit.USAGE, f"{output} is the lab file and would be overwritten", "choose another file name")
    if parts is not None and FORMAT_PART not in parts.split(","):
        raise outdated_compose_file(regenerate)
    file = ComposeFile(lab, parts, ports, regenerate, trust, trusted_lab, swarm)
    if output.exists():
        record = resume_project(file, output, root, os.environ.get("HVC_PROJECT") or "PROJECT")
    else:
        record = create_project(file, output, root)
    cluster = record.cluster
    click.echo(f"{output}: cluster {cluster.name} ({cluster.id}), created with {count(len(cluster.groups), 'VM')}")


@compose.command()
def adopt() -> None:
    """Make the mounted lab file the one that the project belongs to."""
    from orchestrator.driver import project_record
    from orchestrator.launch import project_ownership

    project_ownership.record_inside(project_ownership.MOUNTED_FILE, project_record.DEFINITION.parent)


@compose.command()
@click.argument("definition_file", type=click.Path(path_type=Path))
@click.argument("root", type=click.Path(path_type=Path))
@click.option("--secure", is_flag=True, help="Issue certificates.")
def credentials(definition_file: Path, root: Path, secure: bool) -> None:
    """Issue the credentials of every service in the folder ROOT."""
    from orchestrator.driver import project_record
    from orchestrator.launch import container_configs, container_credentials

    record = project_record.load(definition_file.parent)
    container_credentials.issue(root, record, secure=secure)
    container_configs.make_nested_folders(record)


@compose.command()
@click.option("--definition", "definition_file", type=click.Path(path_type=Path), envvar="HVC_INSIDE", required=True)
@click.option("--timeout", type=TIME, envvar="HVC_TIMEOUT", help="How long to wait, as for `hvc up`.")
def ready(definition_file: Path, timeout: float | None) -> None:
    """Apply the edit that `definition` has accepted, copy the images, and wait until all groups are served."""
    from .project_start import finish_start, take_choices

    request = take_choices(definition_file.parent)
    snapshot = asyncio.run(finish_start(definition_file, request, timeout))
    has_run_before = container_health.exemptions_file(definition_file).exists()
    excluded = [node.id for node in snapshot.nodes if node.outside or node.status is NodeStatus.QUARANTINED]
    container_health.exempt(definition_file, [*excluded, *snapshot.wiped_hosts])
    if has_run_before:  # Docker may still show a node as unhealthy, and `up --wait` would fail at once
        time.sleep(container_health.NOTICED_S)
    click.echo(f"{snapshot.definition.name} is up")


@compose.command("engine-proxy")
@click.argument("project")
@click.argument("ready_file", type=click.Path(path_type=Path))
def engine_proxy(project: str, ready_file: Path) -> None:
    """Let the console control only the containers of PROJECT. Creates READY_FILE once the proxy is ready."""

    from orchestrator.driver import engine
    from orchestrator.driver.engine_proxy import EngineProxy

    async def serve() -> None:
        if engine.accepts_connections(engine.SOCKET):
            proxy = EngineProxy(engine.Engine(), project, engine.LAB_NETWORKS)
            await proxy.serve(Path(engine.PROXY_SOCKET), ready_file.touch)
        else:  # keep running: `docker compose up --wait` fails if a service exits
            click.echo("there is no Docker socket; the console cannot kill, freeze or start containers")
            ready_file.touch()
            await asyncio.Event().wait()

    async def until_stopped() -> None:
        await loop.until_stopped(loop.install(), serve(), "engine proxy")

    asyncio.run(until_stopped())
