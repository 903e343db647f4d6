"""Create, read and check lab files: `hvc new` and `hvc check`."""

import contextlib
import difflib
import json
import os
import shutil
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from frontends.cli import windows
from frontends.cli.terminal.examples import EXAMPLES, FileOrExample
from frontends.cli.terminal.groups import SuggestingGroup
from frontends.cli.terminal.new_file import write_new
from frontends.cli.terminal.options import json_option, project_option, trust_option
from model.cluster.definition import COMPUTER_NAME, MAX_VMS
from model.cluster.vocabulary import MAX_NODES
from model.cluster.votes import majority
from model.errors import Exit, Failure
from model.formats.counts import count
from model.lab.lab import Lab, votes_at_start
from model.lab.names import unportable_names
from model.lab.schema import SCHEMA_FILE, render_json_schema
from model.lab.template import render, render_sized
from orchestrator.trust import TrustRequest, is_allowed, require

from .host_access import lab_request, scenario_request

if TYPE_CHECKING:
    from model.lab.scenario_file import Scenario

DEFAULT_LAB = "lab.toml"

other_lab_option = click.option(
    "--lab-file",
    type=FileOrExample("labs"),
    metavar="FILE",
    help="Use this lab file instead of the scenarios' own labs.",
)


@click.group(cls=SuggestingGroup)
def new() -> None:
    """Write a starter lab file, examples or other helper files."""


@new.command("lab")
@click.argument("file", type=click.Path(path_type=Path), default=DEFAULT_LAB)
@click.option("--name", default="HVCLUSTER", show_default=True, help="The cluster's name.")
@click.option("--nodes", type=click.IntRange(1, MAX_NODES), metavar="N", help="Number of nodes. Default: 3.")
@click.option("--vms", type=click.IntRange(0, MAX_VMS), metavar="N", help="Number of VMs. Default: 1.")
@click.option("--sites", type=click.IntRange(1, MAX_NODES), metavar="N", help="Number of sites. Default: 1.")
@click.option("--force", is_flag=True, help="Replace an existing file.")
def new_lab(file: Path, name: str, nodes: int | None, vms: int | None, sites: int | None, force: bool) -> None:
    """Write a commented lab file with three nodes, a disk witness and one VM.

    With --nodes, --vms or --sites, the lab uses Windows Server 2022 and stores its VMs on shared volumes. The command
    also writes lab.schema.json next to the file, if it is missing, so that editors can complete the keys.

    \b
    hvc new lab                       writes lab.toml
    hvc new lab big.toml --name BIG
    hvc new lab --nodes 4 --vms 30 --sites 2
    """
    if not COMPUTER_NAME.fullmatch(name):
        raise Failure(
            Exit.USAGE,
            f"{name!r} is not a valid cluster name",
            "use a letter, then up to 14 letters, digits or hyphens",
        )
    if nodes is None and vms is None and sites is None:
        text = render(name, str(file))
    else:
        nodes, sites = nodes or 3, sites or 1
        if sites > nodes:
            raise Failure(Exit.USAGE, f"{count(nodes, 'node')} cannot fill {sites} sites", "increase --nodes")
        text = render_sized(name, str(file), nodes=nodes, vms=1 if vms is None else vms, sites=sites)
    write_new(file, text, force=force)
    write_schema_beside(file)
    if windows.IS_WINDOWS:
        click.echo(f"wrote {file}; assess it with: hvc assess {file}")
    else:
        click.echo(f"wrote {file}; start the lab with: hvc up{'' if str(file) == DEFAULT_LAB else f' {file}'}")


@new.command("compose")
@click.argument("file", type=FileOrExample("labs"), default=DEFAULT_LAB)
@click.option(
    "--destination",
    "output",
    type=click.Path(path_type=Path),
    help="The file to write. Default: compose.yaml, or stack.yaml for --swarm.",
)
@click.option("--swarm", is_flag=True, help="Write a stack for a Docker swarm of several machines.")
@project_option
@click.option(
    "--port-offset",
    type=click.IntRange(0, 40_000),
    metavar="N",
    help="Add N to the published ports. Default: the lowest multiple of 100 at which they are free now.",
)
@click.option("--monitoring", is_flag=True, help="Add Prometheus and Grafana, with their files in watch/ next to FILE.")
@click.option("--force", is_flag=True, help="Replace an existing file.")
@trust_option
def new_compose(
    file: Path,
    output: Path | None,
    swarm: bool,
    project: str,
    port_offset: int | None,
    monitoring: bool,
    force: bool,
    trust: bool,
) -> None:
    """Write the Docker Compose file of a lab, with the console and a published port for each VM.

    FILE is a lab file (default: lab.toml), or the name of an example, which is copied. The containers read it when they
    start. Write the compose file again if the nodes or the files that the lab names change, or to publish a new VM.

    \b
    hvc new compose two-sites && hvc new image && docker compose up --wait
    hvc new compose lab.toml --swarm
    """
    windows.refuse("`hvc new compose`")
    from orchestrator.launch import compose_file, compose_folder, container_ports

    from . import containers

    if swarm and monitoring:
        raise Failure(Exit.USAGE, "a stack has no console for Prometheus to read", "omit --monitoring")
    output = output or Path("stack.yaml" if swarm else "compose.yaml")
    file = containers.own_copy(file, output.parent)
    lab = read_trusted_lab(file, consent=trust)
    if port_offset is None:
        with contextlib.ExitStack() as reservations:
            port_offset = 0 if swarm else compose_file.free_offset(lab, reservations)
    earlier = compose_folder.options_in(output, file)  # the VMs of a running project keep their ports
    options = compose_file.ComposeOptions(
        ports=container_ports.published(lab, {} if earlier is None else earlier.ports, all_vms=True),
        lab_file=file,
        output=output,
        project=project,
        port_offset=port_offset,
        swarm=swarm,
        monitoring=monitoring,
        witness=earlier is not None and earlier.witness,  # an operator may have put a witness there
        trusted_lab=containers.trusted_accesses(lab),
    )
    containers.write_file(lab, options, force=force)
    click.echo(f"wrote {output}; build the image once with: hvc new image{' --qemu' if lab.real_vms else ''}")
    click.echo(
        "the file's header shows how to deploy it" if swarm else f"then run: docker compose -f {output} up --wait"
    )
    containers.print_differences(lab)


@new.command("image")
@click.option("--qemu", is_flag=True, help="Include QEMU, for VMs with an image.")
def new_image(qemu: bool) -> None:
    """Build the container image from this installation of hvcluster.

    Its name is hvcluster:latest, hvcluster:qemu with --qemu, or the value of HVC_IMAGE. Behind a mirror or proxy, set
    PIP_INDEX_URL, PIP_TRUSTED_HOST or PYTHON_IMAGE (the base image).
    """
    windows.refuse("`hvc new image`")
    from orchestrator.launch import container_image

    tag = os.environ.get(container_image.VARIABLE) or container_image.default_tag(qemu=qemu)
    container_image.build(tag, qemu=qemu)
    click.echo(f"built {tag}")


@new.command("schema")
@click.argument("file", type=click.Path(path_type=Path, allow_dash=True), default=SCHEMA_FILE)
@click.option("--force", is_flag=True, help="Replace an existing file.")
def new_schema(file: Path, force: bool) -> None:
    """Write the JSON Schema of lab files to FILE (default: lab.schema.json).

    An editor with TOML support uses the schema if a lab file starts with the line `#:schema ./lab.schema.json`.

    \b
    hvc new schema
    hvc new schema -      print the schema instead
    """
    if str(file) == "-":
        click.echo(render_json_schema(), nl=False)
    else:
        write_new(file, render_json_schema(), force=force)
        click.echo(f"wrote {file}")


def write_schema_beside(file: Path) -> None:
    """Write the JSON Schema that a generated lab file refers to, unless it exists or `file` is a device."""
    if file.is_file() and not file.is_symlink():
        with contextlib.suppress(Failure):
            write_new(file.with_name(SCHEMA_FILE), render_json_schema(), force=False)


@new.command("examples")
@click.argument("directory", type=click.Path(path_type=Path), default="examples")
def new_examples(directory: Path) -> None:
    """Copy the example labs, scenarios and failure rates to a new DIRECTORY (default: examples).

    You can also use an example by name, without copying it:

    \b
    hvc up two-sites
    hvc sim run node-killed
    hvc assess contoso
    """
    try:
        shutil.copytree(EXAMPLES, directory, copy_function=shutil.copyfile)
    except FileExistsError:
        raise Failure(
            Exit.REFUSED, f"{directory} already exists", "choose another: `hvc new examples DIRECTORY`"
        ) from None
    for folder in sorted(path for path in directory.iterdir() if path.is_dir()):
        click.echo(f"{folder}: {count(sum(path.is_file() for path in folder.rglob('*')), 'file')}")


@new.command("export-script")
@click.argument("file", type=click.Path(path_type=Path), default="Export-HvCluster.ps1")
@click.option("--force", is_flag=True, help="Replace an existing file.")
def new_export_script(file: Path, force: bool) -> None:
    """Write the read-only PowerShell script that exports a real cluster for `hvc import`.

    Run it as an administrator on a node of the cluster, or on a workstation with -Cluster NAME. It writes cluster.json.
    """
    from analysis.importer.export_file import SCRIPT

    write_new(file, SCRIPT.read_text(encoding="ascii"), force=force)
    click.echo(f"wrote {file}; run it on a cluster node, copy cluster.json here, then run: hvc import cluster.json")


@click.command()
@click.argument("file", type=FileOrExample("labs", "scenarios"), default=DEFAULT_LAB)
@json_option
def check(file: Path, as_json: bool) -> None:
    """Check a lab or scenario file without starting it.

    Each problem is reported with its line number and a remedy. The output also lists any commands, external paths and
    external addresses in the file, and the compose file, override and .env that `hvc up --compose` would take from this
    folder or the file's. These are allowed only once you pass --trust.

    Exits with status 6 if the file is invalid. --json then prints its problems.
    """
    try:
        scenario = _read_if_scenario(file)
        lab = scenario.lab if scenario else read_lab(file)
    except Failure as error:
        if as_json and error.status is Exit.LAB_INVALID:
            click.echo(json.dumps({"file": str(file), "valid": False, "problems": _problems_json(error)}, indent=2))
        raise
    requests = (
        [scenario_request(file, scenario)] if scenario else [lab_request(file, lab), *_compose_requests(file, lab)]
    )
    if as_json:
        click.echo(json.dumps({"file": str(file), "valid": True, "problems": [], **_lab_json(lab, requests)}, indent=2))
        return
    _print_summary(file, lab)
    for note in _notes(lab):
        click.echo(f"  note: {note}")
    print_guest_clusters(lab)
    for request in requests:
        _print_request(request)


def _problems_json(error: Failure) -> list[dict[str, object]]:
    from model.lab.lab_file import LabInvalid

    if not isinstance(error.__cause__, LabInvalid):
        return [{"line": None, "text": error.text, "remedy": error.remedy}]
    return [{"line": found.line, "text": found.text, "remedy": found.remedy} for found in error.__cause__.problems]


def _lab_json(lab: Lab, requests: Iterable[TrustRequest]) -> dict[str, object]:
    from model.lab import guest_clusters

    votes, _ = votes_at_start(lab)
    return {
        "name": lab.name,
        "nodes": [node.name for node in lab.nodes],
        "vms": [vm.name for vm in lab.vms],
        "roles": [role.name for role in lab.roles],
        "guest_clusters": [nested.name for nested in lab.nested],
        "quorum": None if lab.bare else {"votes": votes, "needed": majority(votes)},
        "notes": [*_notes(lab), *guest_clusters.warnings(lab)],
        "trust": [
            {"file": request.file, "trusted": is_allowed(request), "accesses": [*map(str, request.accesses)]}
            for request in requests
            if request.accesses
        ],
    }


def _print_summary(file: Path, lab: Lab) -> None:
    votes, witness = votes_at_start(lab)
    file_witness_kind = lab.file_witness
    witness_mode = "" if lab.witness_lun is None else "AndDisk"
    if file_witness_kind is not None:
        witness_mode = f"And{''.join(word.capitalize() for word in file_witness_kind.value.split('-'))}"
    quorum = f"{majority(votes)} of {votes} votes needed, Node{witness_mode}Majority"
    if lab.witness_lun is not None:
        quorum += f", witness LUN {lab.witness_lun} (vote {witness})"
    elif file_witness_kind is not None:
        quorum += f", {file_witness_kind.value} witness (vote {witness})"
    if lab.bare:
        click.echo(f"{file}: valid; lab {lab.name}, {count(len(lab.nodes), 'bare host')}, {format_contents(lab)}")
    else:
        click.echo(f"{file}: valid; cluster {lab.name}, {count(len(lab.nodes), 'node')}, {format_contents(lab)}")
        click.echo(f"  {quorum}")


def _print_request(request: TrustRequest) -> None:
    if request.accesses:
        verdict = "is trusted;" if is_allowed(request) else "needs --trust, because"
        click.echo(f"  {Path(request.file).name} {verdict} it uses commands, paths or addresses outside the lab:")
        for access in request.accesses:
            click.echo(f"    {access}")


def _compose_requests(file: Path, lab: Lab) -> list[TrustRequest]:
    """Return what `hvc up --compose` would still ask for in the working folder and in that of the lab file."""
    if windows.IS_WINDOWS:
        return []
    requests = []
    for folder in sorted({Path.cwd(), file.parent.resolve()}):
        if any(folder.glob("compose*.yaml")) or (folder / ".env").exists():
            from orchestrator.launch import compose_folder  # slow to import

            compose_file, _ = compose_folder.choose(folder, lab, file, os.environ.get("HVC_PROJECT", ""))
            requests += compose_folder.trust_requests(compose_file, lab, file)
    return [request for request in requests if not is_allowed(request)]


def _notes(lab: Lab) -> Iterator[str]:
    from model.values import replace
    from model.vms import real_settings

    if server := lab.witness_server:
        yield f"the witness share is on {server}, which is part of this cluster and fails with it"
    if names := unportable_names(lab):
        yield f"it can be assessed and simulated, but not started, because of the name {names[0]}"
    for vm in lab.real_vms:
        try:
            real_settings.check(replace(vm.role, vm=replace(vm.role.vm, setup=vm.setup)))
        except Failure as error:
            yield f"it can be assessed and simulated, but not started: {error.text}; {error.remedy}"
    if lab.real_vms:
        yield "images and ISOs were not opened; `hvc up` checks that they can boot with these settings"


def _read_if_scenario(file: Path) -> Scenario | None:
    """Read a scenario file, or return None for any other file. Raises Failure for an invalid scenario."""
    from model.formats.toml_reader import TomlSyntaxError, parse_toml

    try:
        _, document = parse_toml(file.read_bytes())
    except OSError, TomlSyntaxError:
        return None
    if "cluster" in document or not document.keys() & {"why", "step", "lab"}:
        return None
    return read_scenario(file)


def scenario_files(paths: Iterable[Path]) -> list[Path]:
    """Replace each folder with the TOML files in and below it. Raises Failure if a folder has none."""
    files: list[Path] = []
    for path in paths:
        found = sorted(path.rglob("*.toml"), key=lambda file: file.parts) if path.is_dir() else [path]
        if not found:
            raise Failure(Exit.NOT_FOUND, f"there is no .toml file in {path}", "`hvc new examples` writes scenarios")
        files += found
    return files


def read_scenario(file: Path, lab: Lab | None = None) -> Scenario:
    """Read a scenario file; `lab` replaces its own lab. Raises Failure if it is missing or invalid."""
    from model.lab.scenario_file import parse
    from model.scenario.scenario import ScenarioError

    if file.is_dir():
        remedy = f"specify the files in it: {file / '*.toml'}"
        raise Failure(Exit.NOT_FOUND, f"{file} is a directory, not a scenario file", remedy)
    try:
        return parse(str(file), file.read_bytes(), lab)
    except FileNotFoundError:
        from model.formats.suggestions import suggest

        names = [path.stem for path in (EXAMPLES / "scenarios").glob("*.toml")]
        remedy = suggest(str(file), names) or "`hvc new examples` writes example scenarios"
        raise Failure(Exit.NOT_FOUND, f"there is no scenario file {file}", remedy) from None
    except ScenarioError as error:
        raise Failure(Exit.LAB_INVALID, str(error), "for valid scenarios, run `hvc new examples`") from None


def read_trusted_lab(file: Path, *, consent: bool) -> Lab:
    """Read a lab file in order to run it. Raises Failure if it is invalid, or needs trust that it does not have."""
    lab = read_lab(file)
    require(lab_request(file, lab), consent=consent)
    return lab


def read_lab(file: Path, *, edit: Callable[[dict[str, Any]], None] | None = None) -> Lab:
    """Read a lab file, without the trust check. Raises Failure if it is missing or invalid."""
    from model.lab import lab_file

    if file.is_dir():
        remedy = f"specify a file in it, such as {file / DEFAULT_LAB}"
        raise Failure(Exit.NOT_FOUND, f"{file} is a directory, not a lab file", remedy)
    try:
        return lab_file.load(file, edit)
    except FileNotFoundError:
        # Without their endings, which would make all lab files look alike.
        others = {other.stem: other for other in file.parent.glob("*.toml") if other != file}
        similar = difflib.get_close_matches(file.stem, others, n=1)
        remedy = f"did you mean {others[similar[0]]}?" if similar else f"write one with `hvc new lab {file}`"
        raise Failure(Exit.NOT_FOUND, f"there is no lab file {file}", remedy) from None
    except lab_file.LabInvalid as error:
        head = f"{file} has {count(len(error.problems), 'problem')}; nothing was started"
        raise Failure(Exit.LAB_INVALID, "\n".join([head, *map(str, error.problems)])) from error


def format_contents(lab: Lab) -> str:
    vms = count(len(lab.vms), "VM")
    return f"{vms}, {count(len(lab.roles), 'role')}" if lab.roles else vms


def print_guest_clusters(lab: Lab, options: str = "") -> None:
    """Print the lab's guest clusters, with warnings about failures that they would not survive."""
    from model.lab import guest_clusters

    for nested in lab.nested:
        nodes = ", ".join(node.name for node in nested.nodes)
        roles = count(len(nested.vms) + len(nested.roles), "role")
        click.echo(f"  guest cluster {nested.name} of {nodes}, {roles}: hvc status --lab {nested.name}{options}")
    for text in guest_clusters.warnings(lab):
        click.echo(f"  note: {text}")


def print_not_emulated(lab: Lab) -> None:
    """Print to standard error which keys of the lab file a running or simulated lab ignores."""
    from model.lab.real_cluster import not_emulated

    for text in not_emulated(lab):
        click.echo(f"  {text}", err=True)
