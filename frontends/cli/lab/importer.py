"""Import a real or planned cluster: `hvc import`."""

from pathlib import Path
from typing import TYPE_CHECKING

import click

from frontends.cli.terminal.new_file import write_new
from model.cluster.vocabulary import MAX_NODES
from model.errors import Exit, Failure
from model.formats.counts import count
from model.formats.sizes import parse_size
from model.formats.toml_cluster import MAX_MEMORY_MB, MAX_PROCESSORS
from model.lab.names import unportable_names

from .lab_files import DEFAULT_LAB, format_contents, write_schema_beside

if TYPE_CHECKING:
    from analysis.importer.draft import Draft
    from analysis.importer.names import Naming
    from analysis.importer.planned import PlannedCluster


def _megabytes(_context: click.Context, _option: click.Parameter, text: str | None) -> int:
    if text is None:
        return 0
    megabytes = (parse_size(text) or 0) >> 20
    if not 1024 <= megabytes <= MAX_MEMORY_MB:
        raise click.BadParameter("use a number and a unit, from 1GB to 48TB, such as 512GB")
    return megabytes


@click.command("import")
@click.argument("source", type=click.Path(path_type=Path))
@click.argument("file", type=click.Path(path_type=Path), default=DEFAULT_LAB)
@click.option("--hosts", type=click.IntRange(1, MAX_NODES), metavar="N", help="The number of planned hosts.")
@click.option("--host-memory", callback=_megabytes, metavar="SIZE", help="The memory of each host, such as 512GB.")
@click.option(
    "--host-processors", type=click.IntRange(1, MAX_PROCESSORS), metavar="N", help="Logical processors of each host."
)
@click.option("--cluster", multiple=True, metavar="NAME", help="Take only the VMs of this cluster (repeatable).")
@click.option("--anonymize", is_flag=True, help="Replace every name with a numbered one, such as Host1 or VM7.")
@click.option("--portable-names", is_flag=True, help="Change the names that `hvc up` cannot use to plain ASCII.")
@click.option("--force", is_flag=True, help="Replace an existing lab file.")
def import_(
    source: Path,
    file: Path,
    hosts: int | None,
    host_memory: int,
    host_processors: int | None,
    cluster: tuple[str, ...],
    anonymize: bool,
    portable_names: bool,
    force: bool,
) -> None:
    """Create a lab file from a Hyper-V cluster, an RVTools workbook or a list of VMs.

    SOURCE is the JSON file of the export script (see `hvc new export-script`), an RVTools workbook (.xlsx), or a .csv
    file with at least the columns "name" and "memory GB". For the last two, the options describe the planned hosts,
    which by default are those in the file.

    The lab is written to FILE (default: lab.toml). What the import had to assume or could not find out is printed, and
    is recorded in the lab file, so that `hvc assess` shows it next to the verdicts.

    \b
    hvc import cluster.json
    hvc import cluster.json shareable.toml --anonymize
    hvc import RVTools_export.xlsx --cluster Production
    hvc import vms.csv --hosts 4 --host-memory 512GB
    """
    from analysis.importer.names import Naming
    from analysis.importer.planned import PlannedCluster
    from model.lab import lab_file

    if not source.exists() or source.is_dir():
        raise Failure(Exit.NOT_FOUND, f"there is no file {source}", "`hvc import --help` lists the files that it reads")
    if file.exists() and file.samefile(source):
        raise Failure(Exit.REFUSED, f"{file} is the file to import", "choose another name for the lab file")
    naming = Naming.ANONYMOUS if anonymize else Naming.PORTABLE if portable_names else Naming.REAL
    draft = _convert(source, PlannedCluster(hosts or 0, host_memory, host_processors or 0, cluster), naming)
    write_new(file, draft.text(), force=force)
    write_schema_beside(file)
    click.echo("\n".join(draft.summary()))
    try:
        lab = lab_file.load(file)
    except lab_file.LabInvalid as error:
        head = f"{file} was written, but has {count(len(error.problems), 'problem')}"
        remedy = f"edit the file, then run `hvc check {file}`"
        raise Failure(Exit.LAB_INVALID, "\n".join([head, *map(str, error.problems)]), remedy) from None
    click.echo(f"\n{file} written: cluster {lab.name}, {count(len(lab.nodes), 'node')}, {format_contents(lab)}")
    if unportable_names(lab):
        click.echo("It keeps names that `hvc up` cannot use. To start it as a lab, import it with --portable-names.")
    click.echo(f"Next: hvc assess {file}")


def _convert(source: Path, plan: PlannedCluster, naming: Naming) -> Draft:
    """Read a file of any supported format. Raises Failure."""
    from analysis.importer.convert import convert
    from analysis.importer.export_file import MAX_BYTES, ExportInvalid, read_export
    from analysis.importer.planned import PlannedCluster, plan_cluster
    from analysis.importer.vm_list import read_csv, read_workbook

    with source.open("rb") as opened:
        data = opened.read(MAX_BYTES + 1)
    if len(data) > MAX_BYTES:
        raise Failure(Exit.LAB_INVALID, f"{source} is larger than {MAX_BYTES >> 20} MiB", "export one cluster only")
    try:
        if data.startswith(b"PK\x03\x04") or source.suffix.lower() in (".xlsx", ".xlsm", ".xls"):
            return plan_cluster(read_workbook(data), plan, naming)
        if source.suffix.lower() in (".csv", ".tsv"):
            return plan_cluster(read_csv(data), plan, naming)
        export = read_export(data)
        if plan != PlannedCluster():
            text = f"{source} describes its own hosts"
            raise Failure(Exit.USAGE, text, "remove --cluster and the options for hosts, and edit the lab file instead")
        return convert(export, naming)
    except ExportInvalid as error:
        raise Failure(Exit.LAB_INVALID, f"cannot import {source}: {error}", error.remedy) from None
